//! Schedules that a queue stores, such as one for each tenant.
//!
//! The *definition* of a schedule is a key in the key-value store, so it needs no command of its own, and survives
//! restarts and restores. Each node *follows* these keys, and has an ordinary cron job for each. The job has the name
//! of the key.
//!
//! Reading order: `handle` changes and lists the definitions, `definition` is their format, and `follower` runs them.

mod definition;
mod follower;
mod handle;

pub(crate) use follower::Followers;
pub use handle::{Schedules, StoredSchedule};
