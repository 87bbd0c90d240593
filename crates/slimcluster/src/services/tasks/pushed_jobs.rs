//! [`PushedJobs`], through which a queue tells its stored schedule about the job of the last run.
//!
//! Such a run only pushes a job. The schedule still behaves as if the job were a part of the run: the next run waits
//! for it, and the schedule is late while the job waits.

use std::fmt::Debug;
use std::time::SystemTime;

use crate::discovery::BoxFuture;

/// The jobs that the runs of one schedule have pushed. Both methods read this node's copy of the state.
pub trait PushedJobs: Debug + Send + Sync {
    /// The job of the last run, unless it has ended.
    fn unfinished(&self) -> Option<UnfinishedJob>;

    /// Returns `None` if the run for `due` may begin. Otherwise the future completes when that may have changed.
    fn obstacle(&self, due: SystemTime) -> Option<BoxFuture<'static, ()>>;
}

/// A job that has neither finished nor died.
#[derive(Debug)]
pub struct UnfinishedJob {
    /// Since when the job is ready, if it waits for a worker.
    pub ready_since: Option<SystemTime>,
    /// Its state, as the reason for a late schedule.
    pub reason: String,
}
