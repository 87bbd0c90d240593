//! Tests for your own [`Storage`](crate::Storage), [`Transport`](crate::Transport), [`Codec`](crate::Codec) or
//! [`DiskStateMachine`](crate::disk::DiskStateMachine).
//!
//! A *promise* is a property that this library relies on. One line in a test file creates a `#[test]` for each promise:
//!
//! ```
//! mod my_storage {
//!     slimcluster::contract::storage_tests!(durable: slimcluster::Wal::at(tempfile::tempdir().unwrap().path()));
//! }
//! ```
//!
//! Each test calls the function with the same name in [`mod@storage`], [`mod@transport`], [`mod@codec`] or
//! [`disk`]. Its documentation says why the promise matters, and cites its rule in `RULES.md` if it has
//! one.
//!
//! Enable the feature `contract` in `[dev-dependencies]`. It adds no dependency.
//!
//! There are no tests for speed or power loss. The faults in [`storage::Fault`] only come close to a power loss.
//!
//! The documentation of `Transport`, of `Storage` and of the module `codec` has a whole example each, with its tests.

mod macros;

pub mod storage;
mod trial;

mod network;
pub mod transport;

pub mod codec;

pub mod disk;
mod disk_trial;

pub use crate::{codec_tests, disk_tests, storage_tests, transport_tests};

/// The random numbers of a test. They are the same in each run.
fn random() -> slimcluster_core::base::random::Random {
    slimcluster_core::base::random::Random::new(1)
}
