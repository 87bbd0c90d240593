//! Builds the HTTP error responses that the library sends in place of the application's response.
//!
//! Most of them have the header `slimcluster-outcome`, which tells a client whether a retry is safe. With
//! `not-applied`, the request certainly had no effect. With `unknown`, it may have had one.

use std::fmt::Display;

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{self, HeaderValue};

use slimcluster_core::CommandId;

use super::headers::{COMMAND, OUTCOME};

/// The value of `Retry-After`, in seconds. An election takes less time.
static RETRY_AFTER: HeaderValue = HeaderValue::from_static("1");
/// A long error text is shortened to this many characters at each end.
const END_CHARS_KEPT: usize = 400;

/// 503: the request was certainly not applied. `sentence` must say so.
pub(super) fn not_applied(sentence: impl Display) -> Response {
    with_retry_after(refused(StatusCode::SERVICE_UNAVAILABLE, sentence))
}

pub(super) fn with_retry_after(mut response: Response) -> Response {
    response.headers_mut().insert(header::RETRY_AFTER, RETRY_AFTER.clone());
    response
}

/// The request was certainly not applied. The header says so, because a proxy may give the same status afterwards.
pub(super) fn refused(status: StatusCode, sentence: impl Display) -> Response {
    with_outcome(text(status, sentence), "not-applied")
}

/// 504: the request was perhaps applied. `sentence` must say so.
pub(super) fn unknown(sentence: impl Display) -> Response {
    with_outcome(text(StatusCode::GATEWAY_TIMEOUT, sentence), "unknown")
}

/// 504 with the id of the command, which `/commands/{id}` understands.
pub(super) fn unknown_command(id: CommandId, reason: impl Display) -> Response {
    let id = id.to_string();
    let mut response = unknown(format_args!(
        "{reason}; the command may have been applied, or may still be: GET /commands/{id} of ops_router() finds out"
    ));
    if let Ok(value) = HeaderValue::from_str(&id) {
        response.headers_mut().insert(&COMMAND, value);
    }
    response
}

/// 502: a forwarded request got a response, but not from the forwarding layer on the target node.
pub(super) fn from_wrong_server(reason: String) -> Response {
    with_outcome(text(StatusCode::BAD_GATEWAY, reason), "unknown")
}

/// 421: the request names another cluster, node or term, or a shard that is not held here. No handler has seen it.
pub(super) fn misdirected(role: &str) -> Response {
    refused(StatusCode::MISDIRECTED_REQUEST, format_args!("not applied: this node is not the {role} that was asked"))
}

/// 501: this kind of request cannot be forwarded. `role` is `leader` or `owner`.
pub(super) fn not_forwardable(role: &str) -> Response {
    let reason = "CONNECT is not forwarded, and a WebSocket only with HTTP/1.1 on a server that allows upgrades";
    refused(StatusCode::NOT_IMPLEMENTED, format_args!("not applied: {reason}; connect to the {role} itself"))
}

/// 400: reading the request body failed before any handler saw it.
pub(super) fn unreadable_body(reason: impl Display) -> Response {
    refused(StatusCode::BAD_REQUEST, format_args!("not applied: the body cannot be read: {reason}"))
}

/// 408: the request body timed out before any handler saw it.
pub(super) fn body_timed_out() -> Response {
    refused(StatusCode::REQUEST_TIMEOUT, "not applied: the body did not arrive in time")
}

/// Like [`unreadable_body`] and [`body_timed_out`], after a handler may have read the beginning of the body.
pub(super) fn incomplete_upload(status: StatusCode, reason: impl Display) -> Response {
    with_outcome(text(status, format_args!("the outcome is unknown: the body is incomplete: {reason}")), "unknown")
}

/// A plain-text response. Leaves out the middle of a long text, because the errors of parsers repeat their input.
pub(super) fn text(status: StatusCode, text: impl Display) -> Response {
    let mut text = format!("{text}\n");
    let mut starts = text.char_indices().map(|(at, _)| at);
    if let (Some(from), Some(to)) = (starts.nth(END_CHARS_KEPT), starts.nth_back(END_CHARS_KEPT)) {
        text.replace_range(from..to, &format!("... ({} bytes) ...", to - from));
    }
    (status, text).into_response()
}

pub(super) fn with_outcome(mut response: Response, outcome: &'static str) -> Response {
    response.headers_mut().insert(&OUTCOME, HeaderValue::from_static(outcome));
    response
}
