//! Exports the whole state of a cluster at one log entry, as the bytes of a backup.
//!
//! The export has a snapshot of the state machines in memory, and an *image* (a copy of the whole state) of each
//! on-disk state machine. All must belong to the same entry. So the export asks each on-disk machine for an image at
//! the next snapshot, and then requests that snapshot. If a machine has missed that point, the export starts over.
//!
//! The *backlog* is the queue of commands of an on-disk machine. It also takes the requests to *cut* an image, which
//! means to make one that ends with a given command. A `Head` has everything of a backup but the state; its *baseline*
//! describes the last entry of the snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use slimcluster_core::log::snapshots::Snapshot;
use slimcluster_core::machine::disk::{Backlog, DiskError, Image};
use slimcluster_core::machine::last_commands_on_disk;
use slimcluster_core::{Index, LogId};
use slimcluster_wal::backup::{Head, Section, encode};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::base::boxed::SyncBoxFuture;
use crate::driver::{DiskRunner, Refusal, Request};
use crate::storage::SnapshotStore;
use crate::{Cluster, ProblemKind, ReplicateError, Result};

/// Enough for some gigabytes on a slow disk.
const SAVED_WITHIN: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// An export starts over for this long if its snapshot has a machine that the node lacks.
const RETRIES_FOR: Duration = Duration::from_secs(60);
/// The pause before another attempt. A machine makes its next image only after its unused one has expired.
const IMAGES_END_WITHIN: Duration = Duration::from_millis(4_500);
/// The export fails after this many unserved image requests of peers. A peer asks 40 times before it turns to the next
/// node, so by then it has found no other source.
const UNSERVED_MAX: u64 = 100;

/// The bytes of a file for `slimcluster restore`.
///
/// Until they are read or dropped, each database keeps the old content of the pages that change. Reading fails if
/// another node needs a newer state of a machine from this one.
#[non_exhaustive]
pub struct Export {
    /// The last entry of the log that the state includes.
    pub index: Index,
    /// The hash of the log up to that entry, as [`Run::chain_at`](crate::storage::Run::chain_at) gives it.
    pub chain: u64,
    /// The size of the file.
    pub bytes: u64,
    sections: Vec<Section>,
}

impl Export {
    /// The file in sections: the state in memory, and then each machine on disk. Each step of a section blocks, to read
    /// about 256 KiB. An unchanged part of a machine gives the same piece at the same place of its section.
    pub fn into_sections(self) -> Vec<impl Iterator<Item = io::Result<Bytes>> + Send> {
        self.sections.into_iter().map(|section| section.map(|piece| piece.map_err(io::Error::other))).collect()
    }
}

impl fmt::Debug for Export {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Export").field("index", &self.index).field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

/// The whole state at one entry of the log.
struct ConsistentState {
    head: Head,
    snapshot: Arc<dyn Snapshot>,
    images: Vec<(String, Arc<dyn Image>)>,
}

/// # For extensions: a copy of the state
impl Cluster {
    /// Saves the state of all machines at one entry of the log, with every write that was acknowledged before the call.
    /// `slimcluster-backup` and `GET /admin/backup` build on this. [`Export::into_sections`] gives the bytes.
    ///
    /// During a deployment, the old build may be unable to read a state that the new one has saved.
    ///
    /// # Errors
    /// The node has no consensus, cannot read, or cannot save its state now.
    pub async fn export(&self) -> Result<Export> {
        self.export_boxed().await
    }

    fn export_boxed(&self) -> SyncBoxFuture<'_, Result<Export>> {
        Box::pin(async move {
            if !self.has_consensus() {
                return Err(ReplicateError::NoConsensus.into());
            }
            // Wait until this node has applied every acknowledged command.
            self.catch_up().await?;
            let timed_out = |_| Err("this node cannot save its state now; its log says why".to_owned());
            let consistent_state = timeout(SAVED_WITHIN, self.consistent_state()).await.unwrap_or_else(timed_out);
            let ConsistentState { head, snapshot, images } = consistent_state.map_err(io::Error::other)?;
            let (index, chain) = (head.baseline.last.index, head.baseline.chain);
            let encoded = spawn_blocking(move || encode(&head, snapshot, images)).await.map_err(io::Error::other)?;
            let (bytes, sections) = encoded.map_err(io::Error::other)?;
            Ok(Export { index, chain, bytes, sections })
        })
    }

    /// Lets the node save its state, without waiting for the result.
    pub(crate) fn request_snapshot(&self) -> Result<(), Refusal> {
        self.shared().inbox().push(Request::TakeSnapshot)
    }

    /// Waits for a snapshot of the present state, and for images of the machines on disk at the same entry.
    async fn consistent_state(&self) -> Result<ConsistentState, String> {
        // Only one export runs at a time, because a machine has only one image at a time.
        let _exporting = self.shared().disks().exporting.lock().await;
        let began = std::time::Instant::now();
        loop {
            let disks = self.shared().disks();
            // A machine whose state is missing or damaged, or whose disk is full, is no source for a backup.
            let problems = self.status().problems;
            if let Some(problem) = problems.iter().find(|problem| problem.kind == ProblemKind::StateOnDisk) {
                return Err(format!("{}; ask another node", problem.text));
            }
            // The request for images lasts as long as this guard.
            let image_request = disks.backlogs().cut_at_next_snapshot();
            let (head, store) = self.snapshot_with(self.status().applied_index).await.ok_or("this node is stopping")?;
            let index = head.baseline.last.index;
            // The snapshot records the last command of each on-disk machine. These are the `needs`: each image must end
            // there.
            let open = move || {
                let snapshot = store.open(index).map_err(|error| error.to_string())?;
                let needs = last_commands_on_disk(Arc::clone(&snapshot)).map_err(|error| error.to_string())?;
                Ok::<_, String>((snapshot, needs))
            };
            let (snapshot, needs) = spawn_blocking(open).await.map_err(|error| error.to_string())??;
            let count = needs.len();
            let mut wanted = Vec::new();
            for (name, last) in needs {
                match disks.get(&name) {
                    // All machines make their images at the same time.
                    Some(disk) => wanted.push((disk.backlog.image_at(last), disk, last)),
                    // The machine was removed after the snapshot, or is just being attached.
                    None if disks.backlogs().is_catalog_in_force() && began.elapsed() < RETRIES_FOR => {}
                    None => {
                        return Err(format!(
                            "this node has not attached {name:?}, an on-disk state machine of the cluster; ask another node"
                        ));
                    }
                }
            }
            let mut images = Vec::new();
            for (_kept, disk, last) in wanted {
                images.extend(image_at(&disk, last).await.map(|image| (disk.name.to_string(), image)));
            }
            if images.len() == count {
                return Ok(ConsistentState { head, snapshot, images });
            }
            // A machine has missed the point. Release everything, and start over.
            drop((images, image_request));
            sleep(IMAGES_END_WITHIN).await;
        }
    }

    /// Waits for a snapshot that covers `wanted`. Returns `None` if the node stops.
    async fn snapshot_with(&self, wanted: Index) -> Option<(Head, Arc<dyn SnapshotStore>)> {
        loop {
            let (answer, newest) = oneshot::channel();
            self.shared().inbox().push(Request::Backup { answer }).ok()?;
            if let Some(newest) = newest.await.ok().filter(|(head, _)| head.baseline.last.index >= wanted) {
                return Some(newest);
            }
            // Ask again each time, because an older snapshot that is still being written fulfils the request.
            self.request_snapshot().ok()?;
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Waits for the image that ends with the command `last`. Returns `None` if the machine has no such image, and will
/// make none.
async fn image_at(disk: &DiskRunner, last: LogId) -> Option<Arc<dyn Image>> {
    loop {
        // Check this before looking for the image. In the other order, the machine could make the image and move on
        // between the two calls, and both would fail.
        let may_come = disk.backlog.can_cut_at(last);
        if let Some(image) = disk.backlog.image_at(last) {
            let unserved_requests = Arc::clone(&disk.unserved_requests);
            // The counter never goes back, so the limit counts from its present value.
            let unserved_max = unserved_requests.load(Ordering::Relaxed) + UNSERVED_MAX;
            return Some(Arc::new(ExportedImage {
                backlog: Arc::clone(&disk.backlog),
                image,
                unserved_requests,
                unserved_max,
            }));
        }
        if !may_come {
            return None;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// An image that an export reads. Damage that a read finds is reported to the replica.
///
/// A machine has only one image at a time. So reads fail once a peer has waited long for a newer one, because the
/// recovery of a node matters more than a backup.
struct ExportedImage {
    backlog: Arc<Backlog>,
    image: Arc<dyn Image>,
    unserved_requests: Arc<AtomicU64>,
    unserved_max: u64,
}

impl Image for ExportedImage {
    fn bytes(&self) -> u64 {
        self.image.bytes()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        if self.unserved_requests.load(Ordering::Relaxed) > self.unserved_max {
            return Err(DiskError::Failed("another node needs this state first, so try again later".to_owned()));
        }
        self.backlog.read(&self.image, offset, buffer)
    }
}
