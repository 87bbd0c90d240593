//! The committed entries of the log, for an archive outside the cluster.

use std::io;
use std::time::Duration;

use slimcluster_core::coordination::{Command, Coordination};
use slimcluster_core::format::LogFormat;
use slimcluster_core::machine::BUILT_IN;
use slimcluster_core::{GroupId, Index, MachineId, Run, RunKind};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use crate::boxed::SyncBoxFuture;
use crate::driver::Request;
use crate::{Cluster, ReplicateError, Result, StateMachine as _};

const DISKS_FOLLOW_WITHIN: Duration = Duration::from_millis(500);

/// The answer of [`Cluster::committed_log`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CommittedLog {
    /// The entries, without a gap. They are equal on all nodes.
    pub runs: Vec<Run>,
    /// Further entries wait: they did not fit, or a machine on disk has not applied them yet.
    pub has_more: bool,
    /// The entries change no data. They only say that processes are alive.
    pub is_idle: bool,
}

impl Cluster {
    /// Reads the entries after `after` from this node's log: about `bytes_max` bytes, or a single larger entry.
    /// [`StagedRestore::with_log`](crate::storage::StagedRestore::with_log) takes them.
    ///
    /// The result has only entries that this node has applied, so it never includes a command that halts a machine.
    /// Returns `None` if the node has freed the next entry. The node never keeps its log for a caller.
    ///
    /// # Errors
    /// The node has no cluster, has stopped, or cannot read its log.
    pub async fn committed_log(&self, after: Index, bytes_max: usize) -> Result<Option<CommittedLog>> {
        self.committed_log_boxed(after, bytes_max).await
    }

    fn committed_log_boxed(&self, after: Index, bytes_max: usize) -> SyncBoxFuture<'_, Result<Option<CommittedLog>>> {
        Box::pin(async move {
            if !self.has_consensus() {
                return Err(ReplicateError::NoConsensus.into());
            }
            let (answer, opened) = oneshot::channel();
            // A refused request drops the sender.
            let _ = self.shared().inbox.push(Request::ReadLog { answer });
            let (reader, durable) =
                opened.await.map_err(|_| io::Error::other("this node has no cluster, or has stopped"))?;
            let end = durable.min(self.shared().applied.borrow().index);
            let last = self.applied_on_disks(end).await;
            let mut runs = Vec::new();
            if after < last {
                let fetched =
                    spawn_blocking(move || reader.fetch(GroupId::DEFAULT, after.next(), last, bytes_max)).await;
                runs = fetched.map_err(io::Error::other)?.map_err(io::Error::other)?.runs;
                if runs.is_empty() {
                    return Ok(None);
                }
            }
            let built_in = self.shared().machines.borrow().get(BUILT_IN).copied();
            let is_idle = runs.iter().all(|run| only_renews(run, built_in));
            Ok(Some(CommittedLog { has_more: runs.last().map_or(after, Run::last) < end, is_idle, runs }))
        })
    }

    /// The last entry up to `end` that all machines on disk have applied. They follow the others on their own threads.
    async fn applied_on_disks(&self, mut end: Index) -> Index {
        let deadline = Instant::now() + DISKS_FOLLOW_WITHIN;
        for disk in self.shared().disks.all().values() {
            let wanted = disk.backlog.last().index.min(end);
            let mut state = disk.availability.subscribe();
            let has_followed = state.wait_for(|state| state.readable.unwrap_or_default().index() >= wanted);
            if timeout_at(deadline, has_followed).await.is_err() {
                end = end.min(disk.availability.borrow().readable.unwrap_or_default().index());
            }
        }
        end
    }
}

fn only_renews(run: &Run, built_in: Option<MachineId>) -> bool {
    let decode = |bytes| (Coordination::ENCODING.decode_command)(LogFormat::default(), run.header().codec, bytes);
    run.kind() == RunKind::Command
        && Some(run.header().machine) == built_in
        && run.entries().all(|entry| matches!(decode(entry.payload), Ok(Command::Renew { .. })))
}
