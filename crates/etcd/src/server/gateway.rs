//! The JSON gateway: etcd's calls as HTTP POST requests with JSON bodies, for clients without gRPC.
//!
//! A streaming call reads a series of JSON values from the body, and writes each response as one line. The functions
//! for plain HTTP responses also serve the health and metrics pages.

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::call::{Answer, Message, Response};
use super::grpc::too_large;
use crate::proto::Refusal;
use crate::service::{Requests, Result};

/// The requests in a body. `bytes_max` is the limit for one request as protobuf.
pub fn decode<Q: Message>(body: Incoming, bytes_max: usize) -> Requests<Q> {
    // JSON is longer than protobuf, mostly because of base64, so its limit is 1.5 times as high.
    let values = JsonValueReader { body, text: BytesMut::new(), bytes_max: bytes_max / 2 * 3 };
    let values = stream::try_unfold(values, JsonValueReader::next);
    // The empty list stands for the variant names of an enum, which a message does not have.
    values.map(|value| Q::read(&value?, &[]).map_err(Status::invalid_argument)).boxed()
}

/// Encodes the response of a unary call. `bytes` is its size as protobuf, for the allocation.
pub fn encode<R: Message>(messages: &[R], bytes: usize) -> Bytes {
    encode_between("", messages, "", bytes)
}

/// Encodes responses of a stream, each as a line `{"result":...}`.
pub fn encode_items<R: Message>(messages: &[R], bytes: usize) -> Bytes {
    encode_between("{\"result\":", messages, "}\n", bytes)
}

fn encode_between<R: Message>(before: &str, messages: &[R], after: &str, bytes: usize) -> Bytes {
    // Twice the size as protobuf is only an estimate for the JSON, to avoid most reallocations.
    let mut out = String::with_capacity(bytes * 2);
    for message in messages {
        out.push_str(before);
        // The empty list stands for the variant names of an enum, which a message does not have.
        message.write(&[], &mut out);
        out.push_str(after);
    }
    out.into()
}

/// Builds the HTTP response. For a stream, it waits for the first item, which decides the HTTP status.
pub async fn respond(answer: Result<Answer>) -> Response {
    let body = match answer {
        Ok(Answer::One(bytes)) => Ok(Full::new(bytes).boxed_unsync()),
        Ok(Answer::Many(mut lines)) => lines.try_next().await.map(|first| {
            let lines = stream::iter(first).chain(lines.map(|line| line.unwrap_or_else(|status| error_line(&status))));
            StreamBody::new(lines.map(|line| Ok(Frame::data(line)))).boxed_unsync()
        }),
        Err(status) => Err(status),
    };
    match body {
        Ok(body) => with_status_and_type(Response::new(body), StatusCode::OK, JSON),
        Err(status) => {
            let code = status.code();
            let text = status.message();
            json(http_status(code), &json!({"error": text, "message": text, "code": code as i32}))
        }
    }
}

pub fn json(status: StatusCode, value: &Value) -> Response {
    with_status_and_type(Response::new(Full::from(value.to_string()).boxed_unsync()), status, JSON)
}

/// A response whose body is only the name of the status, such as `Not Found`.
pub fn plain(status: StatusCode) -> Response {
    text(status, format!("{}\n", status.canonical_reason().unwrap_or_default()))
}

pub fn text(status: StatusCode, text: String) -> Response {
    with_status_and_type(Response::new(Full::from(text).boxed_unsync()), status, "text/plain; charset=utf-8")
}

/// Sets the status and the content type.
pub fn with_status_and_type(mut response: Response, status: StatusCode, content_type: &'static str) -> Response {
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// The line that ends a stream with an error, after the HTTP status was sent. It has the gRPC code under two names, so
/// that clients find it under either one.
fn error_line(status: &Status) -> Bytes {
    let code = status.code() as i32;
    let http = http_status(status.code());
    let error = json!({
        "code": code,
        "message": status.message(),
        "grpc_code": code,
        "http_code": http.as_u16(),
        "http_status": http.canonical_reason(),
    });
    format!("{{\"error\":{error}}}\n").into()
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::FailedPrecondition => StatusCode::PRECONDITION_FAILED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Splits a body into JSON values, and returns each as soon as it has arrived.
struct JsonValueReader {
    body: Incoming,
    /// The bytes that were received but not parsed yet.
    text: BytesMut,
    bytes_max: usize,
}

impl JsonValueReader {
    async fn next(mut self) -> Result<Option<(Value, Self)>> {
        let mut has_ended = false;
        loop {
            let mut values = serde_json::Deserializer::from_slice(&self.text).into_iter();
            match values.next() {
                Some(Ok(value)) => {
                    self.text.advance(values.byte_offset());
                    return Ok(Some((value, self)));
                }
                None if has_ended => return Ok(None),
                Some(Err(error)) if has_ended || !error.is_eof() => {
                    return Err(match error.to_string() {
                        // The JSON is nested too deeply, which only nested transactions can cause in a valid request.
                        text if text.contains("recursion limit") => Refusal::TooManyOperations.into(),
                        text => Status::invalid_argument(format!("give JSON as the body: {text}")),
                    });
                }
                // The text is empty or ends within a value, so read more and parse it again.
                _ => has_ended = !self.receive().await?,
            }
        }
    }

    /// Reads until an object may be complete. Returns false at the end of the body.
    async fn receive(&mut self) -> Result<bool> {
        while let Some(frame) = self.body.frame().await {
            // A frame without data has HTTP trailers, and counts as empty.
            let chunk = frame.map_err(|error| Status::cancelled(error.to_string()))?.into_data().unwrap_or_default();
            self.text.extend_from_slice(&chunk);
            if self.text.len() > self.bytes_max {
                self.discard_rest().await;
                return Err(too_large(self.text.len(), self.bytes_max));
            }
            // Each try parses the text from its start, so try only after a chunk that can end an object.
            if chunk.contains(&b'}') {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the rest of a body that is too large. Many clients read the response only after they have sent the whole
    /// body, and would otherwise see a broken pipe instead of the error.
    async fn discard_rest(&mut self) {
        if self.body.size_hint().exact().is_some_and(|rest| rest <= DISCARDED_BYTES_MAX) {
            while let Some(Ok(_)) = self.body.frame().await {}
        }
    }
}

/// `discard_rest` does not read a longer rest, nor one of unknown length.
const DISCARDED_BYTES_MAX: u64 = 64 << 20;
const JSON: &str = "application/json";
