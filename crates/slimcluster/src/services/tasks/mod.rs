//! Tasks that one node at a time runs.
//!
//! * `task` runs a task on the leader, or on the node that holds its lock. `runner` has its loops.
//! * `on_loop` tells the leader tasks how long they may run; `state` has that lease (the *tenure*), and the progress of
//!   each task.
//! * `schedule` is a leader task that keeps its due times in keys; `cron` reads its expression. `lateness` tells
//!   on every node whether a schedule is overdue, and why.
//! * `alarm` wakes the waiting schedules. `pushed_jobs` lets a queue extend the run of a schedule to its job.

mod alarm;
mod cron;
mod lateness;
mod on_loop;
mod pushed_jobs;
mod runner;
mod schedule;
mod state;
mod task;

pub(super) use on_loop::{on_request, on_tenure};
pub use pushed_jobs::{PushedJobs, UnfinishedJob};
pub(super) use runner::{Runner, RunsAs, TaskFn};
pub use schedule::{Tick, schedule_jobs};
#[cfg(feature = "http")]
pub(crate) use state::Progress;
pub(crate) use state::TaskStage;
pub(super) use state::TaskState;
pub use task::{Task, TaskError};
