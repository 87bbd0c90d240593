//! The commands of one queue, and their replies.
//!
//! Do not rename variants or fields: logs and snapshots store them by name.
//!
//! Take care with a new variant, too. Nodes tell each other which commands they can read, but only for a plain enum,
//! and this one is nested in a tuple or in the user's command. So a new variant needs a guard that keeps it from older
//! nodes: a new `StateMachine::VERSION` with `since` (the version that a command requires), a new codec, or a new
//! format of the log.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, WallTime};

use super::record::{Content, JobId, Priority};
use super::views::JobState;
use super::workers::WorkerId;
use crate::limits::ERROR_BYTES_MAX;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Push(Push),

    // A worker repeats these commands until it has their outcome, so a second copy must change nothing.
    /// Adds a worker, or changes its slots.
    Offer(WorkerId, Offer),
    /// A worker now begins the job with this claim token, which was lost before. A crash from now on counts against the
    /// job. See `claims.rs`.
    Begin(JobId, u64),
    /// The results of attempts.
    Report(Vec<Ended>),
    /// The worker has stopped cleanly. The jobs that it has not reported have not begun, so they lose no attempt.
    Leave(WorkerId),
    /// The worker is dead: `rescuer.rs` has got the lock that the worker held while it ran. Its jobs may have begun.
    Retire(WorkerId),

    // These are the commands of HTTP clients.
    Claim {
        owner: String,
        ttl: Duration,
        max: usize,
    },
    Extend {
        id: JobId,
        token: u64,
        ttl: Option<Duration>,
    },
    End(Ended),
    /// Finishes many jobs, given as ids and claim tokens.
    Finish(Vec<(JobId, u64)>),

    // These are the commands of operators.
    Pause,
    Resume,
    Cancel(JobId),
    /// Makes a dead job ready.
    Retry(JobId),
    /// Deletes a dead job.
    Delete(JobId),
    /// Forgets a queue that has neither jobs nor workers.
    Remove,

    // Send these only with the codec `WithReceipts` of `intake.rs`, because release 0.1.2 cannot read them.
    /// A push from a transactional outbox, with its *receipt*: a key that never expires, and that prevents a second
    /// push of the same row. It is needed if the user has set the idempotency key, which otherwise carries the
    /// receipt.
    PushWithReceipt(String, Push),
    /// Forgets these receipts.
    Forget(Vec<String>),

    // Send these only from format 6 on.
    /// Makes a delayed job ready.
    Hasten(JobId),
    /// Tells a worker to cancel the handler with this claim token. The worker's report then ends the claim.
    Recall(JobId, u64),
    /// One step of `Queue::clear`: deletes matching jobs among the next ones with ids below `before`.
    Clear {
        state: Option<JobState>,
        key: Option<String>,
        before: JobId,
    },
}

impl Command {
    /// The reply if the queue does not exist. `None` if the command creates it.
    pub fn without_queue(&self) -> Option<Reply> {
        match self {
            Command::Push(_) | Command::PushWithReceipt(..) | Command::Pause => None,
            Command::Claim { .. } => Some(Reply::Claimed(Vec::new())),
            Command::Finish(claims) => Some(Reply::NotClaimed(claims.iter().map(|(id, _)| *id).collect())),
            Command::Resume | Command::Remove => Some(Reply::Done),
            // This includes `Offer`: a worker does not create its queue.
            _ => Some(Reply::Conflict),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    Done,
    /// The job, the claim or the queue is not in the state that the command needs. Nothing has changed.
    Conflict,
    Added(JobId),
    Duplicate(JobId),
    /// The queue has reached this limit of bytes.
    Full(u64),
    /// All queues together have reached their limit.
    AllFull,
    TooManyQueues,
    /// The date of a job is too far ahead.
    TooLate,
    /// The ids and the claim tokens of the claimed jobs.
    Claimed(Vec<(JobId, u64)>),
    /// The reply to `Finish`: the jobs whose claims were not valid. All other jobs have finished.
    NotClaimed(Vec<JobId>),
    /// `next` is the `before` of the next step, if there is one.
    Cleared {
        count: u64,
        next: Option<JobId>,
    },
}

/// A validated job with its options, which `NewJob` documents.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Push {
    /// The job key and the payload.
    pub content: Content,
    #[serde(default, skip_serializing_if = "is_default")]
    pub due: Due,
    #[serde(default, skip_serializing_if = "is_default")]
    pub priority: Priority,
    #[serde(default, skip_serializing_if = "is_default")]
    pub attempts: Option<u16>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub ordered: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub concurrency: Option<u16>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub rate: Option<(u32, Duration)>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub unique: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub idempotency: Option<(String, Duration)>,
    /// The size limit of the queue for this push, if it is not the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bytes_max: Option<u64>,
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// When a new job becomes ready.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Due {
    #[default]
    Now,
    After(Duration),
    At(WallTime),
}

/// A worker's registration: how many jobs it can run, and its backoff for failed ones.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Offer {
    /// The name of the worker's node, for people.
    pub node: String,
    pub slots: u32,
    /// The node should take no jobs, for example because it is drained. The worker then gets jobs only if no ordinary
    /// worker has slots.
    pub is_reserve: bool,
    pub back_off: BackOff,
}

/// The end of one attempt: the job, the token of its claim, and how it has ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Ended(pub JobId, pub u64, pub Ending);

/// The result of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ending {
    Finished,
    /// With the error, and a pause that replaces the back-off.
    Failed(String, Option<Duration>),
    /// The job is dead at once, with this error.
    GaveUp(String),

    // These cost no attempt.
    /// The job runs again after this time.
    Snoozed(Duration),
    /// The worker cannot deserialize the payload. `suspects.rs` also uses this variant to mark a job as a suspect.
    Unreadable(String),
    /// The job is ready again at once.
    Returned,
}

impl Ending {
    /// Cuts the middle out of a long error, so that a report of many jobs fits into one command. Both ends stay,
    /// because a stack trace may have its cause at either one.
    pub fn shortened(mut self) -> Self {
        const GAP: &str = "\n[...]\n";
        if let Ending::Failed(error, _) | Ending::GaveUp(error) | Ending::Unreadable(error) = &mut self
            && error.len() > ERROR_BYTES_MAX
        {
            // The beginning gets a third of the room, and the end the rest.
            let head = truncated(error, ERROR_BYTES_MAX / 3);
            // The longest end that still fits, and that begins at a character boundary.
            let end = (error.len() + head.len() + GAP.len() - ERROR_BYTES_MAX..).find_map(|start| error.get(start..));
            *error = [head, GAP, end.unwrap_or_default()].concat();
        }
        self
    }
}

/// The first `bytes_max` bytes at most, cut at a character boundary.
pub(super) fn truncated(text: &str, bytes_max: usize) -> &str {
    (0..=bytes_max.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

/// Exponential backoff: the pause after a failure doubles from `first` up to `longest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackOff {
    pub first: Duration,
    pub longest: Duration,
}

impl BackOff {
    pub const DEFAULT: BackOff = BackOff { first: Duration::from_secs(1), longest: Duration::from_secs(3_600) };

    /// The pause after this many failures. Up to a quarter is subtracted at random (jitter), so that jobs that have
    /// failed together are not retried together.
    pub(super) fn after(self, cx: &ApplyContext, failures: u32) -> Duration {
        let whole = self.first.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1))).min(self.longest);
        cx.rng().duration(whole - whole / 4, whole)
    }
}
