//! Converts a database of release 0.1.2 from the statement engine to the page engine, while it serves queries.
//!
//! The nodes' files have equal rows, but not equal bytes, and the page engine needs equal bytes. So one node sends its
//! file through the log, into the page store of every node. That works like the pre-copy of a live migration:
//!
//! 1. The first *pass* copies all pages, while nodes of release 0.1.8 may still send writes.
//! 2. Further passes copy the pages that have changed meanwhile.
//! 3. Those nodes pause their writes for the last pass. Its commit names the last write that the copy includes.
//!
//! Every node refuses that commit if another write came first, and the pass is repeated. So no write is lost even if
//! the conversion lock or the pause fails; they affect only the speed.
//!
//! Reading order: `start` (when it begins), `passes`. `legacy/old_engine.rs` applies its commands.

mod passes;
mod start;

pub(crate) use start::start_conversion;

#[cfg(test)]
mod tests;
