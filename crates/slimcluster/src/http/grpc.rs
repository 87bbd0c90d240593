//! Recognizes gRPC calls, and translates the library's HTTP errors into gRPC statuses.
//!
//! gRPC clients ignore the body of an HTTP error. They also turn 502 and 504 into `UNAVAILABLE`, which invites them to
//! retry a call that may have been applied.

use axum::body::{Body, to_bytes};
use axum::response::Response;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{StatusCode, Version};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use super::headers::OUTCOME;

pub(super) fn is_call(version: Version, headers: &HeaderMap) -> bool {
    version == Version::HTTP_2 && has_messages(headers)
}

/// Whether the body consists of gRPC messages. `application/grpc-web` is ordinary HTTP.
pub(super) fn has_messages(headers: &HeaderMap) -> bool {
    let rest = headers.get(CONTENT_TYPE).and_then(|kind| kind.as_bytes().strip_prefix(GRPC.as_bytes()));
    // The type may go on with an encoding, as in `application/grpc+proto`, or with parameters.
    matches!(rest, Some([] | [b'+' | b';', ..]))
}

/// Turns an HTTP error of the module `answers` into a gRPC response that has only a status.
pub(super) async fn from_http_error(response: Response) -> Response {
    let (head, body) = response.into_parts();
    let sentence = to_bytes(body, usize::MAX).await.unwrap_or_default();
    // Only a 503 means "not applied". Any other error becomes `UNKNOWN`, which clients do not retry by default.
    let code = if head.status == StatusCode::SERVICE_UNAVAILABLE { UNAVAILABLE } else { UNKNOWN };
    let mut response = Response::new(Body::empty());
    *response.headers_mut() = status(code, sentence.trim_ascii_end(), head.headers.get(&OUTCOME).cloned());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
    response
}

/// The trailers that abort a response which has begun. A client gets the same code if its own connection breaks.
pub(super) fn abort_trailers(reason: &str) -> HeaderMap {
    let sentence = format!("the answer has broken off: {reason}");
    status(UNAVAILABLE, sentence.as_bytes(), Some(HeaderValue::from_static("unknown")))
}

/// The headers of a gRPC status. gRPC requires the message to be percent-encoded.
fn status(code: u16, sentence: &[u8], outcome: Option<HeaderValue>) -> HeaderMap {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    let message = percent_encode(sentence, ESCAPED).to_string();
    let mut headers = HeaderMap::new();
    headers.insert("grpc-status", HeaderValue::from(code));
    if let Ok(message) = HeaderValue::try_from(message) {
        headers.insert("grpc-message", message);
    }
    headers.extend(outcome.map(|outcome| (OUTCOME.clone(), outcome)));
    headers
}

const GRPC: &str = "application/grpc";
const UNKNOWN: u16 = 2;
const UNAVAILABLE: u16 = 14;
