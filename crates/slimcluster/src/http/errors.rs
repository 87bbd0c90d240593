//! Converts the errors of this crate into HTTP responses, so that a handler can return them with `?`.
//!
//! A 503 with `slimcluster-outcome: not-applied` means that nothing was applied, and a 504 that the outcome is unknown.

use std::fmt::Display;

use axum::response::{IntoResponse, Response};
use http::StatusCode;

use super::answers;
use crate::{
    Error, EventError, ExtensionError, LockError, MessageError, RateError, ReadError, Refused, ShardError, SubmitError,
    TransferError, Unanswered, WriteError,
};

/// 503: not applied, try again. 504: perhaps applied. 413: too large. 500: trying again does not help.
impl IntoResponse for SubmitError {
    fn into_response(self) -> Response {
        match &self {
            SubmitError::NotCommitted(reason) => refusal(reason, &self),
            // The text of this error recommends `resubmit`, which an HTTP client cannot call.
            SubmitError::Unknown { id } => answers::unknown_command(*id, "the outcome is unknown"),
            // The node has stopped applying commands, or no longer remembers this command's outcome.
            SubmitError::Halted { id, .. } | SubmitError::Forgotten { id } => answers::unknown_command(*id, &self),
            SubmitError::NodeStopped => {
                answers::unknown("the outcome is unknown: the command may have been applied, or may still be")
            }
            // The command was applied, but its reply cannot be decoded.
            SubmitError::Reply(_) => {
                answers::with_outcome(answers::text(StatusCode::INTERNAL_SERVER_ERROR, &self), "applied")
            }
        }
    }
}

/// Chooses the status for a [`Refused`], so that it is the same in each error type that wraps one.
fn refusal(reason: &Refused, sentence: impl Display) -> Response {
    match reason {
        Refused::TooLarge { .. } => answers::refused(StatusCode::PAYLOAD_TOO_LARGE, sentence),
        // The command cannot be encoded, so a retry would fail too.
        Refused::Codec(_) => answers::refused(StatusCode::INTERNAL_SERVER_ERROR, sentence),
        _ => answers::not_applied(sentence),
    }
}

/// 503: try again. 500: trying again does not help.
impl IntoResponse for LockError {
    fn into_response(self) -> Response {
        match &self {
            LockError::NoConsensus | LockError::Name { .. } | LockError::NoPermits { .. } => {
                answers::refused(StatusCode::INTERNAL_SERVER_ERROR, self)
            }
            LockError::TooMany => answers::not_applied(self),
            LockError::Refused(reason) => refusal(reason, &self),
        }
    }
}

/// 503: try again. 500: trying again does not help.
impl IntoResponse for RateError {
    fn into_response(self) -> Response {
        match &self {
            RateError::Invalid { .. } => answers::refused(StatusCode::INTERNAL_SERVER_ERROR, self),
            RateError::TooMany | RateError::TimedOut => answers::not_applied(self),
            RateError::Refused(reason) => refusal(reason, &self),
        }
    }
}

/// The status and the outcome that the error of the extension crate has chosen.
impl IntoResponse for ExtensionError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, format!("{self}\n")).into_response();
        if let Some(outcome) = self.outcome {
            response = answers::with_outcome(response, outcome);
        }
        let is_temporary = matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
        if is_temporary { answers::with_retry_after(response) } else { response }
    }
}

/// 503: not handled, try again. 504: perhaps handled. 413: too large. 500: trying again does not help.
impl IntoResponse for MessageError {
    fn into_response(self) -> Response {
        match self {
            MessageError::TooLarge { .. } => answers::text(StatusCode::PAYLOAD_TOO_LARGE, self),
            // `Gone` and `Timeout` leave open whether the member's handler has run.
            MessageError::Unanswered { reason: Unanswered::Gone | Unanswered::Timeout, .. } => answers::unknown(self),
            MessageError::Unanswered { reason: Unanswered::NoHandler | Unanswered::Overloaded, .. }
            | MessageError::UnknownMember { .. }
            | MessageError::Overloaded
            | MessageError::ShuttingDown => answers::not_applied(self),
            _ => answers::text(StatusCode::INTERNAL_SERVER_ERROR, self),
        }
    }
}

/// 409: the node cannot lead. 503: nothing was done. 504: the leadership may still move.
impl IntoResponse for TransferError {
    fn into_response(self) -> Response {
        match self {
            TransferError::Refused { .. } => answers::text(StatusCode::CONFLICT, self),
            TransferError::Unavailable { .. } => answers::not_applied(self),
            TransferError::Unknown { .. } => answers::unknown(self),
        }
    }
}

/// 503: it is always safe to read again. 409: lease reads are not enabled. 500: the read was called from within
/// `apply`.
impl IntoResponse for ReadError {
    fn into_response(self) -> Response {
        match self {
            ReadError::LeasesOff => answers::text(StatusCode::CONFLICT, self),
            ReadError::WithinApply => answers::text(StatusCode::INTERNAL_SERVER_ERROR, self),
            _ => answers::not_applied(self),
        }
    }
}

/// 410: the events are gone. 400: the position to resume from cannot be parsed. 503: ask another node.
impl IntoResponse for EventError {
    fn into_response(self) -> Response {
        match self {
            EventError::Missed { .. } => answers::text(StatusCode::GONE, self),
            EventError::Position { .. } => answers::text(StatusCode::BAD_REQUEST, self),
            EventError::Stopped { .. } => answers::not_applied(self),
        }
    }
}

/// 503: nothing was done, try again. 409: the key has changed. 400: the keys or values are invalid. Errors about the
/// node itself are a 500.
impl IntoResponse for Error {
    fn into_response(self) -> Response {
        match self {
            Error::Submit(error) => error.into_response(),
            Error::Message(error) => error.into_response(),
            Error::Read(error) => error.into_response(),
            Error::Transfer(error) => error.into_response(),
            Error::Write(WriteError::Submit(error)) => error.into_response(),
            Error::Write(error @ WriteError::Conflict { .. }) => answers::text(StatusCode::CONFLICT, error),
            Error::Write(error @ WriteError::Invalid { .. }) => answers::text(StatusCode::BAD_REQUEST, error),
            Error::Event(error) => error.into_response(),
            Error::Change(error) => error.into_response(),
            Error::Lock(error) => error.into_response(),
            Error::Rate(error) => error.into_response(),
            Error::Extension(error) => error.into_response(),
            // The work under the hold may be partly done. So keep the 503 with its `Retry-After`, but replace the
            // outcome.
            Error::Lost(error) => answers::with_outcome(answers::not_applied(error), "unknown"),
            error @ (Error::Shard(ShardError::OtherCount { .. } | ShardError::ShuttingDown) | Error::Write(_)) => {
                answers::not_applied(error)
            }
            error => answers::text(StatusCode::INTERNAL_SERVER_ERROR, error),
        }
    }
}

#[cfg(test)]
mod tests {
    use http::header;
    use slimcluster_core::{CommandId, SessionId};

    use super::*;

    #[test]
    fn a_change_that_may_still_happen_is_not_called_unchanged() {
        use slimcluster_core::io::Unchanged;

        for (why, status) in [(Unchanged::Unknown("late".into()), 504), (Unchanged::Refused("no".into()), 409)] {
            let error = crate::ChangeError::new(why);
            assert_eq!((error.is_unknown(), error.to_string().contains("unchanged")), (status == 504, status == 409));
            assert_eq!(Error::from(error).into_response().status(), status);
        }
    }

    #[test]
    fn an_error_is_unknown_exactly_if_its_response_says_so() {
        use slimcluster_core::io::Unchanged;

        let id = CommandId { session: SessionId(1), number: 2 };
        let unanswered = |reason| MessageError::Unanswered { member: "a".into(), topic: "b".into(), reason }.into();
        let errors: [(Error, bool); _] = [
            (SubmitError::Unknown { id }.into(), true),
            (SubmitError::Forgotten { id }.into(), true),
            (SubmitError::NotCommitted(Refused::Overloaded).into(), false),
            (SubmitError::Reply("x".into()).into(), false),
            (WriteError::Submit(SubmitError::NodeStopped).into(), true),
            (WriteError::Lost.into(), false),
            (crate::Lost.into(), true),
            (unanswered(Unanswered::Gone), true),
            (unanswered(Unanswered::Timeout), true),
            (unanswered(Unanswered::NoHandler), false),
            (TransferError::Unknown { name: "a".into(), reason: "b".into() }.into(), true),
            (crate::ChangeError::new(Unchanged::Unknown("late".into())).into(), true),
            (crate::ChangeError::new(Unchanged::Refused("no".into())).into(), false),
            (ExtensionError::unknown(500, "x").into(), true),
            (ExtensionError::not_applied(504, "x").into(), false),
            (ExtensionError::internal("x").into(), false),
            (ReadError::Behind.into(), false),
        ];
        for (error, is_unknown) in errors {
            let text = error.to_string();
            assert_eq!(error.is_unknown(), is_unknown, "{text}");
            let outcome = error.into_response().headers().get("slimcluster-outcome").cloned();
            assert_eq!(outcome.is_some_and(|it| it == "unknown"), is_unknown, "{text}");
        }
    }

    #[test]
    fn the_status_says_what_became_of_the_command() {
        let id = CommandId { session: SessionId(1), number: 2 };
        for (error, status, outcome) in [
            (SubmitError::NotCommitted(Refused::NoLeader { reason: "x".into() }), 503, Some("not-applied")),
            (SubmitError::NotCommitted(Refused::SlowWriter), 503, Some("not-applied")),
            (SubmitError::NotCommitted(Refused::Overloaded), 503, Some("not-applied")),
            (SubmitError::NotCommitted(Refused::ShuttingDown), 503, Some("not-applied")),
            (SubmitError::NotCommitted(Refused::TooLarge { bytes: 2, bytes_max: 1 }), 413, Some("not-applied")),
            (SubmitError::Unknown { id }, 504, Some("unknown")),
            (SubmitError::Forgotten { id }, 504, Some("unknown")),
            (SubmitError::NodeStopped, 504, Some("unknown")),
            (SubmitError::Reply("x".into()), 500, Some("applied")),
        ] {
            let text = format!("{error:?}");
            let response = Error::from(error).into_response();
            assert_eq!(response.status(), status, "{text}");
            assert_eq!(response.headers().get("slimcluster-outcome").map(|v| v.to_str().unwrap()), outcome, "{text}");
            assert_eq!(response.headers().contains_key(header::RETRY_AFTER), status == 503, "{text}");
        }
        let response = ReadError::Behind.into_response();
        assert_eq!((response.status().as_u16(), response.headers()[header::RETRY_AFTER].as_bytes()), (503, &b"1"[..]));
    }
}
