//! [`QueueError`], the error of all operations on queues, and the checks of names and options that return it.

use std::fmt::Debug;
use std::ops::RangeInclusive;

use slimcluster::{ExtensionError, ReadError, ReplicateError, SubmitError, WriteError};

use crate::limits::{ALL_BYTES_MAX, QUEUES_MAX};

const MAKE_ROOM: &str = "let jobs finish, delete dead ones, or keep idempotency keys for a shorter time";

/// Why an operation on a queue has failed. Nothing has changed, unless the variant says otherwise.
///
/// The variants have these HTTP statuses:
///
/// * 400 for `Option` and `Payload`
/// * 413 for `TooLarge`
/// * 429 for `Full`, `AllFull` and `TooManyQueues`
/// * 500 for `NoReply`
/// * 504 for `PartlyCleared`
/// * that of the inner error for `Replicate`, `Submit`, `Read` and `Schedule`
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueueError {
    /// A name or an option is beyond its limits. It will never be accepted.
    #[error("{option} {value} is refused: {remedy}")]
    Option {
        /// The name of the option.
        option: &'static str,
        /// The value, or its length.
        value: String,
        /// The values that are allowed.
        remedy: String,
    },
    /// The payload is too large. It will never be accepted. Store the data elsewhere.
    #[error("a payload of {bytes} bytes is larger than the limit of {bytes_max}: store the data elsewhere")]
    TooLarge {
        /// The size of the encoded payload, in bytes.
        bytes: usize,
        /// The largest size allowed, in bytes.
        bytes_max: usize,
    },
    /// The payload cannot be serialized as JSON, or does not match the queue's payload type.
    #[error("the payload does not fit its type: {0}; check the type's serde code, and the JSON that was pushed")]
    Payload(String),
    /// The queue has reached its size limit. Running jobs can still end. Let jobs finish, delete dead jobs, or shorten
    /// the TTL of idempotency keys.
    #[error("the queue has reached its limit of {bytes_max} bytes: {MAKE_ROOM}")]
    Full {
        /// The limit of this queue, in bytes.
        bytes_max: u64,
    },
    /// All queues together have reached their size limit. Let jobs finish, delete dead jobs, or shorten the TTL of
    /// idempotency keys.
    #[error("all queues have reached their limit of {ALL_BYTES_MAX} bytes: {MAKE_ROOM}")]
    AllFull,
    /// The queue does not exist, and the maximum number of queues is reached. Remove an empty queue.
    #[error("there are {QUEUES_MAX} queues, which is the limit: remove one, or use job keys instead of many queues")]
    TooManyQueues,
    /// The queue is embedded in your state machine, and the closure passed to `Queue::within` could not extract the
    /// queue's reply from the state machine's reply. The command may have been applied. Correct the closure.
    #[error("the state machine has not returned the reply of its queue: correct the closures of Queue::within")]
    NoReply,
    /// [`Queue::clear`](crate::Queue::clear) has failed after it had deleted some jobs. Call it again for the other
    /// jobs.
    #[error("at least {cleared} jobs are deleted, and others may be left, so clear again: {reason}")]
    PartlyCleared {
        /// The jobs that are certainly deleted.
        cleared: u64,
        /// The error of the step.
        reason: String,
    },
    /// The queues were not attached.
    #[error(transparent)]
    Replicate(#[from] ReplicateError),
    /// A command has no reply. The inner error says whether it was applied.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    /// Nothing was read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The key-value store has refused a stored schedule, for example because it is full.
    #[error(transparent)]
    Schedule(WriteError),
}

impl QueueError {
    pub(crate) fn option(option: &'static str, value: impl Debug, remedy: impl Into<String>) -> Self {
        QueueError::Option { option, value: format!("{value:?}"), remedy: remedy.into() }
    }

    pub(crate) fn of_write(error: WriteError) -> Self {
        match error {
            WriteError::Submit(error) => QueueError::Submit(error),
            error => QueueError::Schedule(error),
        }
    }
}

/// The converted error gives the same HTTP response. `Replicate`, `Submit`, `Read` and `Schedule` become their inner
/// errors. For the other variants, [`slimcluster::Error::downcast_ref`] returns the [`QueueError`].
impl From<QueueError> for slimcluster::Error {
    fn from(error: QueueError) -> Self {
        match error {
            QueueError::Replicate(error) => error.into(),
            QueueError::Submit(error) => error.into(),
            QueueError::Read(error) => error.into(),
            QueueError::Schedule(error) => error.into(),
            // Each of the others gets an HTTP status, and says whether the change was not applied or may have been.
            QueueError::Option { .. } | QueueError::Payload(_) => ExtensionError::not_applied(400, error).into(),
            QueueError::TooLarge { .. } => ExtensionError::not_applied(413, error).into(),
            QueueError::Full { .. } | QueueError::AllFull | QueueError::TooManyQueues => {
                ExtensionError::not_applied(429, error).into()
            }
            QueueError::PartlyCleared { .. } => ExtensionError::unknown(504, error).into(),
            QueueError::NoReply => ExtensionError::unknown(500, error).into(),
        }
    }
}

pub(crate) fn check_range<T: PartialOrd + Debug>(
    option: &'static str,
    value: T,
    range: &RangeInclusive<T>,
) -> Result<T, QueueError> {
    match range.contains(&value) {
        true => Ok(value),
        false => Err(QueueError::option(option, value, format!("give {:?} to {:?}", range.start(), range.end()))),
    }
}

pub(crate) fn check_name(option: &'static str, name: &str, bytes_max: usize) -> Result<(), QueueError> {
    if name.is_empty() || name.len() > bytes_max {
        let remedy = format!("give it 1 to {bytes_max} bytes");
        // The message reads, for example, "the key of 600 bytes is refused". It leaves out the name, which may be huge.
        return Err(QueueError::option(option, format_args!("of {} bytes", name.len()), remedy));
    }
    Ok(())
}
