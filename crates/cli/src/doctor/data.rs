//! The check of `slimcluster doctor` whether a node could open its data directory. The directory stays as it is.

use std::path::Path;
use std::sync::Arc;

use slimcluster::storage::OpenOptions;
use slimcluster::{NodeId, Storage as _, Wal};
use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::recovery::REFUSAL_FILE;
use slimcluster_wal::{StdDisk, WalError, inspect_usable};

use super::host::nearest_existing;
use super::report::Finding;

/// `cluster_ids` are the ids whose data the node would accept. If it is empty, the data of any cluster is fine.
pub fn examine(directory: &Path, cluster_ids: &[String]) -> Finding {
    let shown = directory.display().to_string();
    if directory.symlink_metadata().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
        return try_new_log(directory);
    }
    // A node opens the files for writing, so this does too, and fails on files that belong to another user.
    let disk = StdDisk::open(directory).map_err(|error| format!("{shown} cannot be opened as a directory: {error}"))?;
    // This reads the store that a node would open, without changing it.
    let found = match inspect_usable(Arc::new(disk)) {
        Ok(inspection) => inspection.identity.cluster_id,
        // The directory exists, but no node has used it yet.
        Err(WalError::NoStore { .. }) => return try_new_log(directory),
        Err(error) => return Err(error.to_string()),
    };
    match cluster_ids.first().cloned() {
        Some(expected) if !cluster_ids.contains(&found) => {
            Err(WalError::OtherCluster { directory: shown, found, expected }.to_string())
        }
        _ if directory.join(REFUSAL_FILE).exists() => Err(format!(
            "{shown} was restored, and has found its original cluster alive: stop that cluster and delete the file \
             {REFUSAL_FILE}, or restore again with --replace and --as"
        )),
        _ => Ok(format!("the node continues with the data of the cluster {found:?} in {shown}")),
    }
}

/// Creates a Raft log with dummy ids in a temporary directory on the same disk, and removes it.
fn try_new_log(directory: &Path) -> Finding {
    let shown = directory.display();
    let trial = tempfile::tempdir_in(nearest_existing(directory))
        .map_err(|error| format!("{shown}: {error}; give a directory that can be written"))?;
    let options = OpenOptions { cluster_id: "doctor".to_owned(), node: NodeId(1), store: StoreId(1) };
    Wal::at(trial.path())
        .open(&options)
        .map_err(|error| format!("a Raft log cannot be created in {shown}: {error}"))?;
    Ok(format!("the node begins without data in {shown}"))
}
