//! Brings a cluster back from a backup, after all its nodes have lost their disks.
//!
//! The danger is a split brain: empty nodes must neither restore nor bootstrap a second cluster while the first one
//! runs. So a node without data first starts in join-only mode, and simply joins if its cluster is alive.
//!
//! With automatic restore, one of the empty nodes otherwise restores the latest state and restarts. The others join it.
//! That requires all of these:
//!
//! * As many empty nodes see each other as a bootstrap needs, and they see no other member.
//! * The heartbeat in the backup target has not changed for the configured time. This detects a cluster in another
//!   network.
//! * The node has written a heartbeat itself, and nobody has replaced it. This stops a second group of empty nodes.
//!
//! `restoring/startup.rs` starts the empty node. `restoring/auto_restore.rs` watches the members and the backup target,
//! and `restoring/choice.rs` decides which node restores. On that node, `restoring/download.rs` streams the backup into
//! `slimcluster/src/storage/restore.rs`, which fills the data directory.
//!
//! Without automatic restore, `restoring/guard.rs` lets an empty node wait for an operator instead.

mod auto_restore;
mod choice;
mod download;
mod guard;
mod startup;

pub(crate) use download::{RestoreDestination, stage};
pub(crate) use guard::BootstrapGuard;
pub(crate) use startup::start;
