//! A queue as a plain value. It changes only in `apply` and `on_deadline`, so it is equal on all nodes.
//!
//! ```text
//!           ┌──────────── failed, snoozed ─────────────┐
//!           ▼                                          │
//! push ─► delayed ─► ready ─► its key's turn, a slot ─► running ─► finished, and deleted
//!                      ▲                               │
//!                      └──── retry ──── dead ◄─────────┘ no attempt is left
//! ```
//!
//! **Lines.** The jobs of one job key form a sub-queue, its *line*. Lines that may start a job are served round-robin.
//!
//! **Claims.** A running job has a claim with a claim token. The claim of a worker lasts as long as that worker's lock.
//! The claim of an HTTP client has a time to live.
//!
//! **Order.** An *ordered* job waits *behind* the earlier ordered jobs of its key. A job that waits only for its line's
//! turn has a *seat* in that line.
//!
//! **Workers and clients.** A *worker* runs in a node, and *offers* a number of *slots*: the jobs that it can run at
//! the same time. It *holds* the jobs that are assigned to it. A *client* is a worker that claims jobs over HTTP.
//!
//! **Poison jobs.** A job is *lost* if its worker dies or its claim expires. After a second loss, it is a *suspect*,
//! and runs only in *trials*, apart from other jobs.
//!
//! **Old releases.** *Format 6* is the first version of the cluster's stored data that release 0.1.2 cannot read.
//!
//! **Bounded steps.** A call moves jobs in batches of 128, and deletes at most 1,024. If work is left, the
//! deadline is in the past, and the next entry of the log continues it.
//!
//! Reading order: `command` (also the backoff), `record` with `due_mark`, `backlog` (also the deadlines) with `push`,
//! `claims`, `suspects`, `views`, `filter` and `browse`; their parts `lines`, `rate`, `workers`, `duplicates` and
//! `ready_counts`; `machine`, which has queues by name; `sorted`, the map behind all of them.
//!
//! # The path of a job
//!
//! 1. `queue/src/new_job.rs` validates the job's options. `queue/src/service.rs` submits the push as a command.
//! 2. On every node, `state/push.rs` adds the job, unless `state/duplicates.rs` finds it to be a duplicate.
//!    `state/claims.rs` assigns jobs to workers: `state/lines.rs` chooses the job, and `state/workers.rs` the worker.
//! 3. `worker/runner.rs` sees the assignment in its node's state, and `worker/attempt.rs` runs the handler. If
//!    `state/suspects.rs` suspects the job of crashing its process, `worker/isolation.rs` runs the job alone.
//! 4. `worker/reports.rs` submits the result. `state/claims.rs` deletes the job, delays it for a retry, or keeps it as
//!    a dead job (a dead letter).
//! 5. If the worker dies instead, `queue/src/rescuer.rs` acquires the worker's lock and frees its jobs.
//!
//! An HTTP client pushes jobs through `http/push.rs`, and claims them through `http/claims.rs`.

mod backlog;
#[cfg(feature = "http")]
mod browse;
mod claims;
mod command;
mod due_mark;
mod duplicates;
mod filter;
mod lines;
mod machine;
mod push;
mod rate;
mod ready_counts;
mod record;
mod sorted;
mod suspects;
mod views;
mod workers;

#[cfg(test)]
mod tests;

pub(crate) use backlog::Backlog;
#[cfg(feature = "http")]
pub(crate) use browse::Cursor;
pub(crate) use command::{BackOff, Command, Due, Ended, Ending, Offer, Push, Reply, is_default};
pub(crate) use duplicates::FOREVER;
pub use filter::JobFilter;
pub(crate) use filter::Page;
pub(crate) use machine::{Backlogs, Machine};
pub(crate) use record::Content;
pub use record::{JobId, Priority};
pub(crate) use views::Claimed;
pub use views::{Counts, JobState, StoredJob};
pub(crate) use workers::{WorkerId, WorkersChanged};
