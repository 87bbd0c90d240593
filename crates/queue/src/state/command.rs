//! The commands of one queue, and their replies. Their names are part of the stored format.
//!
//! Nodes do not announce these variants, because they are nested. So a new one needs a new `VERSION` and `since`, a
//! new codec, or a new format of the log.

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
    /// The job of this token was lost before, and now runs. In its last attempt, it must run alone.
    Begin(JobId, u64),
    Report(Vec<Ended>),
    /// The worker runs no job any more. Those that it has not reported have not begun.
    Leave(WorkerId),
    /// The lock of the worker was free, so it runs no job any more. Its jobs may have begun.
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
    /// The ids and the tokens.
    Finish(Vec<(JobId, u64)>),

    Pause,
    Resume,
    Cancel(JobId),
    Retry(JobId),
    Delete(JobId),
    /// Forgets a queue that has neither jobs nor workers.
    Remove,

    // Send these only with the codec `WithReceipts`.
    /// A push whose idempotency key is the user's, and so cannot be the receipt.
    PushWithReceipt(String, Push),
    /// Forgets these receipts.
    Forget(Vec<String>),

    // Send these only from format 6 on.
    /// Makes a delayed job ready.
    Hasten(JobId),
    /// Lets a worker drop the handler with this token. Its report then ends the claim.
    Recall(JobId, u64),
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
    AllFull,
    TooManyQueues,
    /// The date of a job is too far ahead.
    TooLate,
    /// The ids and the tokens.
    Claimed(Vec<(JobId, u64)>),
    /// All other jobs have finished.
    NotClaimed(Vec<JobId>),
    /// `next` is the `before` of the next step, if there is one.
    Cleared {
        count: u64,
        next: Option<JobId>,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Push {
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
    #[serde(default, skip_serializing_if = "is_default")]
    pub bytes_max: Option<u64>,
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Due {
    #[default]
    Now,
    After(Duration),
    At(WallTime),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Offer {
    /// The name of the worker's node, for people.
    pub node: String,
    pub slots: u32,
    /// The node is drained, so the worker gets jobs only if all other workers are such reserves, too.
    pub is_reserve: bool,
    pub back_off: BackOff,
}

/// The end of one attempt: the job, the token of its claim, and how it has ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Ended(pub JobId, pub u64, pub Ending);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ending {
    Finished,
    /// With the error, and a pause that replaces the back-off.
    Failed(String, Option<Duration>),
    GaveUp(String),

    // These cost no attempt.
    Snoozed(Duration),
    /// Also for a job that becomes a suspect.
    Unreadable(String),
    Returned,
}

impl Ending {
    /// Cuts a long error, so that a report of many jobs fits into one command. A traceback has its cause at either end.
    pub fn shortened(mut self) -> Self {
        const GAP: &str = "\n[...]\n";
        if let Ending::Failed(error, _) | Ending::GaveUp(error) | Ending::Unreadable(error) = &mut self
            && error.len() > ERROR_BYTES_MAX
        {
            let head = beginning(error, ERROR_BYTES_MAX / 3);
            let end = (error.len() + head.len() + GAP.len() - ERROR_BYTES_MAX..).find_map(|start| error.get(start..));
            *error = [head, GAP, end.unwrap_or_default()].concat();
        }
        self
    }
}

pub(super) fn beginning(text: &str, bytes_max: usize) -> &str {
    (0..=bytes_max.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

/// The pause after a failure. It doubles with each one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackOff {
    pub first: Duration,
    pub longest: Duration,
}

impl BackOff {
    pub const DEFAULT: BackOff = BackOff { first: Duration::from_secs(1), longest: Duration::from_secs(3_600) };

    /// Up to a quarter is left out at random, so that jobs that have failed together do not return together.
    pub(super) fn after(self, cx: &ApplyContext, failures: u32) -> Duration {
        let whole = self.first.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1))).min(self.longest);
        cx.rng().duration(whole - whole / 4, whole)
    }
}
