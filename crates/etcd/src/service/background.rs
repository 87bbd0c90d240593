//! Attaches the store to a node, and runs the background work of a node that serves etcd:
//!
//! * It *opens* the store: it waits until the node is ready, and records the cluster id and the size limit in the
//!   store. Calls wait for that.
//! * It keeps the response header and `has_leader` up to date.
//! * It compacts the history while a node is near its memory limit.
//! * It raises a health warning before the store is full.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use slimcluster::internal::LimitWarning;
use slimcluster::{Cluster, MessagePack, ReplicateError, Status};
use tokio::time::{Instant, sleep, sleep_until};

use super::node::{Node, Result, submit_error};
use crate::boxed::SyncBoxFuture;
use crate::proto::{Header, Refusal};
use crate::store::{Command, HISTORY_MIN, Store};

/// Keeps the keys of etcd on a node that does not serve them. Every node of a cluster needs this or a server.
///
/// It waits until any node serves etcd, or until this node stops. Before that, the keys cost this node nothing.
///
/// # Errors
/// The application has a state machine with the name `slimcluster/etcd`.
pub async fn attach_when_used(cluster: &Cluster) -> slimcluster::Result<()> {
    // `status.machines` also lists the state machines that only other nodes have attached. `wait_for` returns `None` if
    // this node stops first.
    let is_used = |status: &Status| status.machines.iter().any(|machine| machine.name == Store::NAME);
    if cluster.watch_status().wait_for(is_used).await.is_some() {
        Node::attach(cluster).await?;
    }
    Ok(())
}

impl Node {
    /// Attaches the store to this node. Returns `None` if the node is stopping.
    pub fn attach(cluster: &Cluster) -> SyncBoxFuture<'_, slimcluster::Result<Option<Arc<Node>>>> {
        Box::pin(async move {
            match cluster.replicate_with(Store::NAME, MessagePack).await {
                Err(ReplicateError::ShuttingDown) => Ok(None),
                store => Ok(Some(Arc::new(Node::new(store?)))),
            }
        })
    }

    /// This must run as long as the node serves clients. `bytes_max` is the size limit of the store.
    pub async fn run_background_work(self: Arc<Self>, bytes_max: u64) {
        let serve = async {
            // Calls wait for `open_result`. Until it is `Ok`, they fail with the error of the last try.
            while let Err(status) = self.open(bytes_max).await {
                drop(self.open_result.send_replace(Err(status)));
                sleep(RETRY_PAUSE).await;
            }
            drop(self.open_result.send_replace(Ok(())));
            // This passes each change of the store to the watchers, and never returns.
            self.notify_watchers().await;
        };
        tokio::join!(self.follow_status(), self.compact_under_memory_pressure(), self.warn_before_alarm(), serve);
    }

    /// Shows in the node's health that the store is near its size limit.
    async fn warn_before_alarm(&self) {
        let mut warning = LimitWarning::default();
        loop {
            sleep(POLL_INTERVAL).await;
            if let Ok(store) = self.local_store() {
                warning.update(self.cluster(), "bytes of the etcd store", store.bytes(), store.space.bytes_max);
            }
        }
    }

    /// Compacts the history that is older than `HISTORY_MIN` (ten minutes) while a node is near its memory limit.
    ///
    /// The store's automatic compaction depends only on its own size limit, which may be above the memory limit.
    /// Kubernetes cannot compact then, because its compaction begins with a put, which is refused.
    async fn compact_under_memory_pressure(&self) {
        let mut seen = SeenRevisions::default();
        loop {
            sleep(POLL_INTERVAL).await;
            let Ok((revision, last_compaction)) = self.local_store().map(|it| (it.revision, it.space.compacted)) else {
                continue;
            };
            // This revision is from at least `HISTORY_MIN` ago.
            let old_revision = seen.note(Instant::now(), revision);
            let is_near_memory_limit = || self.check_memory().is_err();
            if let Some(old_revision) = old_revision.filter(|old| *old > last_compaction && is_near_memory_limit()) {
                // The error is harmless: another node has compacted first, or the next round tries again.
                let _ = self.submit(Command::Compact(old_revision)).await;
            }
        }
    }

    async fn open(&self, bytes_max: u64) -> Result<()> {
        self.cluster().watch_status().wait_for(|status| status.ready).await.ok_or(Refusal::Stopped)?;
        let stored = self.latest_store().await.map(|store| (store.cluster_id, store.space.bytes_max))?;
        // The cluster gets a random uuid when it forms. A recovery replaces it.
        let cluster_id = short_id(self.cluster().status().uuid.ok_or(Refusal::NoLeader)?.0);
        // The command is needed only at the first start, after a recovery, and for a new size limit.
        if stored != (Some(cluster_id), bytes_max) {
            // The first `?` is for an error of the cluster, and the second for a refusal by the store.
            self.store.submit(Command::Open { cluster_id, bytes_max }).await.map_err(submit_error)??;
        }
        // Calls need local reads, too, so the store counts as open only if such a read works.
        self.local_store().map(drop)
    }

    /// Updates the header, the count of leader changes and `has_leader` whenever the node's status changes.
    async fn follow_status(&self) {
        let mut statuses = self.cluster().watch_status();
        // While there is no working leader: the time at which `has_leader` turns false.
        let mut leaderless_at = None;
        // The last term in which this node has seen a leader.
        let mut led_term = None;
        loop {
            let status = statuses.current();
            self.header.send_replace(header_of(self.cluster()));
            if let Some(leader) = &status.leader
                && led_term != Some(leader.term)
            {
                led_term = Some(leader.term);
                self.leader_changes.fetch_add(1, Ordering::Relaxed);
            }
            // `waiting` gives a reason if this node waits or has stopped, which can also happen while it knows a
            // leader.
            let has_working_leader = status.leader.is_some() && status.waiting().is_none();
            leaderless_at =
                if has_working_leader { None } else { leaderless_at.or(Some(Instant::now() + ELECTION_MAX)) };
            let has_leader = leaderless_at.is_none_or(|at| Instant::now() < at);
            // Wake the waiting calls only if the value changes.
            self.has_leader.send_if_modified(|known| std::mem::replace(known, has_leader) != has_leader);
            // During the grace period without a leader, wake up at its end even if the status stays the same. `changed`
            // returns `None` once the node has stopped.
            tokio::select! {
                changed = statuses.changed() => if changed.is_none() { return },
                () = sleep_until(leaderless_at.unwrap_or_else(Instant::now)), if has_leader && !has_working_leader => {}
            }
        }
    }
}

/// Recent revisions, each with the time from which it is old enough for a compaction.
#[derive(Default)]
struct SeenRevisions(VecDeque<(Instant, i64)>);

impl SeenRevisions {
    /// Records the current revision. Returns the latest one that has become old enough since the last call.
    fn note(&mut self, now: Instant, revision: i64) -> Option<i64> {
        self.0.push_back((now + HISTORY_MIN, revision));
        let old = self.0.partition_point(|(old_at, _)| *old_at <= now);
        self.0.drain(..old).next_back().map(|(_, revision)| revision)
    }
}

/// The part of a response header that does not depend on the store.
pub(super) fn header_of(cluster: &Cluster) -> Header {
    let status = cluster.status();
    let member_id = short_id(cluster.node_id().0);
    let cluster_id = status.uuid.map_or(0, |uuid| short_id(uuid.0));
    Header { cluster_id, member_id, revision: 0, raft_term: status.term.0 }
}

/// Folds one of our 128-bit ids into the 64 bits that etcd's ids have.
pub(super) fn short_id(id: u128) -> u64 {
    (id >> 64) as u64 ^ id as u64
}

/// The pause after a failure of background work.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Calls that need a leader fail only after this time without one.
const ELECTION_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_memory_keeps_ten_minutes_of_history() {
        let (mut seen, start) = (SeenRevisions::default(), Instant::now());
        let polls = [(0, 1), (5, 2), (599, 3), (605, 4), (1_200, 4)];
        let old = polls.map(|(seconds, revision)| seen.note(start + Duration::from_secs(seconds), revision));
        assert_eq!(old, [None, None, None, Some(2), Some(3)]);
    }
}
