//! Figures from the data directory of a running node.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use crate::cluster::Result;

/// The offset of the field `iChange` in the header of SQLite's WAL index, the file that ends with `-shm`.
const CHANGE_COUNTER_AT: u64 = 8;

/// The bytes that the files take on the disk.
#[derive(Clone, Copy, Default)]
pub struct Usage {
    pub log_bytes: u64,
    /// The database, SQLite's own WAL, the snapshots, and everything else.
    pub other_bytes: u64,
}

/// Files may vanish while this function looks at them.
pub fn usage(folder: &Path) -> Usage {
    let mut usage = Usage::default();
    for path in all(folder) {
        let bytes = path.metadata().map_or(0, |file| file.blocks() * 512);
        *if is_log(&path) { &mut usage.log_bytes } else { &mut usage.other_bytes } += bytes;
    }
    usage
}

/// SQLite raises this counter with each transaction that writes.
pub fn transactions(folder: &Path) -> Result<u32> {
    let index = all(folder).into_iter().find(|path| path.to_string_lossy().ends_with("-shm"));
    let mut counter = [0; 4];
    File::open(index.ok_or("the node has no WAL index")?)?.read_exact_at(&mut counter, CHANGE_COUNTER_AT)?;
    Ok(u32::from_ne_bytes(counter))
}

fn is_log(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with("log-") || name == "spare-segment"
}

fn all(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { all(&path) } else { vec![path] }).collect()
}
