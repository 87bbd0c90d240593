//! State machines that keep their state on disk, so that it may be larger than memory.
//!
//! The crate `slimcluster-sqlite` is such a machine, and most services need no other. To write your own, implement
//! [`DiskStateMachine`], test it with the suite in `contract`, and attach it with
//! [`Cluster::replicate_on_disk`](crate::Cluster::replicate_on_disk). [`OnDisk`] is its handle.
//!
//! Each machine has a thread of its own. So a slow command delays neither locks nor other machines.
//!
//! # Export a large state
//! Commands wait during `DiskStateMachine::export`, which runs for a backup or for a node that is far behind. Copying a
//! file is quick only on the copy-on-write file systems XFS, Btrfs and APFS. Elsewhere, let your `Image` keep a read
//! transaction open, and produce the bytes from it. A transfer reads the image in order, from its start. A second
//! transfer or a backup may read it at the same time, so `Image::read` must accept any offset.
//!
//! # Files
//! `sync_all` makes a file or a folder durable, and `sync_data` only the contents of a file.
//!
//! On Windows, `File::open` cannot open a folder, and a virus scanner may hold any file. So use `open_for_sync`,
//! `rename` and `remove_file` of the module `files`, which work on all systems. The example in
//! `docs/state-machines/state-on-disk.md` also needs another `export` there, because the lock of redb keeps other
//! handles from reading its file.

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
