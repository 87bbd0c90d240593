//! One write call while it waits in the queue or runs: its content, its time limits, and the channel to its caller.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use slimcluster::Hold;
use tokio::sync::oneshot;

use super::{Import, script};
use crate::machine::{Body, Done};
use crate::sql::limits::Caller;
use crate::{Result, Statement, Value, lock};

/// The usual limit for running one call. All other writers of the cluster wait meanwhile.
const TIME_MAX: Duration = Duration::from_secs(10);
/// The limit for a large call. Building an index of many gigabytes takes minutes.
const TIME_OF_LARGE_MAX: Duration = Duration::from_secs(3_600);
/// The memory of a waiting call, apart from its content.
const OVERHEAD_BYTES: usize = 512;

pub(crate) enum Task {
    Write(Body),
    Import(Import),
}

/// The settings of the handle that makes a call.
#[derive(Clone, Default)]
pub(crate) struct CallOptions {
    pub hold: Option<Hold>,
    /// The time from [`Database::within`](crate::Database::within).
    pub within: Duration,
}

pub(super) struct Call {
    pub task: Task,
    pub hold: Option<Hold>,
    /// A migration, an import or a script, which may change the whole database. It is committed alone, and may grow the
    /// file without a limit.
    pub is_large: bool,
    /// How long its SQL may run.
    pub time_max: Duration,
    /// Its memory, which counts toward the limit of the queue.
    pub bytes: usize,
    pub began: Instant,
    /// How long the caller waits for the write lock and the commit.
    wait_max: Duration,
    answer: Mutex<Option<oneshot::Sender<Result<Done>>>>,
}

impl Call {
    pub fn new(task: Task, options: &CallOptions, timeout: Duration, answer: oneshot::Sender<Result<Done>>) -> Self {
        let size = |it: &Statement| it.sql.len() + it.params.iter().map(Value::size).sum::<usize>();
        let (is_large, bytes) = match &task {
            // A script is the output of `sqlite3 .dump`, or a `VACUUM`.
            Task::Write(Body::Statements(all)) => (script::is_script(all), all.iter().map(size).sum()),
            Task::Write(Body::Typed { bytes, .. }) => (false, bytes.len()),
            // A migration or an import.
            _ => (true, 0),
        };
        Call {
            task,
            hold: options.hold.clone(),
            is_large,
            time_max: options.within.max(if is_large { TIME_OF_LARGE_MAX } else { TIME_MAX }),
            bytes: bytes + OVERHEAD_BYTES,
            began: Instant::now(),
            wait_max: options.within.max(timeout),
            answer: Mutex::new(Some(answer)),
        }
    }

    /// Whether the call has waited longer than its timeout.
    pub fn is_late(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.began) >= self.wait_max
    }

    /// The running time after which the call counts as hanging. An extended limit holds only while the caller waits.
    pub fn hangs_after(&self) -> Duration {
        if self.has_stopped_waiting() { TIME_MAX } else { self.time_max }
    }

    /// Only the first answer counts.
    pub fn answer(&self, result: Result<Done>) {
        if let Some(answer) = lock(&self.answer).take() {
            // The send fails if the caller has gone.
            let _ = answer.send(result);
        }
    }
}

impl Caller for Call {
    fn has_stopped_waiting(&self) -> bool {
        lock(&self.answer).as_ref().is_none_or(oneshot::Sender::is_closed)
    }
}
