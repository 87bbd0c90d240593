//! Import and export: copies an ordinary SQLite file into an empty replicated database, or the database into a file.
//!
//! An import checks the file, and copies it with SQLite's backup API in one transaction. All functions block.

use std::ffi::OsString;
use std::fmt::Display;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use libsqlite3_sys::{
    SQLITE_CANTOPEN, SQLITE_ERROR, SQLITE_OPEN_READONLY, SQLITE_OPEN_READWRITE, SQLITE_OPEN_URI, SQLITE_READONLY,
};
use slimcluster::disk::files::open_for_sync;
use slimcluster::disk::{sync_all, sync_data};
use slimcluster::{Cluster, Lock, log};
use slimcluster_pages::ScratchFolder;
use tempfile::NamedTempFile;

use super::source;
use crate::base::address::Reads;
use crate::ffi::{Handle, SqliteError};
use crate::replica::Replica;
use crate::{Error, Failure};

/// The `RUST_LOG` filters of users name this target, so it does not follow the path of the module.
const LOG_TARGET: &str = "slimcluster_vfs::transfer";
const MAGIC: &[u8] = b"SQLite format 3\0";
/// The files beside a database that belong to its content.
const COMPANIONS: [&str; 2] = ["-wal", "-journal"];
/// The name of a file's copy in a temporary folder.
const COPY: &str = "copy";
/// A node that lacks the file gives up once no other node has held the import lock for this time.
const OTHERS_BEGIN_WITHIN: Duration = Duration::from_secs(30);
const POLL_EVERY: Duration = Duration::from_millis(100);
/// An export syncs after each part, so that a sync of the log never waits behind much data.
const PART_BYTES: usize = 4 << 20;

/// Returns false if any node has already imported a file.
pub(crate) fn import(replica: &Replica, path: &Path) -> Result<bool, Error> {
    if !needs_import(replica)? {
        return Ok(false);
    }
    if !path.exists() && replica.cluster().members().len() > 1 && arrives_from_elsewhere(replica, path)? {
        return Ok(false);
    }
    if path.try_exists().is_ok_and(|exists| !exists) {
        let reason = "the file does not exist, and no node has imported it: start the program in the directory that has \
                      the file, or remove the import if the database is new";
        return Err(at(&std::path::absolute(path).map_err(at(path))?)(reason));
    }
    // The lock only saves work, and tells the others to wait. The transaction checks again that the database is empty.
    let _importing = replica.background.block_on(import_lock(replica).acquire());
    if !needs_import(replica)? {
        return Ok(false);
    }
    match copy_in(replica, path) {
        Ok(()) => {
            log!(
                target: LOG_TARGET,
                INFO,
                node = replica.cluster().node_name(),
                "{} is imported: you may move it away",
                path.display()
            );
            Ok(true)
        }
        // The copy also fails if another node's import came first. That is no error.
        Err(error) => match needs_import(replica) {
            Ok(true) | Err(Error::Failed(_)) => Err(error),
            other => other,
        },
    }
}

fn import_lock(replica: &Replica) -> Lock {
    replica.cluster().lock(format!("slimcluster/import/{}", replica.name()))
}

/// Waits for the import of another node, and returns whether it has happened. Often only one node has the file. It
/// needs the others for a majority, so they must not end with an error.
fn arrives_from_elsewhere(replica: &Replica, path: &Path) -> Result<bool, Error> {
    let node = replica.cluster().node_name();
    log!(
        target: LOG_TARGET,
        INFO,
        node,
        "{} does not exist here, so this node waits for the import of another one",
        path.display()
    );
    let lock = import_lock(replica);
    let mut seen = replica.now();
    while replica.now().since(seen) < OTHERS_BEGIN_WITHIN && !replica.pages.is_imported() {
        if replica.background.block_on(lock.holders()).is_ok_and(|holders| !holders.is_empty()) {
            seen = replica.now();
        }
        std::thread::sleep(POLL_EVERY);
    }
    Ok(!needs_import(replica)?)
}

/// Returns false after an import, and true for an empty database. Fails if the database has other data.
fn needs_import(replica: &Replica) -> Result<bool, Error> {
    // A restarted node that has data knows this without a majority.
    let local_database_bytes = replica.snapshot(Reads::Local)?.bytes();
    let reads = if local_database_bytes > 0 { Reads::Local } else { Reads::Linearizable };
    match replica.snapshot(reads)?.bytes() {
        _ if replica.pages.is_imported() => Ok(false),
        0 => Ok(true),
        _ => Err(Error::NotEmpty),
    }
}

/// Copies the file into the database, and stores its digest, by which `source.rs` notices later changes of the file.
fn copy_in(replica: &Replica, path: &Path) -> Result<(), Error> {
    let bytes = known_bytes(path);
    replica.check_import(bytes, false)?;
    let _shown = replica.begin_import(bytes);
    let file = open_source(replica.cluster(), path, open_checked)?;
    let source = &file.connection;
    let digest = source::digest(source);
    // This comes first, so that a crash after the commit leaves no import without its digest. With `false`, it replaces
    // no digest, because another node's import may still win.
    source::remember(replica, &digest, false);
    // With `import=1`, the VFS refuses the transaction unless the database is empty, and records it as an import.
    let uri = format!("file:{}&import=1", replica.address(Reads::Linearizable));
    let copied = Handle::open(uri.as_ref(), SQLITE_OPEN_READWRITE | SQLITE_OPEN_URI).and_then(|to| source.copy_to(&to));
    // A failure of the cluster has left its details on the thread. Any other error concerns the file.
    copied.map_err(|error| Failure::take_from_thread().map_or_else(|| at(path)(error), Error::Failed))?;
    // This import has won. Its digest replaces that of any earlier attempt with another file.
    source::remember(replica, &digest, true);
    Ok(())
}

/// The size of the database at `path`, by SQLite's count, because a WAL may grow or shrink it. If SQLite cannot tell
/// yet, this is 0, and only the transaction checks its size.
pub(crate) fn known_bytes(path: &Path) -> u64 {
    let query = c"SELECT page_count * page_size FROM pragma_page_count, pragma_page_size";
    let source = fs::canonicalize(path).ok().and_then(|real| open_version(&real, SQLITE_OPEN_READONLY).ok());
    source.and_then(|source| source.run(query).ok()?.parse().ok()).unwrap_or(0)
}

pub(crate) fn digest_of(cluster: &Cluster, path: &Path) -> Result<String, Error> {
    let file = open_source(cluster, path, open_version)?;
    source::digest(&file.connection).map_err(at(path))
}

/// Checks a file. Returns a path that SQLite can read, and the temporary folder in which that may lie.
pub fn checked_source(cluster: &Cluster, path: &Path) -> Result<(PathBuf, Option<ScratchFolder>), Error> {
    open_source(cluster, path, open_checked).map(|file| (file.path, file.folder))
}

/// A node without a data directory keeps its databases in the system's temporary folder.
pub(crate) fn scratch_folder(cluster: &Cluster) -> Result<ScratchFolder, Error> {
    let data = cluster.wal_directory().map_or_else(std::env::temp_dir, PathBuf::from);
    ScratchFolder::new(&data).map_err(at(&data))
}

/// An open file that is imported. The connection is closed before the folder is deleted.
pub(super) struct OpenSource {
    pub connection: Handle,
    /// The file that the connection reads.
    path: PathBuf,
    /// The temporary folder of that path, if the file had to be copied.
    folder: Option<ScratchFolder>,
}

/// Opens a file with `open`, or a copy of it if SQLite cannot read the file without writing.
pub(super) fn open_source(
    cluster: &Cluster,
    path: &Path,
    open: fn(&Path, i32) -> Result<Handle, SqliteError>,
) -> Result<OpenSource, Error> {
    let mut start = Vec::new();
    // SQLite looks for the `-wal` beside the target of a link.
    let mut real = fs::canonicalize(path).map_err(at(path))?;
    fs::File::open(&real).and_then(|file| file.take(MAGIC.len() as u64).read_to_end(&mut start)).map_err(at(path))?;
    if start != MAGIC {
        return Err(at(path)("this is no SQLite database: name the main file, not a `-wal` or an archive"));
    }
    let mut copy_folder = None;
    let source = match open(&real, SQLITE_OPEN_READONLY) {
        // SQLite must write to recover after a crash, and to read a WAL without its index.
        Err(SqliteError { code: SQLITE_CANTOPEN | SQLITE_READONLY, .. }) => {
            let folder = copy_folder.insert(scratch_folder(cluster)?);
            let copy = folder.path().join(COPY);
            copy_with_companions(&real, folder).map_err(at(&copy))?;
            real = copy;
            open(&real, SQLITE_OPEN_READWRITE)
        }
        opened => opened,
    };
    let source = source.map_err(at(path))?;
    Ok(OpenSource { connection: source, path: real, folder: copy_folder })
}

/// Opens a file within a transaction, so that the checked version is the one that gets copied.
fn open_version(path: &Path, flags: i32) -> Result<Handle, SqliteError> {
    let source = Handle::open(path, flags)?;
    // The old program may still write the file. The second pragma keeps `quick_check` from evaluating `CHECK`
    // constraints.
    source.run(c"PRAGMA busy_timeout = 30000; PRAGMA ignore_check_constraints = ON")?;
    // `BEGIN` alone takes no lock. The first read fixes the version.
    source.run(c"BEGIN; SELECT count(*) FROM sqlite_master")?;
    // The schema may name collations that only the program's own connections have.
    source.accept_any_collation();
    Ok(source)
}

/// Like `open_version`, and checks the structure of the file.
pub(super) fn open_checked(path: &Path, flags: i32) -> Result<Handle, SqliteError> {
    let source = open_version(path, flags)?;
    // SQLite reads the missing end of a page as zeros.
    let page_bytes = source.run(c"PRAGMA page_size")?.parse().unwrap_or(1);
    if path.metadata().is_ok_and(|file| !file.len().is_multiple_of(page_bytes)) {
        return Err(SqliteError::damage("it ends within a page"));
    }
    // The check stops at its first finding. Damage to the structure begins with `*** in database`.
    match source.run(c"PRAGMA quick_check(1)") {
        // Other findings concern rows, with which the program has lived so far.
        Ok(verdict) if verdict.starts_with("*** in database") => Err(SqliteError::damage(&verdict)),
        Ok(_) => Ok(source),
        // The schema needs a function or a module that only the program's own connections have.
        Err(error @ SqliteError { code: SQLITE_ERROR, .. }) => {
            log!(
                target: LOG_TARGET,
                WARN,
                "{} cannot be checked, so run `PRAGMA integrity_check` yourself: {error}",
                path.display()
            );
            Ok(source)
        }
        Err(error) => Err(error),
    }
}

fn copy_with_companions(from: &Path, to: &ScratchFolder) -> io::Result<()> {
    for suffix in [""].into_iter().chain(COMPANIONS) {
        // After an error, the file may exist. A copy without its WAL would lack the last commits.
        if !with_suffix(from, suffix).try_exists()? {
            continue;
        }
        // Unlike `fs::copy`, this does not pass on a write protection.
        io::copy(&mut fs::File::open(with_suffix(from, suffix))?, &mut to.create(format!("{COPY}{suffix}"))?)?;
    }
    Ok(())
}

pub(crate) fn export(replica: &Replica, reads: Reads, path: &Path) -> Result<(), Error> {
    // SQLite would apply an old companion to the new file.
    let mut taken = [""].into_iter().chain(COMPANIONS).map(|suffix| with_suffix(path, suffix));
    if let Some(taken) = taken.find(|path| path.exists()) {
        return Err(at(&taken)("the file exists, and may hold data: export under another name"));
    }
    let folder = path.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."));
    let mut new = NamedTempFile::new_in(folder).map_err(|error| at(folder)(error.kind()))?;
    let snapshot = replica.snapshot(reads)?;
    let mut part = vec![0; PART_BYTES];
    for offset in (0..snapshot.bytes()).step_by(PART_BYTES) {
        let length = snapshot.read(offset, &mut part).map_err(Failure::of)?;
        new.write_all(&part[..length]).and_then(|()| sync_data(new.as_file())).map_err(at(path))?;
    }
    new.persist_noclobber(path).map_err(at(path))?;
    open_for_sync(folder).and_then(|folder| sync_all(&folder)).map_err(at(folder))
}

pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    OsString::from_iter([path.as_os_str(), suffix.as_ref()]).into()
}

/// Turns a reason into an error that names the file.
pub(crate) fn at<E: Display>(path: &Path) -> impl Fn(E) -> Error {
    |reason| Error::File { path: path.to_owned(), reason: reason.to_string() }
}
