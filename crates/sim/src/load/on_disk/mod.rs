//! A state machine on disk beside the registers, with its threads, its callers and its checks.
//!
//! Backlog, replica, transfer and comparison are those of production. The machine has a simulated disk of its own,
//! which loses power, fills up and fails together with that of the log. [`crate::faults::states`] damages it.
//! The machine is the notebook, or the page store of [`super::pages`].
//!
//! Reading order: `notebook` (the machine), `file` (its files), `copy` (the state of one process), `replica` (its
//! thread), `transfer` (images and bookmarks between nodes), `watched`, `callers`, `history` (the checks).

mod callers;
mod copy;
mod file;
mod history;
mod notebook;
mod replica;
mod transfer;
mod watched;

pub use copy::DiskCopy;
pub use file::{File, INCOMING, full_or_failed};
pub use history::History;
