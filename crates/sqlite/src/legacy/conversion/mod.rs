//! Moves a database of release 0.1.2 from statements to pages.
//!
//! The files of its replicas are equal in rows, but not in bytes. So one node sends its file through the log, into the
//! store of pages of every node. The old engine serves meanwhile, and further passes send the pages that have changed.
//! The last commit names the last write that it includes, and every node refuses it if another one came first. So the
//! lock of the converting node and the pause of the writes decide only the speed.
//!
//! Reading order: `start` (when it begins), `passes`. `old_engine` applies its commands.

mod passes;
mod start;

pub(crate) use start::Conversion;

#[cfg(test)]
mod tests;
