//! Streams a backup and its log from the backup target into a data directory, so that the disk needs no room for a
//! second copy.
//!
//! An async task downloads, and a blocking thread writes. Two bounded channels connect them: first the chunks of the
//! backup, and then the log entries.

use std::io::{self, Cursor, Read};
use std::path::PathBuf;
use std::pin::pin;

use futures_util::TryStreamExt as _;
use slimcluster::internal::StagedRestore;
use tokio::sync::mpsc;

use crate::error::{BackupError, Result};
use crate::repository::{Contents, Repository, RestorePlan};
use crate::thread::blocking;

/// Log entries go to the writer in batches of this size, so that many small objects of the shipped log share one fsync.
const SYNCED_BYTES: u64 = 4 << 20;

/// The data directory to build.
pub(crate) struct RestoreDestination {
    pub directory: PathBuf,
    /// The name of the only voter.
    pub node: String,
    /// Another cluster id, to make a cloned cluster.
    pub cluster_id: Option<String>,
    /// The restored node skips its check, at the first start, that its seeds know no running original cluster.
    pub is_forced: bool,
}

/// Downloads everything in the plan, and also returns the state that was reached. The restored data takes effect only
/// after [`StagedRestore::commit`]. `progress` gets the downloaded and the total bytes.
pub(crate) async fn stage(
    repository: &Repository,
    plan: &RestorePlan,
    RestoreDestination { directory, node, cluster_id, is_forced }: RestoreDestination,
    progress: impl Fn(u64, u64),
) -> Result<(StagedRestore, Contents)> {
    let (chunk_sender, chunks) = mpsc::channel(1);
    // A *run* is a group of consecutive log entries.
    let (run_sender, mut runs) = mpsc::channel(1);
    let has_ended = || BackupError::local("writing to the data directory has stopped before the download was complete");
    let received = async move {
        let (mut done, total) = (0, plan.bytes());
        let mut chunks = pin!(repository.download(&plan.manifest));
        while let Some(chunk) = chunks.try_next().await? {
            done += chunk.len() as u64;
            chunk_sender.send(chunk).await.map_err(|_| has_ended())?;
            progress(done, total);
        }
        // Closing the channel tells the writer that the backup has ended, and the log follows.
        drop(chunk_sender);
        let (mut batch, mut synced) = (Vec::new(), done);
        let take = async |runs, bytes| {
            batch.extend(runs);
            done += bytes;
            if done - synced >= SYNCED_BYTES {
                synced = done;
                run_sender.send(std::mem::take(&mut batch)).await.map_err(|_| has_ended())?;
            }
            progress(done, total);
            Ok(())
        };
        let reached = repository.download_log(plan, take).await?;
        run_sender.send(batch).await.map(|()| reached).map_err(|_| has_ended())
    };
    let name = plan.manifest.name.clone();
    let written = blocking(move || {
        let export = ChunkReader { chunks, current: Cursor::default() };
        let log = std::iter::from_fn(|| runs.blocking_recv());
        // Without force, the restored node first asks its seeds for the original cluster.
        let stage = if is_forced { StagedRestore::with_log } else { StagedRestore::unforced };
        stage(&directory, &node, cluster_id.as_deref(), export, log).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => BackupError::Damaged(format!(
                "{error}. To restore the backup without the log after it, give --name {name}"
            )),
            _ => BackupError::Local(format!("{name}: {error}")),
        })
    });
    // If one side fails, the other only sees its channel close. Report the original error, not that consequence.
    match tokio::join!(received, written) {
        (Err(BackupError::Local(_)), Err(error)) | (Err(error), _) | (_, Err(error)) => Err(error),
        (Ok(reached), Ok(staged)) => Ok((staged, reached)),
    }
}

/// Presents the downloaded chunks as one blocking reader.
struct ChunkReader {
    chunks: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            // After the last chunk, the channel is closed. The empty cursor then reads as the end of the file.
            self.current = Cursor::new(self.chunks.blocking_recv().unwrap_or_default());
        }
        self.current.read(buffer)
    }
}
