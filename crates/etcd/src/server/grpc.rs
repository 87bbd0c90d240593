//! The gRPC encoding of a call: length-prefixed protobuf messages in the body, and the status in the trailers.
//!
//! tonic splits and decompresses the requests. The responses are framed here, so that a large one is not copied again.

use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::{StreamExt as _, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use tonic::codec::{BufferSettings, CompressionEncoding, DecodeBuf, Decoder};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status, Streaming};

use super::call::{Answer, Message, Response};
use crate::proto::Refusal;
use crate::service::{Requests, Result};

pub fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(GRPC.as_bytes()))
}

/// The compression of the requests. Responses have none, which gRPC always allows.
pub fn compression(headers: &HeaderMap) -> Result<Option<CompressionEncoding>> {
    match headers.get("grpc-encoding").map(HeaderValue::as_bytes) {
        None | Some(b"" | b"identity") => Ok(None),
        Some(b"gzip") => Ok(Some(CompressionEncoding::Gzip)),
        Some(other) => {
            // The error has the text of Go's gRPC. Its metadata tells the client which compression it may use.
            let name = String::from_utf8_lossy(other);
            let mut status =
                Status::unimplemented(format!("grpc: Decompressor is not installed for grpc-encoding \"{name:.40}\""));
            status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("gzip"));
            Err(status)
        }
    }
}

/// The requests in a body. `bytes_max` limits each one, also after its decompression.
pub fn decode<Q: Message>(body: Incoming, compression: Option<CompressionEncoding>, bytes_max: usize) -> Requests<Q> {
    let decode = move |bytes: Result<Bytes>| {
        Q::decode(bytes.map_err(|status| translate_size_error(status, bytes_max))?).map_err(|error| {
            match error.to_string() {
                // The message is nested too deeply, which only nested transactions can cause.
                text if text.contains("recursion limit") => Refusal::TooManyOperations.into(),
                text => Status::internal(format!("grpc: error unmarshalling request: {text:.200}")),
            }
        })
    };
    Streaming::new_request(RawDecoder, body, compression, Some(bytes_max)).map(decode).boxed()
}

/// Frames the messages. `bytes` is their total size as protobuf.
pub fn encode<R: Message>(messages: &[R], bytes: usize) -> Bytes {
    let mut out = Vec::with_capacity(bytes + messages.len() * PREFIX_BYTES);
    for message in messages {
        // The first byte stays 0, for "not compressed". The other four get the length once the message is written.
        out.put_bytes(0, PREFIX_BYTES);
        let begin = out.len();
        message.encode_raw(&mut out);
        let length = (out.len() - begin) as u32;
        out[begin - 4..begin].copy_from_slice(&length.to_be_bytes());
    }
    out.into()
}

pub fn respond(answer: Result<Answer>) -> Response {
    let body = match answer {
        // An error before the first message has no body: its status is in the headers.
        Err(status) => return status.into_http(),
        Ok(Answer::One(bytes)) => {
            StreamBody::new(stream::iter([Ok(Frame::data(bytes)), Ok(trailers(None))])).boxed_unsync()
        }
        Ok(Answer::Many(chunks)) => {
            // The last frame has the trailers, with OK or the error. The state `None` then ends the body.
            let frames = stream::unfold(Some(chunks), |mut chunks| async move {
                match chunks.as_mut()?.next().await.transpose() {
                    Ok(Some(bytes)) => Some((Ok(Frame::data(bytes)), chunks)),
                    end => Some((Ok(trailers(end.err())), None)),
                }
            });
            StreamBody::new(frames).boxed_unsync()
        }
    };
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
    response
}

/// The error for an oversized request. It has the text of Go's gRPC, which clients such as Kubernetes recognise.
pub fn too_large(bytes: usize, bytes_max: usize) -> Status {
    Status::resource_exhausted(format!("grpc: received message larger than max ({bytes} vs. {bytes_max})"))
}

/// Replaces tonic's error for an oversized request by [`too_large`]. tonic names the size only in its text, so the
/// first number of that text is used. Other errors stay.
fn translate_size_error(status: Status, bytes_max: usize) -> Status {
    let bytes = status.message().split(' ').find_map(|word| word.parse().ok());
    match bytes {
        Some(bytes) if status.code() == Code::OutOfRange => too_large(bytes, bytes_max),
        _ => status,
    }
}

fn trailers(error: Option<Status>) -> Frame<Bytes> {
    let mut trailers = HeaderMap::new();
    // This cannot fail, because tonic escapes the text.
    let _ = error.unwrap_or_else(|| Status::ok("")).add_header(&mut trailers);
    Frame::trailers(trailers)
}

/// Makes tonic return each message as raw bytes, so that `decode` chooses the errors for malformed ones.
struct RawDecoder;

impl Decoder for RawDecoder {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        // The second number is tonic's threshold for flushing encoded messages, which a decoder does not use.
        BufferSettings::new(INITIAL_BUFFER_BYTES, INITIAL_BUFFER_BYTES)
    }
}

const GRPC: &str = "application/grpc";
/// The prefix of each message: one byte that flags compression, and four for the length.
const PREFIX_BYTES: usize = 5;
/// The initial buffer of a call. tonic's default would allocate 8 KiB for each one.
const INITIAL_BUFFER_BYTES: usize = 512;
