//! Turns the chunks of a backup into a store while they arrive, so that the disk needs no room for a second copy.

use std::io::{self, Cursor, Read};
use std::path::Path;
use std::pin::pin;
use std::time::UNIX_EPOCH;

use futures_util::TryStreamExt as _;
use slimcluster::{BoxError, NodeId, WallTime};
use slimcluster_core::types::StoreId;
use slimcluster_wal::backup::Backup;
use slimcluster_wal::staging::Staging;
use slimcluster_wal::{FreshIds, make_only_voter};
use tokio::sync::mpsc;

use crate::error::{BackupError, Result};
use crate::repository::{Manifest, Repository, random};
use crate::thread::blocking;

/// Builds the store of the only voter, named `node`. It counts after [`Staging::commit`].
pub(crate) async fn stage(
    repository: &Repository,
    manifest: &Manifest,
    directory: &Path,
    node: &str,
) -> Result<Staging> {
    let (sender, chunks) = mpsc::channel(1);
    let received = async move {
        let mut chunks = pin!(repository.download(manifest));
        while let Some(chunk) = chunks.try_next().await?
            && sender.send(chunk).await.is_ok()
        {}
        Ok(())
    };
    let name = manifest.name.clone();
    let directory = directory.to_owned();
    let node = node.to_owned();
    let written = blocking(move || {
        let backup = Backup::stream(Chunks { chunks, current: Cursor::default() }, name).map_err(BackupError::local)?;
        write(&backup, &directory, &node).map_err(BackupError::local)
    });
    // The writer sees a failed download only as a cut file.
    let (received, written) = tokio::join!(received, written);
    received.and(written)
}

fn write(backup: &Backup, directory: &Path, node: &str) -> Result<Staging, BoxError> {
    let id = || random().map(u128::from_le_bytes);
    let staging = Staging::begin(directory)?;
    let mut wal = backup.restore(staging.disk()?, FreshIds { node: NodeId(id()?), store: StoreId(id()?) })?;
    make_only_voter(&mut wal, NodeId(id()?), node, WallTime(0) + UNIX_EPOCH.elapsed().unwrap_or_default())?;
    Ok(staging)
}

struct Chunks {
    chunks: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            self.current = Cursor::new(self.chunks.blocking_recv().unwrap_or_default());
        }
        self.current.read(buffer)
    }
}
