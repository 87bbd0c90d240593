//! State machines that keep their state on disk, so that it may be larger than memory.
//!
//! The crate `slimcluster-sqlite` is such a machine, and most services need no other. To write your own, implement
//! [`DiskStateMachine`], test it with the suite in `contract`, and attach it with
//! [`Cluster::replicate_on_disk`](crate::Cluster::replicate_on_disk). [`OnDisk`] is its handle.
//!
//! Each machine has a thread of its own. So a slow command delays neither locks nor other machines.

// Reading order: `machine` (the trait), `batch`, `erased` (the machine as the core sees it), `attach`, `handle`,
// `subscriber`, `transfer` and `comparison` (the tasks that talk to peers), `throttle` (slows a transfer down),
// `catalog` (databases that are created and removed at run time).
mod attach;
mod batch;
pub(crate) mod catalog;
mod comparison;
mod erased;
pub(crate) mod handle;
mod machine;
mod subscriber;
mod throttle;
mod transfer;

pub use batch::Batch;
#[cfg(feature = "contract")]
pub(crate) use erased::{Erased, encode};
pub use handle::OnDisk;
pub use machine::DiskStateMachine;
pub use slimcluster_core::machine::disk::{Bookmark, Digest, DiskError, Image};
pub use slimcluster_wal::disk_error;
pub use slimcluster_wal::fsync::{sync_all, sync_data};
pub use subscriber::DiskSubscriber;

/// The calls on files for which `std::fs` is not enough on Windows.
pub mod files {
    pub use slimcluster_wal::files::{open_for_sync, remove_file, rename};
}
