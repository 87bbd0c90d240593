//! `slimcluster backup` and `restore`: their options, and the work on a single backup file. `targets.rs` and
//! `listing.rs` do the work on a backup target.
//!
//! A running cluster writes a *heartbeat* to its backup target now and then. A restore waits for one, because two
//! clusters must not continue the same data. A *copy* (`--as`) is a cloned cluster, which may run beside the original.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use slimcluster::internal::StagedRestore;
use slimcluster_backup::Restore;
use slimcluster_wal::backup::{Backup, BackupError};

use super::targets::RestorePoint;
use super::{FORMER_CLUSTER_NOTICE, NEXT_STEPS, cannot, error_text, listing, persist, progress, scratch, targets};
use crate::node::{Failure, Node, encode};
use crate::os::ownership::keeping_owners;
use crate::progress::{ProgressReader, follow};
use crate::text::printable;
use crate::values;
use crate::view::ClusterView;

/// A download that a cron job has started must not hang forever. A node may take half of this to save its state.
const SILENCE_MAX: Duration = Duration::from_secs(600);
const SEEDS_NOTE: &str = "The node first asks its seeds. If the original cluster has a leader, the restored node \
                          exits. The exception is a cluster that was itself restored at most ten minutes earlier: the \
                          restored node replaces that one.\n";

#[derive(Args)]
pub struct BackupOptions {
    /// The backup file to write. An existing file is replaced only once the backup is complete. With --list or
    /// --verify, this is the backup target to read: a directory or s3://BUCKET/PREFIX; SLIMCLUSTER_BACKUP by default.
    #[arg(value_parser = values::path(), required_unless_present_any = ["list", "verify", "now"])]
    file: Option<PathBuf>,
    /// Makes the cluster write a backup to its backup target now, and waits for it. Exit code 1 if the backup fails.
    #[arg(long, conflicts_with_all = ["file", "stored"])]
    now: bool,
    /// Lists the backups and the shipped log in a backup target. Exit code 1 if any of them is incomplete or needs a
    /// different backup key.
    #[arg(long, groups = ["stored", "shown"])]
    list: bool,
    /// Verifies every byte of the backups in a backup target, or of one backup file. Exit code 1 unless all are intact.
    #[arg(long, groups = ["stored", "shown"])]
    verify: bool,
    /// Creates the backup file from the newest backup in this backup target, without contacting a node.
    #[arg(long, value_name = "TARGET", group = "stored", value_parser = values::path())]
    from: Option<PathBuf>,
    /// Selects one backup by its name or number, for --list, --verify or --from.
    #[arg(long, requires = "stored")]
    name: Option<String>,
    /// Prints JSON, for scripts.
    #[arg(long, requires = "shown")]
    json: bool,
    #[command(flatten)]
    node: Node,
}

#[derive(Args)]
pub struct RestoreOptions {
    /// A backup file written by `slimcluster backup`, or a backup target: the directory or s3://BUCKET/PREFIX that
    /// holds scheduled backups.
    #[arg(value_parser = values::path())]
    file: PathBuf,
    /// The data directory to create.
    #[arg(value_parser = values::path())]
    directory: PathBuf,
    #[command(flatten)]
    point: RestorePoint,
    /// Restores as a cloned cluster with this cluster id, for example for staging. The original cluster may keep
    /// running.
    #[arg(long = "as", value_name = "CLUSTER", value_parser = slimcluster::settings::text)]
    copy: Option<String>,
    /// Skips the checks that the original cluster has stopped: the wait for its heartbeat in a backup target, and the
    /// question to the seeds at the first start. Each original node that the restored node reaches then stops.
    #[arg(long)]
    force: bool,
    /// Allows restoring into a directory that holds a stopped node's data. The old files are moved into a subdirectory
    /// such as given-up-1.
    #[arg(long)]
    replace: bool,
}

pub fn backup(options: BackupOptions) -> Result<String, Failure> {
    let BackupOptions { file, now, list, verify, from, name, json, node } = options;
    match (file, from) {
        _ if now => backup_now(&node),
        (Some(file), _) if verify && file.is_file() => Ok(verify_file(&file, json)?),
        (Some(file), Some(target)) => Ok(targets::fetch(&target, name.as_deref(), &file)?),
        (Some(file), None) if !list && !verify => download(&node, &file),
        (target, _) => Ok(listing::list(target.as_deref(), name.as_deref(), verify, json).map(|()| String::new())?),
    }
}

pub fn restore(options: RestoreOptions) -> Result<String, String> {
    let directories = [options.directory.clone()];
    // If root runs this, the new files must still belong to the service's user.
    keeping_owners(&directories, || restore_directory(options))
}

fn restore_directory(options: RestoreOptions) -> Result<String, String> {
    let is_file = !targets::is_target(&options.file) && !options.point.is_given();
    let (cluster_id, contents) = if is_file { restore_file(&options)? } else { restore_target(&options)? };
    let next_steps = match options.copy.filter(|name| *name != cluster_id) {
        Some(name) => {
            format!("Start a node of the cluster {name:?} with it. It runs the copied jobs and schedules too.\n")
        }
        None if options.force => format!("{NEXT_STEPS}{FORMER_CLUSTER_NOTICE}"),
        None => format!("{NEXT_STEPS}{SEEDS_NOTE}"),
    };
    Ok(format!("{} holds {contents}, as the only voter.\n{next_steps}", options.directory.display()))
}

/// Returns the id of the original cluster, and a description of the restored state.
fn restore_target(options: &RestoreOptions) -> Result<(String, String), String> {
    let RestoreOptions { file, directory, point, copy, force, replace } = options;
    if !force && copy.is_none() {
        eprintln!("This first waits up to a minute for a heartbeat of the cluster. --force skips that.");
    }
    // The `fold` sets the id of the cloned cluster, if `--as` was given.
    let restore = copy.iter().fold(Restore::to(directory), Restore::cluster_id);
    let restore = if *replace { restore.replace() } else { restore };
    let reached = targets::restore(file, point.clone(), if *force { restore.force() } else { restore })?;
    Ok((reached.cluster_id.clone(), targets::described(&reached)))
}

/// Like [`restore_target`]. A file has no heartbeat, so only the restored node looks for the original cluster.
fn restore_file(options: &RestoreOptions) -> Result<(String, String), String> {
    let RestoreOptions { file, directory, copy, force, replace, .. } = options;
    let is_new = !directory.exists();
    if !StagedRestore::is_blank(directory).map_err(error_text)? && !replace {
        let error = BackupError::NotEmpty { directory: directory.display().to_string() };
        return Err(format!("{error}. --replace moves its files into a subdirectory"));
    }
    // Mark the directory as being restored. That keeps a node from starting on it if the restore is interrupted.
    let was_begun = StagedRestore::mark(directory, true).map_err(error_text)?;
    // Verify the file first. If it is refused, undo the mark, so that everything stays as it was.
    let backup = Backup::open_with(file, progress("verified")).inspect_err(|_| {
        if StagedRestore::mark(directory, was_begun).is_ok() && is_new {
            let _ = std::fs::remove_dir(directory);
        }
    });
    let head = backup.map_err(error_text)?.head;
    let export = ProgressReader::open(file).map_err(|error| cannot("read", file, error))?;
    // Without --force, the restored node first checks that the original cluster no longer runs.
    let stage = if *force { StagedRestore::with_log } else { StagedRestore::unforced };
    // The empty list is the log entries after the backup: a single file has none.
    let staged = stage(directory, &head.name, copy.as_deref(), export, []).map_err(error_text)?;
    // So far, the restored files are only staged. This puts them in place.
    if *replace { staged.replace() } else { staged.commit() }.map_err(error_text)?;
    let contents = format!("the state of {:?} after entry {}", head.cluster_id, head.baseline.last.index);
    Ok((head.cluster_id, contents))
}

/// `backup --now`: makes the cluster write a backup to its target, and waits for the result.
fn backup_now(node: &Node) -> Result<String, Failure> {
    let tables = ClusterView::fetch(node)?.tables;
    let target = tables.backup_target().ok_or_else(|| {
        format!("{} makes no backups: set SLIMCLUSTER_BACKUP, and use slimcluster_backup::start", node.url())
    })?;
    let asked = node.clone();
    let _shown = follow(move || ClusterView::fetch_long_work(&asked));
    // The response has empty lines until the backup is done, and then one line of JSON.
    // `false`: a backup changes no data, so a failure must not be reported as an unknown outcome.
    let answer = node.upload(&format!("/admin/slimcluster/backup/now?name={}", encode(target)), "", false)?;
    let last = BufReader::new(answer.into_reader()).lines().map_while(Result::ok).find(|line| !line.is_empty());
    let last: Value = last.and_then(|line| line.parse().ok()).unwrap_or_default();
    match (last["backup"].as_str(), last["error"].as_str()) {
        (Some(name), _) => Ok(printable(&format!("the backup {name} in {target} is written and checked")) + "\n"),
        (_, Some(error)) => Err(printable(error).into()),
        _ => Err(format!("{} has stopped before the backup was made: ask another node", node.url()).into()),
    }
}

fn verify_file(file: &Path, as_json: bool) -> Result<String, String> {
    let head = Backup::open_with(file, progress("verified")).map_err(error_text)?.head;
    let name = file.display().to_string();
    let index = head.baseline.last.index.0;
    Ok(match as_json {
        true => {
            format!("{}\n", json!([{ "name": name, "error": null, "cluster_id": head.cluster_id, "index": index }]))
        }
        false => format!("{name} is good, and holds the state of {:?} after entry {index}\n", head.cluster_id),
    })
}

/// Downloads a backup from a node. An existing file is replaced only after the new one is verified.
fn download(node: &Node, file: &Path) -> Result<String, Failure> {
    if targets::is_target(file) {
        let remedy = "name a file. `slimcluster backup --now` lets the nodes write to their target";
        return Err(format!("cannot write {}: {remedy}", file.display()).into());
    }
    let mut new = scratch::file_beside(file).map_err(|error| cannot("write", file, error))?;
    let (total, pieces) = node.download("/admin/backup", SILENCE_MAX)?;
    let show = progress("received");
    let mut bytes = 0;
    for piece in pieces {
        let written = piece.and_then(|piece| new.write_all(&piece).map(|()| piece.len() as u64));
        bytes += written.map_err(|error| cannot("complete", file, error))?;
        show(bytes, total);
    }
    let head = Backup::open_with(new.path(), progress("verified")).map_err(error_text)?.head;
    persist(new, file)?;
    let file = file.display();
    let index = head.baseline.last.index;
    Ok(format!("{file} holds the state of {:?} after entry {index}, in {bytes} bytes\n", head.cluster_id))
}
