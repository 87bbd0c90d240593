//! `slimcluster extract`: writes one database or other on-disk state machine to an ordinary file.
//!
//! * A backup file contains an image of the state, which is copied out.
//! * A data directory has the database's files, which may lag behind the log. They are copied, and the later commands
//!   of the log are replayed on the copy.
//! * A backup target is first restored into a temporary data directory.
//!
//! A database's log commands carry changed database pages. Only a database of release 0.1.2 has SQL statements there,
//! until `slimcluster convert` converts it.
//!
//! A data directory has these limits as a source:
//!
//! * **The file may contain transactions that the cluster never committed.** A stopped node does not know whether its
//!   last log entries were committed, so `extract` includes all of them, as `recover` does. The last transactions may
//!   never have been acknowledged, and a cluster that continued without this node may have discarded them.
//! * **The file may lack acknowledged commits,** because a single node can lag behind.
//! * **A corrupt or outdated database** is rebuilt from the log, if no snapshot covers any of its writes yet. Otherwise
//!   `extract` fails, as it does if the log is corrupt.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use serde::de::IgnoredAny;
use slimcluster_backup::Restore;
use slimcluster_core::Index;
use slimcluster_core::LogId;
use slimcluster_core::machine::disk::DiskError;
use slimcluster_pages::{
    Command, Entry, MAIN_FILE, PlainCopy, StdFile, StdFolder, StoppedStore, VARIANT, bytes_in_image, old_bytes_in_image,
};
use slimcluster_wal::backup::Backup;
use slimcluster_wal::files::{open_for_sync, replace_open_file};
use slimcluster_wal::fsync::sync_all;
use slimcluster_wal::{Agreement, Flaw, History, StateOnDisk, StdDisk, WalError};
use tempfile::NamedTempFile;

use super::replay::{Life, for_each_command, lives};
use super::targets::{self, RestorePoint};
use super::{cannot, error_text, folder_of, progress, scratch};
use crate::text::some_of;
use crate::values;

const OTHER_SOURCE_REMEDY: &str = "Name the directory of another node, or a backup";

#[derive(Args)]
pub struct ExtractOptions {
    /// A backup file written by `slimcluster backup`. For a database, this may also be a backup target, or the data
    /// directory of a stopped node. The source is not changed.
    #[arg(value_parser = values::path())]
    backup: PathBuf,
    /// The name of the database or on-disk state machine to extract.
    machine: String,
    /// The file to create.
    #[arg(value_parser = values::path())]
    file: PathBuf,
    #[command(flatten)]
    point: RestorePoint,
}

pub fn extract(
    ExtractOptions { backup: ref source, ref machine, ref file, point }: ExtractOptions,
) -> Result<String, String> {
    let write_error = |error| cannot("write", file, error);
    let mut new = new_database_file(file)?;
    let (last, note) = if point.is_given() || is_target(source) {
        let scratch = scratch::folder_beside(file).map_err(write_error)?;
        // `force` skips the wait for the original cluster's heartbeat, because no node will ever start on this copy.
        let reached = targets::restore(source, point, Restore::to(scratch.path()).force())?;
        let note = format!("That entry has the date {}.\n", targets::date(reached.time));
        from_directory(scratch.path(), source, machine, new.path())?;
        // The restore has added an entry of its own.
        (Index(reached.index), note)
    } else if source.is_dir() {
        let note = "Other nodes may have later entries, and the last ones here may not have been committed.\n";
        (from_directory(source, source, machine, new.path())?, note.to_owned())
    } else {
        (from_backup(source, machine, &mut new)?, String::new())
    };
    keep_database_file(new, file)?;
    Ok(format!("{} holds the state of {machine:?} after entry {last}\n{note}", file.display()))
}

/// A temporary file that becomes the SQLite file `file`, which must not exist.
pub fn new_database_file(file: &Path) -> Result<NamedTempFile, String> {
    if file.exists() {
        return Err(format!("cannot write {}: File exists; choose another name", file.display()));
    }
    // SQLite would apply these files of an earlier database to the new one.
    for suffix in ["-wal", "-journal"] {
        let other = PathBuf::from(OsString::from_iter([file.as_os_str(), suffix.as_ref()]));
        if other.metadata().is_ok_and(|other| other.len() > 0) {
            return Err(format!(
                "{} exists, and SQLite would corrupt the new file with it: choose another name",
                other.display()
            ));
        }
    }
    scratch::file_beside(file).map_err(|error| cannot("write", file, error))
}

/// Gives a synced file of [`new_database_file`] its name.
pub fn keep_database_file(new: NamedTempFile, file: &Path) -> Result<(), String> {
    let kept = new.persist_noclobber(file).map_err(|error| error.error);
    kept.and_then(|_| sync_all(&open_for_sync(folder_of(file))?)).map_err(|error| cannot("write", file, error))
}

/// Whether the path is a backup target. A data directory may have a folder named `backups` too, but also has an
/// identity file.
fn is_target(path: &Path) -> bool {
    let is_of_node = |entry: fs::DirEntry| entry.file_name().to_string_lossy().ends_with("identity");
    match path.read_dir() {
        Ok(entries) => path.join("backups").is_dir() && !entries.flatten().any(is_of_node),
        Err(_) => !path.exists() && targets::is_target(path),
    }
}

fn from_backup(path: &Path, machine: &str, new: &mut NamedTempFile) -> Result<Index, String> {
    let backup = Backup::open_with(path, progress("read")).map_err(error_text)?;
    // This only checks that the backup has such a state machine, for an error that lists the known names.
    position_of(machine, &backup.machines_on_disk(), path)?;
    backup.extract(machine, &mut *new).map_err(error_text)?;
    let write_error = |error| cannot("write", new.path(), error);
    // Cut the library's own data off the end of a database's image, so that a plain SQLite file remains.
    if let Some(bytes) = StdFile::open(new.path()).and_then(|image| bytes_of_database(&image)).map_err(error_text)? {
        new.as_file().set_len(bytes).map_err(write_error)?;
    }
    sync_all(new.as_file()).map_err(write_error)?;
    Ok(backup.head.baseline.last.index)
}

/// A database's image in a backup is an SQLite file, followed by the library's own data. Returns the length of that
/// file, also for an image from the middle of a conversion. `None` for the image of another state machine.
fn bytes_of_database(image: &StdFile) -> Result<Option<u64>, DiskError> {
    Ok(bytes_in_image(image)?.or(old_bytes_in_image(image)?))
}

/// Replaces the file `new` by the database, with the commands that only the log has. Errors name `source`.
fn from_directory(directory: &Path, source: &Path, machine: &str, new: &Path) -> Result<Index, String> {
    let write_error = |error| cannot("write", new, error);
    let history = open(directory)?;
    let states = history.states.as_ref()?;
    let names: Vec<&str> = states.iter().map(|state| state.name.as_str()).collect();
    let Life { begins_after, is_listed } = lives(&history, &[machine])?[0];
    if !is_listed && begins_after != LogId::default() {
        let remedy = "extract it from a backup, at a time before the removal";
        return Err(format!("{machine:?} was removed by entry {}: {remedy}", begins_after.index));
    }
    let position = position_of(machine, &names, source);
    let scratch = scratch::folder_beside(new).map_err(write_error)?;
    // If the database's files are ahead of the log, there is nothing to replay.
    let (database_files, is_ahead) = match position {
        Ok(at) if begins_after <= history.baseline.last => {
            replay_base(states[at].clone(), history.last, scratch.path())?
        }
        // The log has all commands of a database that is younger than the snapshot.
        _ => (None, false),
    };
    // Files from before the creation are those of a removed database with this name.
    let database_files = database_files.filter(|files| files.last >= begins_after);
    // Make a plain SQLite file in the scratch folder, on which the log's later commands can be applied.
    let mut copy = PlainCopy::new(
        StdFolder::open(scratch.path()).map_err(error_text)?,
        database_files.as_ref(),
        progress("copied"),
    )
    .map_err(error_text)?;
    // The last entry that the files contain. The replay begins after it.
    let stored = database_files.map_or(Index(0), |files| files.last.index);
    if !is_ahead {
        // A database of release 0.1.2 replicates SQL statements, which this program cannot run. Replay works only after
        // its conversion to replicated database pages.
        let mut has_pages = stored > Index(0);
        let apply = |bytes: &[u8]| match command_of_pages(bytes)? {
            Some(command) => {
                has_pages = true;
                copy.apply(command).map_err(error_text)
            }
            None if has_pages => Ok(()),
            None => {
                Err(format!("it is an SQL statement from before this database was converted. {OTHER_SOURCE_REMEDY}"))
            }
        };
        let replayed = for_each_command(&history, machine, stored.max(begins_after.index), apply);
        if !has_pages && !is_listed {
            // Neither files nor commands were found, so report an unknown name first.
            position?;
        }
        replayed?;
    }
    copy.finish().map_err(error_text)?;
    let finished = scratch.path().join(MAIN_FILE);
    // The file is not encrypted, so only its owner may read it.
    crate::os::make_private(&finished).map_err(write_error)?;
    replace_open_file(&finished, new).map_err(write_error)?;
    Ok(if is_ahead { stored } else { history.last })
}

/// Decodes a command that changes database pages. Returns `None` for an SQL statement of release 0.1.2 or a step of the
/// conversion, which a converted database ignores too.
fn command_of_pages(bytes: &[u8]) -> Result<Option<Command>, String> {
    // MessagePack stores an enum as a map with one key: the name of the variant. `VARIANT` is that of page commands.
    let names = |bytes: &[u8]| rmp_serde::from_slice::<BTreeMap<String, IgnoredAny>>(bytes).unwrap_or_default();
    match rmp_serde::from_slice::<Entry>(bytes).map(Command::from) {
        // `note` is extra data of a commit. An ordinary commit has none, or the `Events` that it has emitted. Any other
        // note marks a step of the conversion.
        Ok(command) => Ok(Some(command).filter(|it| it.note.is_empty() || names(&it.note).contains_key("Events"))),
        Err(_) if names(bytes).len() == 1 && !names(bytes).contains_key(VARIANT) => Ok(None),
        Err(error) => Err(error_text(error)),
    }
}

fn open(directory: &Path) -> Result<History, String> {
    let disk = StdDisk::open_read_only(directory).map_err(|error| cannot("open", directory, error))?;
    History::open(Arc::new(disk)).map_err(|error| match error {
        WalError::InUse { directory } => {
            format!("{directory} is in use by a node: stop it, or run `slimcluster backup` and extract from that file")
        }
        WalError::Damaged(damage) => format!("the log is not usable, because {damage}. {OTHER_SOURCE_REMEDY}"),
        error => error_text(error),
    })
}

/// Returns the database files on which the replay begins, and whether they are ahead of the log, which ends at `end`.
/// Without files, the replay begins with an empty database, because the log has all its commands.
fn replay_base(mut state: StateOnDisk, end: Index, scratch: &Path) -> Result<(Option<StoppedStore>, bool), String> {
    let name = state.name.clone();
    let found = match StoppedStore::open(&state.files, scratch, progress("verified")) {
        Ok(Some(store)) => Ok(store),
        Err(DiskError::Damaged(reason)) => Err(reason),
        Err(error) => return Err(error_text(error)),
        Ok(None) => {
            return Err(format!(
                "{name:?} is no database of the current storage engine, or its files are lost: start the cluster, run \
                 `slimcluster backup`, and extract from that file"
            ));
        }
    };
    // Compare the last command in the files with the log. The result is `state.agreement`.
    state.judge_by_files(found.as_ref().map(|store| store.last).map_err(String::clone));
    match state.agreement {
        // `Unlabelled` files lack the metadata for that comparison, but show no flaw.
        Agreement::Agrees | Agreement::Unlabelled => Ok((Some(found?), false)),
        // These files were received from another node, so they contain only committed commands.
        Agreement::Flawed(Flaw::Ahead(_)) => Ok((Some(found?), true)),
        // The files are in doubt, but the log has all commands of this database.
        Agreement::Rebuildable => match found {
            Ok(store) if store.last.index > end => Ok((Some(store), true)),
            _ => Ok((None, false)),
        },
        Agreement::Flawed(flaw) => Err(format!("the state of {name:?} on disk {flaw}. {OTHER_SOURCE_REMEDY}")),
    }
}

fn position_of(machine: &str, names: &[&str], source: &Path) -> Result<usize, String> {
    names.iter().position(|name| *name == machine).ok_or_else(|| {
        let names = if names.is_empty() { "none".to_owned() } else { some_of(names) };
        format!("{} has no state machine on disk that is named {machine:?}; it has {names}", source.display())
    })
}
