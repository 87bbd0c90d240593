//! The requests of operators that only the HTTP routes offer: the status of a command, snapshots and backups.

use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::machine::disk::{Backlog, DiskError, Image};
use slimcluster_core::machine::{CommandStatus, last_commands_on_disk};
use slimcluster_core::snapshots::Snapshot;
use slimcluster_core::{CommandId, Index, LogId};
use slimcluster_wal::backup::Head;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::ProblemKind;
use crate::cluster::Cluster;
use crate::driver::{Refusal, Request};
use crate::storage::SnapshotStore;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A machine that has made no image after this many looks is busy, or past the command. The backup begins again.
const LOOKS_FOR_IMAGE: u32 = 8;
/// A machine makes its next image only after it has given up an unused one.
const IMAGES_END_WITHIN: Duration = Duration::from_millis(4_500);

/// The whole state at one entry of the log.
pub(crate) struct Saved {
    pub head: Head,
    pub snapshot: Arc<dyn Snapshot>,
    pub images: Vec<(String, Arc<dyn Image>)>,
}

impl Cluster {
    /// The status of a command of any node. Returns `None` if this node cannot answer now.
    pub(crate) async fn command_status(&self, id: CommandId) -> Option<CommandStatus> {
        let (answer, status) = oneshot::channel();
        self.shared().inbox.push(Request::CommandStatus { id, answer }).ok()?;
        status.await.ok()
    }

    /// Lets the node save its state, without waiting for the result.
    pub(crate) fn request_snapshot(&self) -> Result<(), Refusal> {
        self.shared().inbox.push(Request::TakeSnapshot)
    }

    /// Waits for a snapshot of the present state, and for images of the machines on disk at the same entry.
    pub(crate) async fn saved(&self) -> Result<Saved, String> {
        loop {
            let disks = self.shared().disks.all();
            let problems = self.status().problems;
            if let Some(problem) = problems.iter().find(|problem| problem.kind == ProblemKind::StateOnDisk) {
                return Err(format!("{}; ask another node", problem.text));
            }
            disks.values().for_each(|disk| disk.backlog.cut_at_next_snapshot());
            let (head, store) = self.snapshot_with(self.status().applied_index).await.ok_or("this node is stopping")?;
            let index = head.baseline.last.index;
            let open = move || {
                let snapshot = store.open(index).map_err(|error| error.to_string())?;
                let needs = last_commands_on_disk(Arc::clone(&snapshot)).map_err(|error| error.to_string())?;
                Ok::<_, String>((snapshot, needs))
            };
            let (snapshot, needs) = spawn_blocking(open).await.map_err(|error| error.to_string())??;
            let (mut images, count) = (Vec::new(), needs.len());
            for (name, last) in needs {
                let disk = disks.get(&name).ok_or_else(|| format!("this node has not attached {name:?}"))?;
                images.extend(image_at(&disk.backlog, last).await.map(|image| (name, image)));
            }
            if images.len() == count {
                return Ok(Saved { head, snapshot, images });
            }
            drop(images);
            sleep(IMAGES_END_WITHIN).await;
        }
    }

    /// Waits for a snapshot that covers `wanted`. Returns `None` if the node stops.
    async fn snapshot_with(&self, wanted: Index) -> Option<(Head, Arc<dyn SnapshotStore>)> {
        loop {
            let (answer, newest) = oneshot::channel();
            self.shared().inbox.push(Request::Backup { answer }).ok()?;
            if let Some(newest) = newest.await.ok().filter(|(head, _)| head.baseline.last.index >= wanted) {
                return Some(newest);
            }
            // Ask again each time, because an older snapshot that is still being written fulfils the request.
            self.request_snapshot().ok()?;
            sleep(LOOK_EVERY).await;
        }
    }
}

async fn image_at(backlog: &Arc<Backlog>, last: LogId) -> Option<Arc<dyn Image>> {
    for _ in 0..LOOKS_FOR_IMAGE {
        if let Some(image) = backlog.image_at(last) {
            return Some(Arc::new(Watched { backlog: Arc::clone(backlog), image }));
        }
        sleep(LOOK_EVERY).await;
    }
    None
}

/// An image whose damage the replica hears of.
struct Watched {
    backlog: Arc<Backlog>,
    image: Arc<dyn Image>,
}

impl Image for Watched {
    fn bytes(&self) -> u64 {
        self.image.bytes()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.backlog.read(&self.image, offset, buffer)
    }
}
