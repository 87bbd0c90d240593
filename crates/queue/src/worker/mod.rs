//! The Rust workers of a queue: they offer slots, run the jobs that are assigned to them, and report each result.
//!
//! A worker does not poll for jobs. The state machine assigns them, and the worker sees that in its node's copy of the
//! state.
//!
//! A worker holds a cluster lock while it runs jobs, and the rescuer takes its jobs back if it loses that lock. So jobs
//! need no heartbeats of their own. One `JobRunner` lasts as long as one lock. After a loss, the worker starts a new
//! runner, with a new id and a new lock.
//!
//! The terms of this module:
//!
//! * A *slot* is the capacity for one running job. The *claim token* identifies one assignment of a job.
//! * An `Ending` is the result of an attempt. `Returned` gives the job back at once, and `Snoozed` after a pause. Both
//!   use no attempt.
//! * A job is *lost* if a crash has interrupted it. A suspected poison job runs in a *trial*, apart from other jobs.
//! * The *rescuer* is the task that detects dead workers, and *retires* them from the queue.
//!
//! Reading order: `job` is what a handler sees, `handle` starts and stops a worker, `runner` is its main loop,
//! `attempt` runs one job, `isolation` runs suspected poison jobs alone, `reports` submits the results, and
//! `interruptions` logs and counts the jobs that a stop has cut short.

mod attempt;
mod handle;
pub(crate) mod interruptions;
mod isolation;
mod job;
mod reports;
mod runner;

pub use handle::{Work, Worker};
pub use job::{Job, JobError};
