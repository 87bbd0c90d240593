//! An owner for each key. The keys are split into a fixed number of shards, and each shard is a lock.
//!
//! * `handle` has the handle of the application, and `shard` the hold of one shard.
//! * `table` is what this node knows about the owners.
//! * `balancer` keeps the table current, and takes and gives up shards. The core decides which ones.

mod balancer;
mod handle;
mod shard;
mod table;

pub use handle::{ShardError, Shards};
pub use shard::Shard;
pub(super) use table::Tables;
