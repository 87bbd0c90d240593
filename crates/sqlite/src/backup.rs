//! [`Database::backup`]: copies one database into an ordinary SQLite file, with SQLite's online backup API.
//!
//! The copy goes to a temporary file, which is synced and then renamed. So a crash never leaves half a backup.

use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};

use rusqlite::Connection;
use rusqlite::backup::{Backup, StepResult};
use slimcluster::disk::files::{open_for_sync, rename};
use slimcluster::disk::sync_all;

use crate::readers::View;
use crate::sql::{Fault, limits};
use crate::{Database, Error, Result};

/// The backup reports its progress, and notices a stop of the node, after this many pages: 4 MiB.
const PAGES_PER_STEP: i32 = 1_024;

/// How far a backup or an import has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The bytes that a backup has copied, or the rows that an import has stored.
    pub done: u64,
    /// The same number at the end.
    pub total: u64,
}

impl Database {
    /// Writes the latest state into an ordinary SQLite file, and syncs it. Writes go on meanwhile. An existing file is
    /// replaced only once the copy is complete.
    ///
    /// The file has this database alone. `slimcluster backup` saves it together with all other state of the cluster.
    ///
    /// # Errors
    /// The file cannot be written, a `-wal` or `-journal` file of that name exists, or this node cannot read now.
    pub async fn backup(&self, path: impl AsRef<Path>, progress: impl FnMut(Progress) + Send + 'static) -> Result<()> {
        let path = path.as_ref().to_owned();
        let run = move |view: &View<'_>| {
            // Another backup may write the same path, also on another node. So each has its own temporary file.
            let unfinished = with_suffix(&path, &format!(".{:016x}.unfinished", RandomState::new().hash_one(())));
            let result = check_no_journal(&path)
                .and_then(|()| copy(view.connection, &unfinished, progress))
                .and_then(|()| finish(&unfinished, &path));
            // After a success, the file is gone already.
            let _ = fs::remove_file(&unfinished);
            match result {
                Ok(()) => Ok(Ok(())),
                Err(CopyError::Source(fault)) => Err(fault),
                Err(CopyError::Target(reason)) => Ok(Err(Error::File { path, reason })),
            }
        };
        // Wait until this node has every write that a query must see.
        self.catch_up().await?;
        // The first `await` waits until a query thread has begun the copy, and the second one for its end.
        let copied = self.engine.begin_long_read(self.query_time_max(), run).await?.await;
        copied.map_err(|fault| self.engine.error_of(fault))?
    }
}

/// Why a copy has failed: because of the replicated database, or because of the output file.
enum CopyError {
    Source(Fault),
    Target(String),
}

impl From<rusqlite::Error> for CopyError {
    fn from(error: rusqlite::Error) -> Self {
        // SQLite's error does not say which file has failed. A failure of the replicated file is noted on this thread,
        // so any other error belongs to the output file.
        Fault::take_file_failure().map_or_else(|| CopyError::Target(error.to_string()), CopyError::Source)
    }
}

impl From<std::io::Error> for CopyError {
    fn from(error: std::io::Error) -> Self {
        CopyError::Target(error.to_string())
    }
}

/// Copies database pages, because `VACUUM INTO` may give rows other rowids.
fn copy(source: &Connection, path: &Path, mut progress: impl FnMut(Progress)) -> Result<(), CopyError> {
    File::create_new(path)?;
    let mut target = Connection::open(path)?;
    // The temporary file needs neither, because a failed copy is deleted, and `finish` syncs a complete one.
    target.execute_batch("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")?;
    // The first read of a connection finds the page size.
    source.prepare("SELECT 1 FROM sqlite_schema")?.exists([])?;
    let page_bytes: u32 = source.query_row("PRAGMA page_size", [], |row| row.get(0))?;
    let backup = Backup::new(source, &mut target)?;
    loop {
        let step = backup.step(PAGES_PER_STEP)?;
        let pages = backup.progress();
        let bytes = |pages: i32| u64::try_from(pages).unwrap_or(0) * u64::from(page_bytes);
        progress(Progress { done: bytes(pages.pagecount - pages.remaining), total: bytes(pages.pagecount) });
        match step {
            StepResult::Done => break,
            // The time limit of a query applies to each step, and not to the whole copy.
            StepResult::More => limits::restart().map_err(CopyError::Source)?,
            // The step has returned `Busy` or `Locked`.
            _ => return Err(CopyError::Target("another program has locked the temporary file".to_owned())),
        }
    }
    drop(backup);
    drop(target);
    // A database of release 0.1.2 is in WAL mode. Switch that off in the copy, so that it is a single file.
    Ok(Connection::open(path)?.execute_batch("PRAGMA journal_mode = DELETE")?)
}

fn finish(unfinished: &Path, path: &Path) -> Result<(), CopyError> {
    sync_all(&open_for_sync(unfinished)?)?;
    // A program may have opened the old file during the copy.
    check_no_journal(path)?;
    rename(unfinished, path)?;
    let folder = path.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."));
    Ok(sync_all(&open_for_sync(folder)?)?)
}

/// SQLite would apply the WAL or the journal of an earlier database to the new file. They are not deleted, because a
/// program may still use them. That program could also fill an empty one.
fn check_no_journal(path: &Path) -> Result<(), CopyError> {
    for suffix in ["-wal", "-journal"] {
        let journal = with_suffix(path, suffix);
        if journal.try_exists()? {
            return Err(CopyError::Target(format!(
                "{} exists, and SQLite would corrupt the new file with it: choose another name, or stop the program \
                 that uses the old database and delete both files",
                journal.display()
            )));
        }
    }
    Ok(())
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
