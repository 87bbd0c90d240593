//! Converts a database of release 0.1.2 from the statement engine to the page engine, while it keeps serving.
//!
//! The nodes' files have equal rows, but not equal bytes, and the page engine needs equal bytes. So one node sends its
//! file through the log, into the page store of every node. That works like the pre-copy of a live migration:
//!
//! 1. The first *pass* copies all pages, while the statement engine keeps applying writes.
//! 2. Further passes copy the pages that have changed meanwhile.
//! 3. The nodes pause their writes briefly for the last pass. Its commit names the last write that the copy includes.
//!
//! Every node refuses that commit if another write came first, and the pass is repeated. So no write is lost even if
//! the conversion lock or the pause fails; they affect only the speed.
//!
//! Reading order: `start` (when it begins), `passes`. `legacy/old_engine.rs` applies its commands.

mod passes;
mod start;

pub(crate) use start::Conversion;

#[cfg(test)]
mod tests;
