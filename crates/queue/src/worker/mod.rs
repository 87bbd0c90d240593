//! Workers: they offer slots, run the jobs that the state gives them, and report how each one has ended.
//!
//! A worker does not choose its jobs. It works in *shifts*: each one has a new id and lasts as long as one lock. One
//! renewal of the process covers that lock, and so all its jobs.
//!
//! Reading order: `job` is what a handler sees, `handle` starts and stops a worker, `shift` runs it, `attempt` runs one
//! job, `trials` keeps suspects apart, and `reports` talks to the log.

mod attempt;
mod handle;
mod job;
mod reports;
mod shift;
mod trials;

pub use handle::{Work, Worker};
pub use job::{Job, JobError};
