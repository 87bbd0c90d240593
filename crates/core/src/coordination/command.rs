//! The commands of the built-in state machine, and their replies.
//!
//! The commands use these terms:
//!
//! * An *owner* is one process. Its *presence* is its lease in the log, on which all its locks depend.
//! * A *waiter* is one request for one lock, while it is queued and while it holds the lock.
//! * A *share* is a lock for one of many tasks, which the cluster spreads evenly over the processes.
//! * A *client lock* is held by an HTTP client instead of a process.
//! * A *budget* is the token bucket of a rate limit, and a *turn* is the time slot of one permit.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::presence::Owner;
use super::rates::{Booking, Permits};
use super::secrets::Hidden;
use crate::{Index, LogTime, Term};

/// A command of the built-in state machine. Commands about waiters and presences may be repeated, because a second copy
/// has no further effect.
///
/// The names in `rename` attributes are part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Command {
    /// Adds a waiter to the queue of a lock. Also renews the presence, or opens it.
    Acquire {
        owner: Owner,
        /// The presence lasts for this time from now.
        lasts: Duration,
        #[serde(rename = "place")]
        waiter: u64,
        #[serde(rename = "wish")]
        request: LockRequest,
    },
    /// Like [`Command::Acquire`], for a lock that is a share.
    Share {
        owner: Owner,
        lasts: Duration,
        #[serde(rename = "place")]
        waiter: u64,
        #[serde(rename = "wish")]
        request: LockRequest,
    },
    /// Removes a waiter. If it holds the lock, the next waiter gets it.
    Release {
        owner: Owner,
        #[serde(rename = "place")]
        waiter: u64,
    },
    /// Makes a presence last longer. Does nothing if the presence has ended.
    Renew { owner: Owner, lasts: Duration },
    /// Changes all these keys or none.
    Write { writes: Vec<KeyWrite>, fence: Option<Fence> },
    /// Takes up to `wanted` permits from the budget `rate`, which gains `permits` in each `per`.
    Take { rate: String, permits: u32, per: Duration, wanted: u32 },
    /// Books turns in the budget `rate`. Release 0.1.1 cannot read this command.
    Book { rate: String, booking: Booking },
    /// Raises the offset that is added to log indices to make key revisions, so that revisions keep rising after a
    /// recovery. Release 0.1.1 cannot read this command.
    Rebase { base: u64 },
    /// Asks for a client lock, or renews it. The client waits in the queue for at most `wait`.
    #[serde(rename = "Lease")]
    AcquireForClient { lock: String, owner: String, lasts: Duration, wait: Duration },
    /// Renews a client lock, if it still has this fencing token. A client that has waited claims its lock with this
    /// command.
    Extend { lock: String, owner: String, token: Index },
    /// Releases a client lock, if it still has this token.
    Return { lock: String, owner: String, token: Index },
    /// Removes a client that has gone, if its last command is the entry `since`. A later command shows that it is back.
    GiveUp { lock: String, owner: String, since: Index },
    /// Asks for the current log time, which only a new entry can tell.
    TellTime,
    /// Ends the presences of all earlier processes of this node. They are gone, because `owner` has their data
    /// directory.
    EndOlder { owner: Owner },
    /// Stores a secret, unless one of this name exists. Only a log of format 7 may hold this command.
    KeepSecret { name: String, value: Hidden },
    /// Forgets the history of all keys, which holds their earlier values. Only a log of format 9 may hold this command.
    Compact,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockRequest {
    pub lock: String,
    /// How many waiters can hold the lock at the same time. 1 for an ordinary lock.
    pub permits: u32,
    /// If this is false and the lock is busy, the request is refused.
    pub waits: bool,
    /// The lock is a share. This field is not encoded, because the variant of the command says it.
    #[serde(skip)]
    pub is_share: bool,
}

/// The change of one key within a [`Command::Write`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyWrite {
    pub key: String,
    /// `None` deletes the key.
    pub value: Option<Bytes>,
    pub condition: Option<Condition>,
    pub lifetime: Lifetime,
}

/// The state that a key must have for the write to succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    Absent,
    /// The key was last written with this revision.
    Revision(Index),
}

/// When a key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Lifetime {
    Unlimited,
    Time(Duration),
    /// The key ends with the presence of this process. Like [`Command::Acquire`], this renews the presence or opens it.
    Process {
        owner: Owner,
        lasts: Duration,
    },
}

/// The lock or the leadership that the writer must still have when its write is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Fence {
    /// The leadership of this term.
    Leader(Term),
    /// The lock of this waiter, with this token.
    Lock {
        owner: Owner,
        #[serde(rename = "place")]
        waiter: u64,
        token: Index,
    },
    /// The lock of this name, with this token.
    Named { lock: String, token: Index },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Reply {
    Done,
    /// The lock is not free, and the waiter may not wait.
    Busy,
    /// There are too many waiters in all queues, or too many budgets, or the keys and values take too much memory.
    Full,
    /// The keys were written with this revision. After [`Command::Compact`], it is the last forgotten one.
    Written(Index),
    /// The condition on this key has failed. The key has this revision, or does not exist.
    Conflict(String, Option<Index>),
    /// The fence has failed, or the client no longer holds its lock.
    Lost,
    Permits(Permits),
    /// The client is in the queue. With a token, it holds the lock.
    #[serde(rename = "Leased")]
    ClientLock {
        token: Option<Index>,
        /// The index of this command, for [`Command::GiveUp`].
        since: Index,
        /// This is the first reply that tells the client that it holds the lock.
        is_new: bool,
    },
    /// The reply to [`Command::TellTime`].
    Time(LogTime),
}
