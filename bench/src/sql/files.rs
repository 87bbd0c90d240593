//! Figures from the data directory of a running node.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The bytes that the files take on the disk.
#[derive(Clone, Copy, Default)]
pub struct Usage {
    pub log_bytes: u64,
    /// The database, its journals and blocks, the snapshots, and everything else.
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

/// A database on pages has no such file.
pub fn has_sqlite_wal(folder: &Path) -> bool {
    all(folder).iter().any(|path| path.ends_with("database.sqlite-wal"))
}

fn is_log(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with("log-") || name.starts_with("spare-segment")
}

fn all(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { all(&path) } else { vec![path] }).collect()
}
