//! `slimcluster extract`: one state on disk becomes an ordinary file.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use serde::de::IgnoredAny;
use slimcluster_backup::Restore;
use slimcluster_core::Index;
use slimcluster_core::machine::disk::DiskError;
use slimcluster_pages::{
    Command, Entry, MAIN_FILE, PlainCopy, StdFile, StdFolder, StoppedStore, VARIANT, bytes_in_image, old_bytes_in_image,
};
use slimcluster_wal::backup::Backup;
use slimcluster_wal::{Agreement, Flaw, History, StateOnDisk, StdDisk, WalError};
use tempfile::NamedTempFile;

use super::places::{self, Moment};
use super::replay::for_each_command;
use super::{cannot, folder_of, progress, said, scratch};
use crate::values;

const OTHER_SOURCE: &str = "Name the directory of another node, or a backup";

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
    moment: Moment,
}

pub fn extract(
    ExtractOptions { backup: ref source, ref machine, ref file, moment }: ExtractOptions,
) -> Result<String, String> {
    let unwritten = |error| cannot("write", file, error);
    if file.exists() {
        return Err(format!("cannot write {}: File exists; choose another name", file.display()));
    }
    // SQLite would apply these files of an earlier database to the new one.
    for suffix in ["-wal", "-journal"] {
        let other = PathBuf::from(OsString::from_iter([file.as_os_str(), suffix.as_ref()]));
        if other.metadata().is_ok_and(|other| other.len() > 0) {
            return Err(format!("{} exists, and would spoil the new file: choose another name", other.display()));
        }
    }
    let mut new = scratch::file_beside(file).map_err(unwritten)?;
    let (last, note) = if moment.is_given() || is_place(source) {
        let scratch = scratch::folder_beside(file).map_err(unwritten)?;
        let reached = places::restore(source, moment, Restore::to(scratch.path()).force())?;
        let note = format!("That entry has the date {}.\n", places::date(reached.time));
        from_directory(scratch.path(), source, machine, new.path())?;
        // The restore has added an entry of its own.
        (Index(reached.index), note)
    } else if source.is_dir() {
        let note = "Other nodes may have later entries, and the last ones here may not have been committed.\n";
        (from_directory(source, source, machine, new.path())?, note.to_owned())
    } else {
        (from_backup(source, machine, &mut new)?, String::new())
    };
    new.persist_noclobber(file).map_err(|error| unwritten(error.error))?;
    fs::File::open(folder_of(file)).and_then(|folder| folder.sync_all()).map_err(unwritten)?;
    Ok(format!("{} holds the state of {machine:?} after entry {last}\n{note}", file.display()))
}

/// A data directory may have a folder named `backups` too.
fn is_place(path: &Path) -> bool {
    let is_of_node = |entry: fs::DirEntry| entry.file_name().to_string_lossy().ends_with("identity");
    match path.read_dir() {
        Ok(entries) => path.join("backups").is_dir() && !entries.flatten().any(is_of_node),
        Err(_) => !path.exists() && places::is_place(path),
    }
}

fn from_backup(path: &Path, machine: &str, new: &mut NamedTempFile) -> Result<Index, String> {
    let backup = Backup::open_with(path, progress("read")).map_err(said)?;
    position_of(machine, &backup.machines_on_disk(), path)?;
    backup.extract(machine, &mut *new).map_err(said)?;
    let unwritten = |error| cannot("write", new.path(), error);
    if let Some(bytes) = StdFile::open(new.path()).and_then(|image| bytes_of_database(&image)).map_err(said)? {
        new.as_file().set_len(bytes).map_err(unwritten)?;
    }
    new.as_file().sync_all().map_err(unwritten)?;
    Ok(backup.head.baseline.last.index)
}

/// The image of a database begins with its ordinary file, also during a conversion.
fn bytes_of_database(image: &StdFile) -> Result<Option<u64>, DiskError> {
    Ok(bytes_in_image(image)?.or(old_bytes_in_image(image)?))
}

/// Replaces the file `new` by the database, with the commands that only the log has. Errors name `source`.
fn from_directory(directory: &Path, source: &Path, machine: &str, new: &Path) -> Result<Index, String> {
    let unwritten = |error| cannot("write", new, error);
    let history = open(directory)?;
    let states = history.states.as_ref()?;
    let names: Vec<&str> = states.iter().map(|state| state.name.as_str()).collect();
    let position = position_of(machine, &names, source);
    let scratch = scratch::folder_beside(new).map_err(unwritten)?;
    let (store, is_ahead) = match position {
        Ok(at) => beginning(states[at].clone(), history.last, scratch.path())?,
        // A database that is younger than the backup has no files.
        Err(_) => (None, false),
    };
    let mut copy = PlainCopy::new(StdFolder::open(scratch.path()).map_err(said)?, store.as_ref()).map_err(said)?;
    let stored = store.map_or(Index(0), |store| store.last.index);
    if !is_ahead {
        let mut has_pages = stored > Index(0);
        let apply = |bytes: &[u8]| match command_of_pages(bytes)? {
            Some(command) => {
                has_pages = true;
                copy.apply(command).map_err(said)
            }
            None if has_pages => Ok(()),
            None => Err(format!("it is from before the conversion of the database. {OTHER_SOURCE}")),
        };
        let replayed = for_each_command(&history, machine, stored, apply);
        if !has_pages {
            position?;
        }
        replayed?;
    }
    copy.finish().map_err(said)?;
    let finished = scratch.path().join(MAIN_FILE);
    fs::set_permissions(&finished, Permissions::from_mode(0o600)).map_err(unwritten)?;
    fs::rename(finished, new).map_err(unwritten)?;
    Ok(if is_ahead { stored } else { history.last })
}

/// Returns `None` for a statement or a step of a conversion. A database on pages ignores both.
fn command_of_pages(bytes: &[u8]) -> Result<Option<Command>, String> {
    let names = |bytes: &[u8]| rmp_serde::from_slice::<BTreeMap<String, IgnoredAny>>(bytes).unwrap_or_default();
    match rmp_serde::from_slice::<Entry>(bytes).map(Command::from) {
        Ok(command) => Ok(Some(command).filter(|it| it.note.is_empty() || names(&it.note).contains_key("Events"))),
        Err(_) if names(bytes).len() == 1 && !names(bytes).contains_key(VARIANT) => Ok(None),
        Err(error) => Err(said(error)),
    }
}

fn open(directory: &Path) -> Result<History, String> {
    let disk = StdDisk::open_read_only(directory).map_err(|error| cannot("open", directory, error))?;
    History::open(Arc::new(disk)).map_err(|error| match error {
        WalError::InUse { directory } => {
            format!("{directory} is in use by a node: stop it, or run `slimcluster backup` and extract from that file")
        }
        WalError::Damaged(damage) => format!("the log is not usable, because {damage}. {OTHER_SOURCE}"),
        error => said(error),
    })
}

/// The store to copy, and whether it is ahead of the log with this `end`. Without a store, the log has all commands.
fn beginning(mut state: StateOnDisk, end: Index, scratch: &Path) -> Result<(Option<StoppedStore>, bool), String> {
    let name = state.name.clone();
    let found = match StoppedStore::open(&state.files, scratch) {
        Ok(Some(store)) => Ok(store),
        Err(DiskError::Damaged(reason)) => Err(reason),
        Err(error) => return Err(said(error)),
        Ok(None) => {
            return Err(format!(
                "{name:?} is no database on pages, or its files are lost: start the cluster, run \
                 `slimcluster backup`, and extract from that file"
            ));
        }
    };
    state.judge_by_files(found.as_ref().map(|store| store.last).map_err(String::clone));
    match state.agreement {
        Agreement::Agrees | Agreement::Unlabelled => Ok((Some(found?), false)),
        // The image of another node has only committed commands.
        Agreement::Flawed(Flaw::Ahead(_)) => Ok((Some(found?), true)),
        Agreement::Rebuildable => match found {
            Ok(store) if store.last.index > end => Ok((Some(store), true)),
            _ => Ok((None, false)),
        },
        Agreement::Flawed(flaw) => Err(format!("the state of {name:?} on disk {flaw}. {OTHER_SOURCE}")),
    }
}

fn position_of(machine: &str, names: &[&str], source: &Path) -> Result<usize, String> {
    names.iter().position(|name| *name == machine).ok_or_else(|| {
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        format!("{} has no state machine on disk that is named {machine:?}; it has {names}", source.display())
    })
}
