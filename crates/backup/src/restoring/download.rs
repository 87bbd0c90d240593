//! Turns the chunks of a backup into a store while they arrive, so that the disk needs no room for a second copy.

use std::io::{self, Cursor, Read};
use std::path::Path;
use std::pin::pin;

use futures_util::TryStreamExt as _;
use slimcluster::storage::StagedRestore;
use tokio::sync::mpsc;

use crate::error::{BackupError, Result};
use crate::repository::{Manifest, Repository};
use crate::thread::blocking;

/// Builds the store of the only voter, named `node`. It counts after [`StagedRestore::commit`].
pub(crate) async fn stage(
    repository: &Repository,
    manifest: &Manifest,
    directory: &Path,
    node: &str,
) -> Result<StagedRestore> {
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
        let export = Chunks { chunks, current: Cursor::default() };
        StagedRestore::new(&directory, &node, export).map_err(|error| BackupError::Local(format!("{name}: {error}")))
    });
    // The writer sees a failed download only as a cut file.
    let (received, written) = tokio::join!(received, written);
    received.and(written)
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
