//! The requests of operators that only the HTTP routes offer: the status of a command, snapshots and backups.

use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::machine::CommandStatus;
use slimcluster_core::{CommandId, Index};
use slimcluster_wal::backup::Head;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::driver::{Refusal, Request};
use crate::storage::SnapshotStore;

const LOOK_EVERY: Duration = Duration::from_millis(250);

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

    /// Waits for a snapshot that covers `wanted`. Returns `None` if the node stops.
    pub(crate) async fn snapshot_with(&self, wanted: Index) -> Option<(Head, Arc<dyn SnapshotStore>)> {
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
