//! Worlds with one mishap of operation, and the way back from it that the book describes.
//!
//! A cluster here may lose its data, begin anew from a backup, or have a namesake, so these worlds have no random
//! faults. Each [`Mishap`] is a script with random choices and times, which says what must hold afterwards. Clients
//! write to all nodes all the time, and the checkers watch every step.
//!
//! Reading order: `mishap` (the list), `goals` (what a script can wait for), `operator` (recovery and backups), `play`
//! and `hidden` (the scripts), `stopwatch` (times requests), `slowness` and `episodes` (the scripts of slow worlds),
//! `platform` (those with new names), `first_starts` (those in which empty nodes must wait).

mod episodes;
mod first_starts;
mod goals;
mod hidden;
pub(crate) mod mishap;
mod operator;
pub(super) mod platform;
mod play;
#[cfg(test)]
mod round_trips;
mod slowness;
mod stopwatch;

pub use mishap::Mishap;
