//! Reads the committed entries of the Raft log, so that a backup can archive them (log shipping).
//!
//! A *run* is a sequence of consecutive entries. During a graceful shutdown, `LastRead` keeps the log open for a
//! moment, so that the archive also gets the last acknowledged writes.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use slimcluster_core::coordination::{Command, Coordination};
use slimcluster_core::log::format::LogFormat;
use slimcluster_core::machine::BUILT_IN;
use slimcluster_core::{GroupId, Index, MachineId, Run, RunKind};
use tokio::sync::{oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::base::boxed::SyncBoxFuture;
use crate::driver::{FinalLog, Request};
use crate::storage::StorageReader;
use crate::{Cluster, ReplicateError, Result, StateMachine as _};

/// How long a read waits for the state machines to apply the committed entries.
const APPLY_WAIT_MAX: Duration = Duration::from_millis(500);
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The answer of [`committed_log`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CommittedLog {
    /// The entries, without a gap. They are equal on all nodes.
    pub runs: Vec<Run>,
    /// Further entries wait: they did not fit, or a machine on disk has not applied them yet.
    pub has_more: bool,
    /// The entries change no data. They only renew the leases with which processes keep their locks.
    pub is_idle: bool,
}

/// Holds up the end of an orderly stop until it is dropped. [`last_read`] makes one.
#[must_use]
#[non_exhaustive]
pub struct LastRead {
    cluster: Cluster,
    log: watch::Receiver<Option<FinalLog>>,
}

impl LastRead {
    /// Waits until the stopping node has answered its last command. Returns how long [`committed_log`] still
    /// works: until eight seconds after the stop began. Returns `None` if the node has ended without such a time.
    pub async fn begun(&self) -> Option<Duration> {
        let mut log = self.log.clone();
        // The event loop publishes the `FinalLog` at its end, with the time `until` which it stays readable.
        let offered = async { Some(log.wait_for(Option::is_some).await.ok()?.as_ref()?.until - Instant::now()) };
        tokio::select! {
            time = offered => time,
            () = self.cluster.stopped() => None,
        }
    }
}

impl fmt::Debug for LastRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LastRead").finish_non_exhaustive()
    }
}

/// Lets an archive read the end of the log when this node stops, so that it gets every acknowledged write.
pub fn last_read(cluster: &Cluster) -> LastRead {
    LastRead { cluster: cluster.unowned(), log: cluster.shared().stop().final_log.subscribe() }
}

/// Reads the entries after `after` from this node's log: about `bytes_max` bytes, or a single larger entry.
/// [`StagedRestore::with_log`](crate::internal::StagedRestore::with_log) takes them.
///
/// The result has only entries that this node has applied, so it never includes a command that halts a machine.
/// Returns `None` if the node has freed the next entry. The node never keeps its log for a caller.
///
/// # Errors
/// The node has no cluster, has stopped, or cannot read its log.
pub async fn committed_log(cluster: &Cluster, after: Index, bytes_max: usize) -> Result<Option<CommittedLog>> {
    cluster.committed_log_boxed(after, bytes_max).await
}

impl Cluster {
    /// The box keeps this body from being compiled again in each calling crate; see `boxed.rs`.
    fn committed_log_boxed(&self, after: Index, bytes_max: usize) -> SyncBoxFuture<'_, Result<Option<CommittedLog>>> {
        Box::pin(async move {
            if !self.has_consensus() {
                return Err(ReplicateError::NoConsensus.into());
            }
            let (reader, end) = self.open_log().await?;
            let applied = self.shared().applied().index;
            // Return only entries that all machines have applied, so that the archive gets no command that halts one.
            let last = self.applied_on_disks(end.min(applied)).await;
            let mut runs = Vec::new();
            if after < last {
                let fetched =
                    spawn_blocking(move || reader.fetch(GroupId::DEFAULT, after.next(), last, bytes_max)).await;
                runs = fetched.map_err(io::Error::other)?.map_err(io::Error::other)?.runs;
                // A snapshot has replaced the entry after `after`, so the log no longer has it.
                if runs.is_empty() {
                    return Ok(None);
                }
            }
            // The id of the built-in state machine, which has the locks and their leases.
            let built_in = self.shared().machines().get(BUILT_IN).copied();
            let is_idle = runs.iter().all(|run| has_only_lease_renewals(run, built_in));
            Ok(Some(CommittedLog { has_more: runs.last().map_or(after, Run::last) < end, is_idle, runs }))
        })
    }

    /// Returns the reader of the log, and the index of the last entry that a caller should get.
    async fn open_log(&self) -> io::Result<(Arc<dyn StorageReader>, Index)> {
        let shared = self.shared();
        let last = shared.stop().final_log.borrow().clone();
        if let Some(FinalLog { reader, committed, .. }) = last {
            // The node is stopping, so this is the last read. A write may be acknowledged before it is applied, so wait
            // for the apply thread, or the archive would miss that write.
            let mut applied = shared.watch_applied();
            let _ = timeout(APPLY_WAIT_MAX, applied.wait_for(|applied| applied.index >= committed)).await;
            return Ok((reader, committed));
        }
        let (answer, opened) = oneshot::channel();
        // A refused request drops the sender.
        let _ = shared.inbox().push(Request::ReadLog { answer });
        let (reader, durable) =
            opened.await.map_err(|_| io::Error::other("this node has no cluster, or has stopped"))?;
        Ok((reader, durable.min(shared.applied().index)))
    }

    /// The last entry up to `end` that all on-disk state machines have applied. They run on their own threads, and may
    /// lag behind the machines in memory.
    async fn applied_on_disks(&self, end: Index) -> Index {
        let deadline = Instant::now() + APPLY_WAIT_MAX;
        loop {
            match self.shared().disks().backlogs().first_unapplied() {
                // A machine is still behind, so the result ends before its next command.
                Some(first) if first <= end && Instant::now() >= deadline => return Index(first.0 - 1),
                Some(first) if first <= end => sleep(APPLY_POLL_INTERVAL).await,
                _ => return end,
            }
        }
    }
}

/// Whether all entries are `Renew` commands for `built_in`, the state machine of the locks.
fn has_only_lease_renewals(run: &Run, built_in: Option<MachineId>) -> bool {
    let decode = |bytes| (Coordination::ENCODING.decode_command)(LogFormat::default(), run.header().codec, bytes);
    run.kind() == RunKind::Command
        && Some(run.header().machine) == built_in
        && run.entries().all(|entry| matches!(decode(entry.payload), Ok(Command::Renew { .. })))
}
