//! A work queue for [SlimCluster](slimcluster): durable jobs, with order, fairness and a rate for each key.
//!
//! ```no_run
//! use slimcluster_queue::{Job, NewJob, Queues};
//!
//! # async fn send(_: &str) -> std::io::Result<()> { Ok(()) }
//! # async fn example(cluster: slimcluster::Cluster) -> slimcluster::Result<()> {
//! let mails = Queues::attach(&cluster).await?.queue::<String>("mails")?;
//! mails.work(8, |job: Job<String>| async move { Ok(send(&job.payload).await?) })?;
//! mails.push(NewJob::new("welcome".to_owned()).key("anna").ordered()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Where to read on:
//! * [`Queues`]: attaches the queues to a node, and serves them over HTTP.
//! * [`Queue`]: pushes jobs, starts workers, and lets operators find, retry, release and clear jobs.
//! * [`NewJob`]: the options of a job and of its key.
//! * [`Job`] and [`JobError`]: what a handler gets, and what it can answer.
//! * [`Schedules`]: recurring jobs that change at run time.
//! * [`Jobs`]: a queue inside your own state machine.
//! * `docs/use/queues.md` in the repository: the guide. `docs/use/testing.md` shows how to test a service.

#![warn(missing_docs)]

// The layers, from the top: `http`; the public handles (`queues`, `queue` with `operations`, and `jobs`); the
// background tasks (`worker`, `schedules`, `rescuer`, `warnings`); `service` and `store`, through which all of them
// submit commands and read; `state`, the replicated state machine that makes the decisions.
//
// A `Backlog` is the replicated state of one queue, and `Backlogs` finds such states by name. A queue is either in this
// crate's own state machine (`Machine`), or embedded in a state machine of the user. A *slot* is a worker's capacity
// for one running job. A *dead* job has no attempt left. The *rescuer* frees the jobs of workers that have died.
mod boxed;
mod error;
#[cfg(feature = "http")]
mod http;
mod intake;
mod jobs;
mod limits;
mod new_job;
mod operations;
mod queue;
mod queues;
mod rescuer;
mod schedules;
mod service;
mod state;
mod store;
mod warnings;
mod worker;

/// The parts that only `slimcluster-outbox` needs. Any release may change them.
#[doc(hidden)]
pub mod internal {
    pub use crate::intake::{Intake, JobText, Pending};
    pub use crate::schedules::{remove_owner, schedule_owners};
}

pub use error::QueueError;
pub use jobs::{Jobs, QueueCommand, QueueReply};
pub use new_job::{NewJob, Pushed};
pub use queue::Queue;
pub use queues::Queues;
pub use schedules::{Schedules, StoredSchedule};
pub use state::{Counts, JobFilter, JobId, JobState, Priority, StoredJob};
pub use worker::{Job, JobError, Work, Worker};
