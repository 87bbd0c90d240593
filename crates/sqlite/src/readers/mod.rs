//! Queries. Most run on a pool of threads, and those that have proved quick on the thread of their caller.
//!
//! Reading order: `reader`, `pool`, `quick`.

mod pool;
mod quick;
mod reader;

pub(crate) use pool::{Pending, Pool};
pub(crate) use quick::Quick;
pub(crate) use reader::{Source, View};
