//! `slimcluster backup` and `restore`.

use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use slimcluster_wal::StdDisk;
use slimcluster_wal::backup::Backup;
use tempfile::NamedTempFile;

use super::{cannot, continue_alone, folder_of, fresh_ids, progress, said};
use crate::node::{Failure, Node};

/// A scheduled backup must not hang forever.
const BACKED_UP_WITHIN: Duration = Duration::from_secs(3_600);
const STEP_BYTES: u64 = 4 << 20;

pub fn backup(node: &Node, file: &Path) -> Result<String, Failure> {
    let unwritten = |error| cannot("write", file, error);
    let folder = folder_of(file);
    let mut new = NamedTempFile::new_in(folder).map_err(unwritten)?;
    let body = node.stream("/admin/backup", "application/octet-stream", Some(BACKED_UP_WITHIN))?;
    let (total, show) = (body.content_length().unwrap_or(0), progress("received"));
    let (mut body, mut bytes) = (body.into_reader(), 0);
    loop {
        let copied = std::io::copy(&mut body.by_ref().take(STEP_BYTES), &mut new);
        match copied.map_err(|error| cannot("complete", file, error))? {
            0 => break,
            more => bytes += more,
        }
        show(bytes, total);
    }
    new.as_file().sync_all().map_err(unwritten)?;
    let head = Backup::open_with(new.path(), progress("verified")).map_err(said)?.head;
    new.persist(file).map_err(|error| unwritten(error.error))?;
    std::fs::File::open(folder).and_then(|folder| folder.sync_all()).map_err(unwritten)?;
    let (file, index) = (file.display(), head.baseline.last.index);
    Ok(format!("{file} holds the state of {:?} after entry {index}, in {bytes} bytes\n", head.cluster_id))
}

pub fn restore(file: &Path, directory: &Path) -> Result<String, String> {
    let backup = Backup::open_with(file, progress("read")).map_err(said)?;
    let disk = StdDisk::open(directory).map_err(|error| cannot("open", directory, error))?;
    let wal = backup.restore(Arc::new(disk), fresh_ids()?).map_err(said)?;
    let (directory, index) = (directory.display().to_string(), backup.head.baseline.last.index);
    let next_steps = continue_alone(wal, &[], &backup.head.name, &directory)?;
    Ok(format!("{directory} holds the state of {:?} after entry {index}.\n{next_steps}", backup.head.cluster_id))
}
