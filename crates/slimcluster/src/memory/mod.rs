//! The memory limit of this process, and how near it is.
//!
//! * `usage` decides whether the state may grow, as a plain value. `copies` estimates the room for snapshots.
//! * `limits` finds the limits and measures the usage under each. `cgroup` reads those of a container.
//! * `allocator` tells freed memory from used memory. `second_state` decides whether a snapshot is read back.
//! * `cache` sizes the cache of the SQL databases, which gives its memory back before the node refuses data.
//!
//! This folder knows no node. `driver/memory_watch.rs` measures regularly, and acts on the result.

mod allocator;
mod cache;
mod cgroup;
mod copies;
mod limits;
mod second_state;
mod usage;

pub(crate) use allocator::Heap;
pub use cache::ElasticCache;
pub(crate) use cache::{cache_budget, cache_size};
pub(crate) use copies::Copies;
pub(crate) use limits::Limits;
pub(crate) use second_state::{available_on_host, has_room_for_state};
pub(crate) use usage::{Level, Usage};
