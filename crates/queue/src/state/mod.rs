//! A queue as a plain value. It changes only in `apply` and `on_deadline`, so it is equal on all copies.
//!
//! ```text
//!           ┌──────────── failed, snoozed ─────────────┐
//!           ▼                                          │
//! push ─► delayed ─► ready ─► its key's turn, a slot ─► running ─► finished, and deleted
//!                      ▲                               │
//!                      └──── retry ──── dead ◄─────────┘ no attempt is left
//! ```
//!
//! **Lines.** The jobs of one key form a line. Lines that may start a job take turns.
//!
//! **Claims.** A running job has a claim with a token. The claim of a worker lasts as long as that worker's lock. The
//! claim of an HTTP client has a time to live.
//!
//! **Bounded steps.** No call moves more than some dozen jobs, or deletes more than 1,024. If work is left, the
//! deadline is in the past, and the next entry of the log continues it.
//!
//! Reading order: `command`, `record`, `backlog` with `push`, `claims`, `suspects`, `views` and `filter`; their parts
//! `lines`, `rate`, `workers`, `duplicates` and `census`; `machine`, which has queues by name; `sorted`, the map behind
//! all of them.

mod backlog;
#[cfg(feature = "http")]
mod browse;
mod census;
mod claims;
mod command;
mod duplicates;
mod filter;
mod lines;
mod machine;
mod push;
mod rate;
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
