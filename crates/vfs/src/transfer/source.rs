//! Warns if the source file of an import has changed since it was imported (the health problem `import_differs`).
//!
//! A database is imported only once. If that was a test run and the old service has kept writing to the file, the real
//! move to the cluster would silently ignore the newer rows. So the import stores a digest of the contents in the
//! key-value store, and each node compares its file with that. Imports of earlier releases have no digest, and get no
//! warning.

use std::ffi::CString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use slimcluster::{Problem, WriteError, log};
use tokio::time::sleep;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::copy;
use crate::base::lock;
use crate::ffi::{Handle, SqliteError};
use crate::replica::Replica;

/// The `RUST_LOG` filters of users name this target, so it does not follow the path of the module.
const LOG_TARGET: &str = "slimcluster_vfs::source";
const POLL_EVERY: Duration = Duration::from_secs(1);
/// Lists the schema without the tables of statistics. `ANALYZE` writes those, also when a program only opens and closes
/// its file.
const SCHEMA: &str = "SELECT type, name, sql FROM sqlite_master WHERE name NOT LIKE 'sqlite\\_stat%' ESCAPE '\\'";
/// Narrows `SCHEMA` to ordinary tables. Virtual tables keep their rows in those.
const TABLES: &str = "AND type = 'table' AND rootpage > 0";
const REMEDY: &str = "Do not delete the file before you have checked its rows. To import it, attach the database under \
                      a new name, or empty the data directories of all nodes. To keep the cluster's rows, move the \
                      file away";

/// The sizes and modification times of a file and its `-wal`. The digest is computed again only when these change.
#[derive(PartialEq)]
pub(crate) struct FileStamp([Option<(u64, SystemTime)>; 2]);

impl FileStamp {
    /// `None` if the file does not exist.
    pub fn of(file: &Path) -> Option<FileStamp> {
        let real = file.canonicalize().ok()?;
        // A reader may leave an empty `-wal` behind.
        let facts = |suffix| copy::with_suffix(&real, suffix).metadata().ok().filter(|facts| facts.len() > 0);
        Some(FileStamp(["", "-wal"].map(|suffix| facts(suffix).and_then(|it| Some((it.len(), it.modified().ok()?))))))
    }
}

/// A digest of the schema and the rows. A checkpoint, a `VACUUM` or another page size leaves it as it is.
pub(crate) fn digest(file: &Handle) -> Result<String, SqliteError> {
    let mut all = Xxh3::new();
    // Some libraries record their migrations in `user_version`, so it belongs to the contents.
    for query in ["PRAGMA user_version", SCHEMA] {
        all.update(&sum_of_rows(file, query)?);
    }
    for table in second_column(file, &format!("{SCHEMA} {TABLES} ORDER BY name"))? {
        // The pragma leaves out generated columns, which may need a function of the program.
        let columns = second_column(file, &format!("PRAGMA table_info({table})"))?.join(", ");
        all.update(&sum_of_rows(file, &format!("SELECT {columns} FROM {table} NOT INDEXED"))?);
    }
    Ok(format!("{:032x}", all.digest128()))
}

/// Adds up the hashes of a query's rows, so that their order does not count.
fn sum_of_rows(file: &Handle, query: &str) -> Result<[u8; 16], SqliteError> {
    let mut sum = 0_u128;
    let mut row = Xxh3::new();
    file.for_each_row(&CString::new(query).unwrap_or_default(), |values| {
        row.reset();
        for (kind, bytes) in values {
            row.update(&[*kind]);
            row.update(&xxh3_128(bytes).to_le_bytes());
        }
        sum = sum.wrapping_add(row.digest128());
    })?;
    Ok(sum.to_le_bytes())
}

/// The second column of a query's rows, as quoted SQL names.
fn second_column(file: &Handle, query: &str) -> Result<Vec<String>, SqliteError> {
    let mut names = Vec::new();
    file.for_each_row(&CString::new(query).unwrap_or_default(), |values| {
        let quoted = |(_, name): &(u8, &[u8])| format!("\"{}\"", String::from_utf8_lossy(name).replace('"', "\"\""));
        names.extend(values.get(1).map(quoted));
    })?;
    Ok(names)
}

/// Stores the digest of the file that this node imports. This blocks. A failure costs only the later comparison.
/// Several nodes may try to import. Until its own import has committed (`has_won`), a node replaces no digest, because
/// that may be the winner's.
pub(crate) fn remember(replica: &Replica, digest: &Result<String, SqliteError>, has_won: bool) {
    let stored = match digest {
        Ok(digest) => {
            let write = replica.cluster().kv().put(&key(replica), digest.clone());
            let write = if has_won { write } else { write.if_absent() };
            match replica.background.block_on(async { write.await }) {
                Ok(_) | Err(WriteError::Conflict { .. }) => Ok(()),
                Err(error) => Err(error.to_string()),
            }
        }
        Err(error) => Err(error.to_string()),
    };
    if let Err(reason) = stored {
        let node = replica.cluster().node_name();
        log!(
            target: LOG_TARGET,
            WARN,
            node,
            "no digest of the file for {:?} was stored, so a change after its import may go unreported: {reason}",
            replica.name()
        );
    }
}

/// Starts a task that compares the file with the imported one until the file is gone. While the file has the stamp
/// `checked`, it needs no comparison.
pub(crate) fn watch(replica: &Arc<Replica>, file: PathBuf, checked: Option<FileStamp>) {
    let own = Arc::clone(replica);
    let task = replica.background.runtime.spawn(async move {
        tokio::select! {
            () = own.cluster().stopping() => {}
            () = compare(&own, &file, checked) => {}
        }
    });
    // A repeated import replaces the task of the earlier call.
    lock(&replica.source_watch).replace(task.abort_handle()).inspect(|earlier| earlier.abort());
}

async fn compare(replica: &Arc<Replica>, file: &Path, mut checked: Option<FileStamp>) {
    let cluster = replica.cluster();
    let node = cluster.node_name();
    // This holds the health problem. A file that differs once is not read again, because the old service may change it
    // all the time.
    let mut shown = None;
    while let Some(stamp) = stamp_of(replica, file).await {
        if shown.is_none()
            && checked.as_ref() != Some(&stamp)
            && let Ok(entry) = cluster.kv().get(&key(replica)).await
        {
            // Without a stored digest, there is nothing to compare with.
            let Some(imported) = entry else { return };
            let (own, path) = (Arc::clone(replica), file.to_owned());
            match replica.background.run_blocking(move || copy::digest_of(own.cluster(), &path)).await.flatten() {
                Ok(digest) if digest.as_bytes() == &imported.value[..] => {}
                Ok(_) => {
                    let (file, name) = (file.display(), replica.name());
                    let text =
                        format!("{file} is ignored, although it differs from the file that {name:?} has imported");
                    log!(target: LOG_TARGET, WARN, node, "{text}. {REMEDY}");
                    shown = Some(cluster.show_problem(Problem::custom("import_differs", text, REMEDY)));
                }
                // The file was moved away while it was being read.
                Err(_) if stamp_of(replica, file).await.is_none() => return,
                Err(error) => log!(
                    target: LOG_TARGET,
                    WARN,
                    node,
                    "the import file is ignored, and cannot be compared with the imported data: {error}"
                ),
            }
            checked = Some(stamp);
        }
        sleep(POLL_EVERY).await;
    }
}

/// Reads the stamp on another thread. The file may lie on a mount that hangs, and the thread of this task also sends
/// the commits of the database.
async fn stamp_of(replica: &Replica, file: &Path) -> Option<FileStamp> {
    let file = file.to_owned();
    replica.background.run_blocking(move || FileStamp::of(&file)).await.ok().flatten()
}

fn key(replica: &Replica) -> String {
    format!("slimcluster/imported/{}", replica.name())
}
