//! The page store: its commands and files in `targets`, on a `replica` with a `folder` in memory.

mod folder;
mod replica;
mod targets;

pub use targets::{entries, files, seeds};
