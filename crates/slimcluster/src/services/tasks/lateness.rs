//! Tells whether a schedule is overdue, and why.
//!
//! Each node that knows a schedule compares its clock with the progress in the key-value store. So this also works if
//! the leader does not know the schedule, or if a run hangs there. It is only a report, and no health problem: a
//! deployment makes a new schedule late for a while, and some jobs overrun on purpose.

use std::time::Duration;

use slimcluster_core::WallTime;

use super::runner::Runner;
use super::schedule::wall_time;
use super::state::{Progress, TaskStage};
use super::task::Task;
use crate::cluster::Cluster;
use crate::log;

/// A schedule is late if it is overdue for this time. A failover takes less, and so does the usual skew of clocks.
const LATE_AFTER: Duration = Duration::from_secs(10);
/// The wait for a due time reads the clock this often, because the clock may be set.
const POLL_INTERVAL: Duration = Duration::from_secs(600);

/// A schedule that has been overdue for [`LATE_AFTER`].
pub(crate) struct Late {
    pub overdue: Duration,
    /// The cause, as far as this node can tell.
    pub reason: String,
}

impl Task {
    /// How long ago the first due time of this [schedule](Cluster::schedule) passed that no leader has begun. It is
    /// zero for a schedule that is on time, and for any other task.
    ///
    /// This is a local read, so a node that is cut off from the leader finds each schedule overdue.
    pub fn overdue(&self) -> Duration {
        let progress = self.cluster.services().tasks.get(&self.name);
        progress.and_then(|progress| self.cluster.overdue(&self.name, &progress)).unwrap_or_default()
    }
}

impl Cluster {
    /// Like [`Task::overdue`]. `None` if the task is no schedule.
    pub(crate) fn overdue(&self, name: &str, progress: &Progress) -> Option<Duration> {
        progress.times.as_ref()?;
        Some(self.first_open(name, progress).map_or(Duration::ZERO, |due| self.time().wall().since(due)))
    }

    pub(crate) fn lateness(&self, name: &str, progress: &Progress) -> Option<Late> {
        let overdue = self.overdue(name, progress)?;
        (overdue >= LATE_AFTER).then(|| Late { overdue, reason: self.why_late(name, progress) })
    }

    /// The time from which the schedule is overdue: its first due time without a run, or the start of its job's wait.
    fn first_open(&self, name: &str, progress: &Progress) -> Option<WallTime> {
        let due = self.noted_schedule(name).first_open(progress.times.as_deref()?, self.time().wall());
        due.into_iter().chain(progress.job_ready_since()).min()
    }

    fn why_late(&self, name: &str, progress: &Progress) -> String {
        let seconds_since = |time| self.time().wall().since(time).as_secs();
        if let (TaskStage::Runs, Some(began)) = (progress.stage, progress.run_began) {
            return format!("its run has taken {} s so far", seconds_since(began));
        }
        let Some(leader) = self.leader().filter(|_| !self.shared().may_be_outdated()) else {
            return "this node has no leader, or is behind".to_owned();
        };
        if progress.stage == TaskStage::Failed {
            return "it has failed, and waits for its retry".to_owned();
        }
        if let Some(job) = progress.pushed_jobs.as_ref().and_then(|jobs| jobs.unfinished()) {
            return job.reason;
        }
        if leader.is_self {
            return "this leader has not begun it yet".to_owned();
        }
        let leader = leader.name;
        match self.noted_schedule(name).unfinished().map(seconds_since) {
            Some(age) => {
                format!("the run that was due {age} s ago has not ended, or the leader {leader} has no such job")
            }
            None => format!("the leader {leader} probably has no such job, or has it with other times"),
        }
    }
}

impl Progress {
    fn job_ready_since(&self) -> Option<WallTime> {
        self.pushed_jobs.as_ref()?.unfinished()?.ready_since.map(wall_time)
    }
}

impl Runner {
    /// Warns when the schedule becomes late. The next warning needs a run that began on time, so that a job that always
    /// overruns does not fill the log.
    pub(super) async fn warn_when_late(self) {
        let Runner { name, cluster } = &self;
        let progress = || cluster.services().tasks.get(name).unwrap_or_default();
        let mut has_warned = false;
        loop {
            let open = cluster.first_open(name, &progress());
            let wait = open.map_or(Duration::MAX, |due| due.since(cluster.time().wall()));
            cluster.time().sleep(wait.min(POLL_INTERVAL)).await;
            if wait > POLL_INTERVAL {
                continue;
            }
            // This sleep is separate, so that the leader also gets its time after an outage or a jump of the clock.
            cluster.time().sleep(LATE_AFTER).await;
            let progress = progress();
            if cluster.first_open(name, &progress) != open {
                let began_on_time = !wait.is_zero() && progress.job_ready_since().is_none();
                has_warned &= !began_on_time;
            } else if !has_warned && let Some(Late { overdue, reason }) = cluster.lateness(name, &progress) {
                has_warned = true;
                let seconds = overdue.as_secs();
                log!(WARN, node = cluster.node_name(), "the schedule {name:?} is {seconds} s late: {reason}");
            } else if has_warned && progress.pushed_jobs.is_some() {
                // A paused queue makes all its schedules late, and they have nothing new to say.
                cluster.time().sleep(POLL_INTERVAL).await;
            }
        }
    }
}
