//! The registry of this node's background tasks, with the progress that `slimcluster tasks` shows for each one.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use slimcluster_core::WallTime;
use tokio::sync::{Notify, watch};

use super::cron::CronTimes;
use super::pushed_jobs::PushedJobs;
use crate::services::grant::Grant;

#[derive(Default)]
pub(in crate::services) struct TaskState {
    /// The lease under which this node runs leader tasks (its *tenure*). `None` unless it may run them now.
    pub(super) tenure: watch::Sender<Option<Grant>>,
    /// How many leader tasks run now.
    pub(super) running: AtomicUsize,
    /// Whether the task of `alarm.rs` runs.
    pub(super) has_alarm: AtomicBool,
    by_name: Mutex<BTreeMap<Arc<str>, Progress>>,
}

impl TaskState {
    /// Returns false if the name is in use.
    pub fn add(&self, name: Arc<str>) -> bool {
        match self.by_name().entry(name) {
            Entry::Vacant(free) => free.insert(Progress::default()),
            Entry::Occupied(_) => return false,
        };
        true
    }

    pub fn change(&self, name: &str, change: impl FnOnce(&mut Progress)) {
        self.by_name().get_mut(name).map(change);
    }

    pub fn get(&self, name: &str) -> Option<Progress> {
        self.by_name().get(name).cloned()
    }

    pub fn remove(&self, name: &str) {
        self.by_name().remove(name);
    }

    pub fn close(&self) {
        self.tenure.send_replace(None);
    }

    pub(super) fn by_name(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Progress>> {
        self.by_name.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The state of one task on this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    pub stage: TaskStage,
    /// How many runs are in each stage, indexed by `TaskStage`. The count for `Waits` is not exact, because new runs
    /// are not added to it. A task has one run at a time, or one for each shard.
    runs: [usize; 4],
    pub failures: u64,
    pub last_error: Option<String>,
    /// The due times, if the task is a schedule.
    pub times: Option<Arc<CronTimes>>,
    /// Ends the wait of a schedule early.
    pub(super) wake: Option<Arc<Notify>>,
    /// The jobs of the schedule, if a queue stores it.
    pub(super) pushed_jobs: Option<Arc<dyn PushedJobs>>,
    /// How far the system clock has jumped backwards since the last run of a schedule.
    pub set_back: Option<Duration>,
    /// When the present run of a schedule began. It counts only in the stage `Runs`.
    pub(super) run_began: Option<WallTime>,
    /// The due time of the last run of a schedule on this node, and how often it has begun here.
    attempts: (WallTime, u32),
}

impl Progress {
    /// One run has changed its stage. The task shows the most urgent one.
    pub(super) fn move_run(&mut self, from: TaskStage, to: TaskStage) {
        self.runs[from as usize] = self.runs[from as usize].saturating_sub(1);
        self.runs[to as usize] += 1;
        let stages = [TaskStage::Failed, TaskStage::Runs, TaskStage::Done];
        self.stage = stages.into_iter().find(|stage| self.runs[*stage as usize] > 0).unwrap_or_default();
    }

    /// Counts a run of a schedule. Returns its number among those for this due time.
    pub(super) fn count_attempt(&mut self, due: WallTime) -> u32 {
        let (last_due, count) = self.attempts;
        let attempt = if last_due == due { count.saturating_add(1) } else { 1 };
        self.attempts = (due, attempt);
        attempt
    }

    /// Whether some run is at work now.
    pub fn is_running(&self) -> bool {
        self.stage == TaskStage::Runs || self.runs[TaskStage::Runs as usize] > 0
    }

    #[cfg(feature = "testing")]
    pub fn runs_begun(&self) -> usize {
        self.runs.iter().sum::<usize>() - self.runs[TaskStage::Waits as usize]
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TaskStage {
    /// Another node runs the task, or none.
    #[default]
    Waits,
    Runs,
    /// The task has failed, and begins again soon.
    Failed,
    /// The task has returned `Ok(())`.
    Done,
}

#[cfg(feature = "http")]
impl TaskStage {
    pub fn name(self) -> &'static str {
        match self {
            TaskStage::Waits => "waits",
            TaskStage::Runs => "runs",
            TaskStage::Failed => "failed",
            TaskStage::Done => "done",
        }
    }
}
