//! Workers: they offer slots, run the jobs that the state gives them, and report how each one has ended.
//!
//! A worker does not choose its jobs. It has one `JobRunner` at a time, which has a new id and lasts as long as one
//! lock. One renewal of the process covers that lock, and so all its jobs.
//!
//! Reading order: `job` is what a handler sees, `handle` starts and stops a worker, `runner` takes its jobs, `attempt`
//! runs one of them, `isolation` keeps suspects apart, and `reports` talks to the log.

mod attempt;
mod handle;
mod isolation;
mod job;
mod reports;
mod runner;

pub use handle::{Work, Worker};
pub use job::{Job, JobError};
