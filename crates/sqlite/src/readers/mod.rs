//! Runs queries on this node's copy of the database. Most run on a thread pool. A query that has proved to be fast runs
//! inline, on the thread of its caller.
//!
//! Reading order: `reader` (one connection), `pool`, `inline`.

mod inline;
mod pool;
mod reader;

pub(crate) use inline::InlineQueries;
pub(crate) use pool::{Pending, Pool};
pub(crate) use reader::{Source, View};
