//! Schedules that a queue stores, such as one for each tenant.
//!
//! The *definition* of a schedule is a key in the key-value store, so it needs no command of its own, and survives
//! restarts and restores. Each node *follows* these keys, and has an ordinary cron job for each. The job has the name
//! of the key.
//!
//! Reading order: `handle` changes and lists the definitions, `setting` checks them, and `definition` is their format.
//! `follower` runs them, and `last_job` lets each run wait for the job before. `outbox` has the changes that come from
//! SQL transactions.

mod definition;
mod follower;
mod handle;
mod last_job;
mod outbox;
mod setting;

pub(crate) use follower::Followers;
pub use handle::{Schedules, StoredSchedule};
pub(crate) use outbox::{ScheduleChange, ScheduleIntake};
pub use outbox::{remove_owner, schedule_owners};
