//! `TestCluster::advance`, which fast-forwards the time of a test cluster.
//!
//! The log time and the wall clock jump. The timeouts between the nodes stay in real time, so the jump causes no
//! election.
//!
//! A lock belongs to its process through a lease in the log, the *presence*. `cut` are the nodes that the test has cut
//! off from the network.

use std::time::{Duration, Instant};

use super::cluster::{TEST_TIMEOUT, TestCluster, check_clock, ready, wait_for};
use super::error::TestError;
use crate::Cluster;
use crate::base::boxed::SyncBoxFuture;
use crate::error::BoxError;
use crate::services::tasks::TaskStage;

/// The limit for the sum of all jumps. It is far below the point at which dates or the log time would overflow.
const SKIPPED_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);
/// How long a jump waits for all tasks to begin. It needs a limit, because a task that no connected node may run never
/// begins.
const TASKS_BEGIN_WITHIN: Duration = Duration::from_secs(10);

impl<T> TestCluster<T> {
    /// Lets `time` pass in one jump. The jump has these effects:
    ///
    /// * State machine deadlines, key TTLs and the TTLs of locks held by HTTP clients have expired on all connected
    ///   nodes when the call returns, if they fall within the jump. The clocks that a state machine reads,
    ///   `ApplyContext::log_time` and `ApplyContext::wall_time`, have advanced.
    /// * Timers fire for cron jobs, [`Hold::sleep`](crate::Hold::sleep) in tasks, rate limits, the backoff of failed
    ///   tasks, and the delays, retries and timeouts of queue jobs. The resulting work runs in the background, so the
    ///   test must wait for its effect.
    /// * A cron job that was due several times during the jump runs only for the last due time. To run a nightly job
    ///   for every night, advance one day at a time.
    /// * Connected nodes keep their locks, tasks and shards, and the leader does not change.
    /// * Nodes that are down or cut off lose their locks and shards in a jump of 6 s or more. A node that is cut off
    ///   gives its locks up in a shorter jump too.
    /// * `tokio::time::sleep`, `SystemTime::now()` and the network timeouts between nodes still follow real time.
    ///
    /// # Errors
    /// The cluster has no leader, or the steps add up to more than 100 years.
    pub async fn advance(&mut self, time: Duration) -> Result<(), TestError> {
        // Fail if tokio's clock is paused.
        check_clock()?;
        if self.time().skipped().saturating_add(time) > SKIPPED_MAX {
            return Err(TestError::TooFar { time, time_max: SKIPPED_MAX });
        }
        let nodes = self.connected();
        // Wait until these nodes have one leader, and get its number.
        let leader = ready(nodes.clone()).await?;
        let leader = self.node(leader).clone();
        let cut = self.cut_off();
        let nodes: Vec<Cluster> = nodes.into_iter().map(|(_, cluster)| cluster).collect();
        // A task that began after the jump would not notice it.
        let _ =
            wait_for(Instant::now() + TASKS_BEGIN_WITHIN, || have_tasks_begun(&nodes).then_some(()).ok_or(())).await;
        let cut: Vec<Cluster> = cut.into_iter().map(|(_, cluster)| cluster).collect();
        let jumped = jump(&leader, &nodes, &cut, time).await;
        // All nodes share this clock. Its sleepers wake only now, so that they find the state after the jump.
        leader.time().wake_sleepers();
        jumped.map_err(|error| TestError::Unavailable { reason: error.to_string() })
    }
}

fn have_tasks_begun(nodes: &[Cluster]) -> bool {
    let tasks: Vec<_> = nodes.iter().flat_map(Cluster::all_tasks).collect();
    // A task counts as begun if it has left the stage `Waits` on at least one node.
    let has_begun = |name| tasks.iter().any(|(other, progress)| other == name && progress.stage != TaskStage::Waits);
    // A schedule must also have stored its start time, and no shard may still be moving.
    tasks.iter().all(|(name, _)| has_begun(name))
        && nodes.iter().all(|node| node.have_schedules_begun() && node.have_shards_settled())
}

fn jump<'a>(
    leader: &'a Cluster,
    connected: &'a [Cluster],
    cut: &'a [Cluster],
    time: Duration,
) -> SyncBoxFuture<'a, Result<(), BoxError>> {
    Box::pin(async move {
        // A node keeps its locks through a lease (its *presence*), which the jump would expire. So extend the leases of
        // the connected nodes first, and end the locks of the nodes that are cut off.
        let mut presence_locks = Vec::new();
        for cluster in connected {
            // This lock keeps the extended presence open until it is released below.
            presence_locks.push(cluster.outlast(time).await?);
        }
        for cluster in cut {
            cluster.end_locks().await;
        }
        // `log_time` appends an entry, waits until it is applied, and returns its time.
        let goal = leader.log_time().await? + time;
        let began = Instant::now();
        leader.time().skip(time);
        loop {
            // The leader may change before an entry has the new time. So ask all nodes to continue the log at that
            // time; only a leader does.
            connected.iter().for_each(|cluster| cluster.skip_to(goal));
            let has_jumped = leader.log_time().await? >= goal;
            // A state machine may need several entries for the work that is due.
            if has_jumped && leader.shared().applied().deadline.is_none_or(|deadline| deadline > goal) {
                break;
            }
            if began.elapsed() > TEST_TIMEOUT {
                return Err(format!("a state machine still has a deadline in the past after {TEST_TIMEOUT:?}").into());
            }
        }
        for presence_lock in presence_locks {
            presence_lock.release().await?;
        }
        for cluster in connected {
            // Wait until the node has applied everything up to the jump.
            cluster.catch_up().await?;
        }
        Ok(())
    })
}
