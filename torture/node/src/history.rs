//! Everything that clients and nodes have seen. All processes append to one file, which no fault touches.

use std::fs::File;
use std::io::Write as _;
use std::ops::Range;
use std::sync::LazyLock;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::{Key, Transaction, Way};

pub const HISTORY: &str = "history.jsonl";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Entry {
    Transaction(Way, Transaction),
    Access(Access),
    /// One connection of a watch has brought these revisions with their values.
    Watched {
        store: Store,
        after: u64,
        changes: Vec<(u64, u32)>,
        at: Duration,
    },
    Pushed {
        node: usize,
        job: u32,
        outcome: Outcome,
        at: Duration,
    },
    /// The handler of a job has run under its hold. Only ordered jobs have a key.
    Ran {
        job: u32,
        id: u64,
        key: String,
        at: Duration,
    },
    /// The queue has given up on this job, and still has it.
    Dead {
        job: u32,
    },
    /// A lock, a shard or a job was certainly held at this moment.
    Held {
        subject: String,
        holder: String,
        token: u64,
        at: Duration,
    },
    /// The log has accepted a write through a hold.
    Fenced {
        node: usize,
        subject: String,
        token: u64,
        revision: u64,
    },
    /// The cluster continues from a backup. Writes that ended after the backup began may be gone.
    Restored {
        backup_began: Duration,
        at: Duration,
    },
    /// An answer that no fault explains.
    Unexpected(String),
    /// A step of the plan, for the reader.
    Note(Duration, String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Committed,
    NotCommitted(String),
    /// The call may take effect, even after the end of its time.
    Unknown(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Store {
    Keys,
    Etcd,
}

/// One call about one key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Access {
    pub node: usize,
    pub store: Store,
    pub key: Key,
    pub call: Call,
    pub outcome: Outcome,
    /// Only acknowledged writes have one.
    pub revision: Option<u64>,
    pub time: Range<Duration>,
}

/// The clients write each value at most once. `None` is a missing key.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Call {
    Read(Option<u32>),
    Write(u32),
    Swap(Option<u32>, u32),
}

impl Outcome {
    /// Fails the run. The other checks treat the call as unknown.
    pub fn unexpected(text: String) -> Outcome {
        record(&Entry::Unexpected(text.clone()));
        Outcome::Unknown(text)
    }
}

/// One clock for all processes of the machine.
pub fn now() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().expect("the clock is not negative")
}

/// SIGKILL can cut a write short. The first line break keeps such a fragment apart from the next entry.
pub fn record(entry: &Entry) {
    static FILE: LazyLock<File> =
        LazyLock::new(|| File::options().create(true).append(true).open(HISTORY).expect("the history opens"));
    let line = format!("\n{}\n", serde_json::to_string(entry).expect("an entry is plain data"));
    (&*FILE).write_all(line.as_bytes()).expect("the history has room");
}
