//! Disaster recovery: `slimcluster recover`, `backup`, `restore` and `extract`.
//!
//! * `survivors` compares the surviving data directories for `recover`, and makes the best one the only voter.
//! * `backups` has `backup` and `restore`. `targets` runs them on a backup target, and `listing` lists and verifies
//!   one.
//! * `extraction` turns an on-disk state into an ordinary file. For that, `replay` finds the state machine's commands
//!   in the log of a stopped node.
//! * `times` parses `--at`, and `scratch` removes temporary files after a signal.

mod backups;
mod extraction;
mod listing;
mod replay;
mod scratch;
mod survivors;
mod targets;
mod times;

use std::fmt::Display;
use std::path::Path;

use rand::TryRng as _;
use rand::rngs::SysRng;
use slimcluster_core::NodeId;
use slimcluster_core::base::types::StoreId;
use slimcluster_wal::FreshIds;
use slimcluster_wal::files::{open_for_sync, remove_file, rename};
use slimcluster_wal::fsync::sync_all;
use tempfile::NamedTempFile;

use crate::progress::progress;
pub use backups::{BackupOptions, RestoreOptions, backup, restore};
pub use extraction::{ExtractOptions, extract, keep_database_file, new_database_file};
pub use replay::excuse_removed;

pub use survivors::{recover, verify_database};

/// Follows a line that names the recovered or restored data directory.
const NEXT_STEPS: &str = "\
Start a node with it first, then the others with empty directories. They join by themselves.
";
const FORMER_CLUSTER_NOTICE: &str =
    "Each node of the former cluster stops when it meets this one, even if that cluster still works.\n";

pub fn folder_of(file: &Path) -> &Path {
    file.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."))
}

/// Replaces `file` durably.
fn persist(new: NamedTempFile, file: &Path) -> Result<(), String> {
    let persisted = sync_all(new.as_file()).and_then(|()| {
        // Unlike `NamedTempFile::persist`, this rename waits for a virus scanner.
        let (_, path) = new.keep()?;
        rename(&path, file).inspect_err(|_| drop(remove_file(&path)))
    });
    persisted.and_then(|()| sync_all(&open_for_sync(folder_of(file))?)).map_err(|error| cannot("write", file, error))
}

/// Random ids for a node and its data directory. Opening a log uses them only if the directory has none yet.
fn fresh_ids() -> Result<FreshIds, String> {
    Ok(FreshIds { node: NodeId(random()?), store: StoreId(random()?) })
}

fn random() -> Result<u128, String> {
    let mut bytes = [0; 16];
    SysRng.try_fill_bytes(&mut bytes).map_err(|error| format!("the system gives no random numbers: {error}"))?;
    Ok(u128::from_le_bytes(bytes))
}

fn cannot(verb: &str, path: &Path, error: std::io::Error) -> String {
    format!("cannot {verb} {}: {error}", path.display())
}

fn error_text(error: impl Display) -> String {
    error.to_string()
}
