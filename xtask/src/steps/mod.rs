//! Runs the steps in `.ci/steps.toml`, for `.ci/run`, `.ci/deep`, `.ci/platforms` and the evidence.
//!
//! Reading order: `table`, `command` (chooses the steps), `change` (what a change touches), `schedule` (their order
//! and the limit of time), `execution` (one step as a process), `record` (its last result).

mod change;
mod command;
mod execution;
mod record;
mod schedule;
#[cfg(test)]
mod scripts;
mod table;

pub use command::run;
pub use record::{Outcome, Record, Records};
pub use schedule::Schedule;
pub use table::{Group, Step, Table};
