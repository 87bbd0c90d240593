//! The three background loops with which this process takes part in one set of shards.
//!
//! Each shard is a lock. Each process also holds a permit of a semaphore that marks it as a *candidate* for shards, or
//! as a *reserve* if its node is drained. So the log lists all participants, and each of them computes the same quotas,
//! without a coordinator.
//!
//! * [`Balancer::take_part`] holds that permit.
//! * [`Balancer::follow_owners`] copies the owners from the replicated state into the local table.
//! * [`Balancer::balance`] acquires and releases shards until this process has its quota.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::Index;
use slimcluster_core::coordination::{Coordination, Part};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::handle::ShardError;
use super::shard::Shard;
use super::table::Table;
use crate::base::spawn::boxed;
use crate::log;
use crate::services::locks::{Guard, LockError};
use crate::services::owner::presence_lasts;
use crate::services::tasks::{Runner, TaskStage};

/// Nodes that start together get this time to become candidates. Otherwise the first one would take all shards.
const STARTUP_WAIT: Duration = Duration::from_millis(200);
/// How long the work on a shard may take to end when the shard moves.
const HANDOVER_GRACE: Duration = Duration::from_secs(3);
/// The pause after a request that the cluster has refused.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Balancer {
    /// The entry of these loops in `slimcluster tasks`, and the handle of the cluster.
    pub runner: Runner,
    pub table: Arc<Table>,
}

impl Balancer {
    /// Keeps this process among the candidates, or among the reserves once its node is drained. It leaves when
    /// a stop begins, so that its shards move while its server still answers.
    pub async fn take_part(self) {
        tokio::select! {
            biased;
            () = self.runner.cluster.stopping() => {}
            () = self.hold_a_permit() => {}
        }
    }

    async fn hold_a_permit(&self) {
        let cluster = &self.runner.cluster;
        let mut drained = cluster.shared().watch_drained();
        // The others leave a quota of shards to each candidate. So a node must not become one before it is ready, or
        // those shards would be unusable.
        cluster.watch_status().wait_for(|status| status.ready).await;
        loop {
            // First apply all acknowledged commands. Without a leader, that fails, and is retried.
            if cluster.catch_up().await.is_err() {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            let part = if *drained.borrow_and_update() { Part::Reserves } else { Part::Candidates };
            // The semaphore only lists the participants, so it has `u32::MAX` permits. Start over if the request takes
            // longer than this process's lease in the log (its *presence*).
            let granted = timeout(presence_lasts(cluster.shared().settings()), self.acquire(part, u32::MAX)).await;
            let Ok(guard) = granted else { continue };
            tokio::select! {
                () = guard.lost() => {}
                _ = drained.changed() => {}
            }
        }
    }

    /// Reads the owners anew after each change. Changes that come meanwhile are read together.
    pub async fn follow_owners(self) {
        let cluster = &self.runner.cluster;
        let table = &self.table;
        let (Ok(coordination), shared) = (cluster.coordination(), cluster.shared()) else { return };
        let mut locks = cluster.services().locks.shard_changes();
        let mut status = shared.watch_changes();
        loop {
            // Skip a node that still replays its log, because it would show owners of the past. The copy of the state
            // is cheap, and releases its lock early.
            let is_current = shared.was_ready();
            if is_current && let Ok(state) = coordination.read_applied(Coordination::without_rates) {
                // The current owners may use another number of shards than this node.
                let previous_shard_count = table.known().owners.count();
                table.set_owners(table.set.owners(&state), &shared.view().configuration);
                self.report(previous_shard_count);
            }
            // The senders live as long as the cluster handle.
            tokio::select! {
                _ = locks.changed() => {}
                _ = status.changed() => {}
            }
        }
    }

    /// If other nodes use another shard count, shows that like the failure of a task, and logs it once.
    fn report(&self, count_before: u32) {
        let cluster = &self.runner.cluster;
        let known = self.table.known();
        let error = ShardError::of_count(&self.table, &known.owners).map(|error| error.to_string());
        let has_count_changed = known.owners.count() != count_before;
        let new_error = if has_count_changed { error.clone() } else { None };
        self.runner.update_progress(|progress| {
            progress.stage = if error.is_some() { TaskStage::Failed } else { TaskStage::Runs };
            progress.last_error = error;
            progress.failures += u64::from(new_error.is_some());
        });
        if let Some(text) = new_error {
            log!(ERROR, node = cluster.node_name(), "{text}");
            // Show it among the dashboard's events.
            cluster.shared().note(text, None);
        }
    }

    /// Starts a task for each shard that this process should have, and tells the others to end.
    pub async fn balance(self) {
        let table = &self.table;
        let process = &self.runner.cluster.services().owner;
        // Wait until this process is a candidate. It is the first if no shard has an owner yet.
        let is_first = table.wait_for(|owners| owners.is_candidate(process.current()).then(|| owners.is_empty())).await;
        if is_first {
            sleep(STARTUP_WAIT).await;
        }
        let mut changes = table.owner_changes.subscribe();
        let mut tasks = JoinSet::new();
        // The task of each shard. Dropping its sender tells it to release the shard. The entry stays until the task has
        // ended, so that the shard is not requested twice.
        let mut running: BTreeMap<u32, Option<oneshot::Sender<()>>> = BTreeMap::new();
        loop {
            let before: BTreeSet<u32> =
                running.iter().filter(|(_, end)| end.is_some()).map(|(shard, _)| *shard).collect();
            // The core fills this process's quota: first with the shards that it holds, then with those that it has
            // asked for (both are in `before`), and then with free ones.
            let wanted = table.set.wanted(&table.known().owners, process.current(), &before);
            running.iter_mut().filter(|(shard, _)| !wanted.contains(shard)).for_each(|(_, end)| *end = None);
            for shard in wanted {
                running.entry(shard).or_insert_with(|| {
                    let (end, unwanted) = oneshot::channel();
                    tasks.spawn(boxed(self.clone().own_shard(shard, unwanted)));
                    Some(end)
                });
            }
            tokio::select! {
                _ = changes.changed() => {}
                Some(Ok(shard)) = tasks.join_next() => drop(running.remove(&shard)),
            }
            while let Some(Ok(shard)) = tasks.try_join_next() {
                running.remove(&shard);
            }
        }
    }

    /// Takes one shard, and keeps it until it is lost or unwanted. Returns its number.
    async fn own_shard(self, number: u32, mut unwanted: oneshot::Receiver<()>) -> u32 {
        let table = &self.table;
        let usable = async {
            // A semaphore with one permit is a plain lock.
            let guard = self.acquire(Part::Shard(number), 1).await;
            let token = Index(guard.fencing_token());
            // The lock alone is not enough: nodes with another shard count may still own the same keys (rule 52 in
            // `RULES.md`).
            // `may_use` holds once the table shows this fencing token as the owner, under this node's shard count.
            let becomes_owner = table.wait_for(|owners| table.set.may_use(owners, number, token).then_some(()));
            guard.run(becomes_owner).await.ok().map(|()| guard)
        };
        let usable = tokio::select! {
            usable = usable => usable,
            _ = &mut unwanted => None,
        };
        let Some(guard) = usable else { return number };
        let shard = Shard::new(guard.clone(), number, table.set.count());
        table.set_own(number, Some(shard.clone()));
        tokio::select! {
            () = guard.lost() => {}
            // This process exceeds its quota. Tell the work on the shard that its hold is lost; the lease stays valid
            // for now.
            _ = unwanted => guard.grant().ask_to_finish(),
        }
        // Keep the lock while the work on the shard finishes, so that the next owner does not start too early.
        let _ = timeout(HANDOVER_GRACE, guard.run_to_the_end(shard.all_work_ended())).await;
        table.set_own(number, None);
        number
    }

    /// Acquires one of the locks of this set of shards, and retries until it succeeds.
    async fn acquire(&self, part: Part, permits: u32) -> Guard {
        let cluster = &self.runner.cluster;
        loop {
            match cluster.semaphore(self.table.set.lock(part), permits).acquire().await {
                Ok(guard) => return guard,
                // The cluster's lock queues are full. An operator must see that, so show it as a failure of the task.
                Err(error @ LockError::TooMany) => self.runner.update_progress(|progress| {
                    progress.stage = TaskStage::Failed;
                    progress.last_error = Some(error.to_string());
                }),
                Err(error) => log!(
                    DEBUG,
                    node = cluster.node_name(),
                    "a lock for the {} was refused, and is retried: {error}",
                    self.runner.name
                ),
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
