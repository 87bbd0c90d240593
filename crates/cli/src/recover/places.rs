//! `slimcluster backup` and `restore` for the place of scheduled backups.

use std::io;
use std::path::Path;

use serde_json::{Value, json};
use slimcluster::settings;
use slimcluster_backup::{BackupError, Backups, Contents, Restore, StoredBackup};
use tempfile::NamedTempFile;

use super::{NEXT_STEPS, cannot, folder_of, persist, said};
use crate::text::{age, mebibytes, number, printable, table};

/// Whether the user means a place, and not the file of one backup.
pub(super) fn is_place(path: &Path) -> bool {
    path.is_dir() || !path.exists() && path.to_string_lossy().contains("://")
}

/// Without `place`, this takes the one of the nodes.
fn open(place: Option<&Path>) -> Result<Backups, String> {
    let backups = Backups::from_variables(|name| match (name, place) {
        ("SLIMCLUSTER_BACKUP", Some(place)) => Some(place.display().to_string()),
        _ => settings::variable(name),
    });
    backups.map_err(said)?.ok_or_else(|| "name the folder or the bucket, or set SLIMCLUSTER_BACKUP".to_owned())
}

/// Prints the backups, or the one with this name. With `verifies`, it reads them, and fails unless all are good.
#[tokio::main(flavor = "current_thread")]
pub(super) async fn list(
    place: Option<&Path>,
    name: Option<&str>,
    verifies: bool,
    as_json: bool,
) -> Result<(), String> {
    let backups = open(place)?;
    let mut all = backups.list().await.map_err(said)?;
    let has_number = |backup: &StoredBackup, number| backup.name.starts_with(&format!("{number:0>6}-"));
    all.retain(|backup| name.is_none_or(|name| backup.name == name || has_number(backup, name)));
    for backup in all.iter_mut().filter(|backup| verifies && backup.contents.is_ok()) {
        backup.contents = backups.read(Some(&backup.name), io::sink()).await;
    }
    if all.iter().any(|backup| backup.contents.is_err()) {
        // The cluster may have removed old backups meanwhile.
        let present = backups.list().await.map_err(said)?;
        all.retain(|backup| backup.contents.is_ok() || present.iter().any(|other| other.name == backup.name));
    }
    let good = if verifies { "good" } else { "whole" };
    let text = match as_json {
        true => format!("{}\n", all.iter().map(object).collect::<Value>()),
        false => table(
            ["BACKUP", "AGE", "CLUSTER", "NODE", "ENTRY", "SIZE", "SENT", "STATE"],
            all.iter().map(|it| row(it, good)),
        ),
    };
    crate::print(text.as_bytes());
    match all.iter().filter(|backup| backup.contents.is_err()).count() {
        0 if all.is_empty() && verifies => Err("there is no such backup: check the place, and the name".to_owned()),
        0 => Ok(()),
        count => Err(format!("{count} of {} backups cannot be restored, for the reasons above", all.len())),
    }
}

#[tokio::main(flavor = "current_thread")]
pub(super) async fn fetch(place: &Path, name: Option<&str>, file: &Path) -> Result<String, String> {
    let unwritten = |error| cannot("write", file, error);
    let new = NamedTempFile::new_in(folder_of(file)).map_err(unwritten)?;
    let contents = open(Some(place))?.read(name, new.reopen().map_err(unwritten)?).await.map_err(said)?;
    persist(new, file)?;
    Ok(format!("{} holds {}. It is not encrypted.\n", file.display(), described(&contents)))
}

#[tokio::main(flavor = "current_thread")]
pub(super) async fn restore(
    place: &Path,
    name: Option<String>,
    directory: &Path,
    force: bool,
) -> Result<String, String> {
    let backups = open(Some(place))?;
    let restore = name.into_iter().fold(Restore::to(directory), Restore::name);
    if !force {
        eprintln!("This first waits up to a minute for a heartbeat of the cluster. --force skips that.");
    }
    let contents =
        backups.restore(if force { restore.force() } else { restore }).await.map_err(|error| match error {
            BackupError::Damaged(text) => format!("{text}, and --name selects one"),
            error => said(error),
        })?;
    Ok(format!("{} holds {}, as the only voter.\n{NEXT_STEPS}", directory.display(), described(&contents)))
}

fn described(Contents { name, cluster_id, index, .. }: &Contents) -> String {
    printable(&format!("the backup {name}: the state of {cluster_id:?} after entry {index}"))
}

fn row(StoredBackup { name, contents, .. }: &StoredBackup, good: &str) -> [String; 8] {
    match contents {
        Ok(it) => [
            name.clone(),
            age(it.time.elapsed().unwrap_or_default().as_secs()),
            it.cluster_id.clone(),
            it.node.clone(),
            number(it.index),
            mebibytes(it.bytes),
            mebibytes(it.sent_bytes),
            good.to_owned(),
        ],
        Err(error) => [name, "-", "-", "-", "-", "-", "-", &error.to_string()].map(str::to_owned),
    }
}

fn object(StoredBackup { name, contents, .. }: &StoredBackup) -> Value {
    match contents {
        Ok(Contents { cluster_id, node, time, index, bytes, sent_bytes, .. }) => json!({
            "name": name, "error": null, "cluster_id": cluster_id, "node": node, "index": index, "bytes": bytes,
            "sent_bytes": sent_bytes, "time": jiff::Timestamp::try_from(*time).ok().map(|time| time.to_string()),
        }),
        Err(error) => json!({ "name": name, "error": error.to_string() }),
    }
}
