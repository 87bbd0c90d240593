//! Scheduled, encrypted and incremental backups of a cluster, to a folder or to S3.
//!
//! ```no_run
//! # async fn example() -> slimcluster::Result<()> {
//! // SLIMCLUSTER_BACKUP=s3://backups/shop SLIMCLUSTER_BACKUP_KEY=...
//! let cluster = slimcluster_backup::start(slimcluster::Cluster::from_env()?).await?;
//! # Ok(())
//! # }
//! ```
//!
//! [`Backups`] has the settings, and the calls that list, verify and restore. The guide is
//! `docs/operate/backups.md` in the repository.

#![warn(missing_docs)]

// Code map. `start` and `tools` are the calls of users, and `settings` is their configuration. `scheduling` (backups),
// `shipping` (the log) and `restoring` work beside a node, each on a `thread`. `repository` defines the stored objects,
// and `store` puts them into the backup target. Begin with `repository/mod.rs`, which has the design and its
// invariants.
//
// This is a separate crate so that no other library compiles an S3 client.
mod boxed;
mod error;
mod os;
mod repository;
mod restoring;
mod scheduling;
mod settings;
mod shipping;
mod start;
mod store;
mod thread;
mod tools;
pub mod variables;

pub use error::BackupError;
pub use repository::{Contents, Span, StoredBackup, StoredLog};
pub use settings::Backups;
pub use start::start;
pub use tools::Restore;
