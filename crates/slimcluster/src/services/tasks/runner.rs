//! Runs an application's task whenever this node is responsible for it, and restarts it with exponential backoff after
//! an error or a panic. The node is responsible while it has a hold: as the leader, by the task's lock, or as the owner
//! of a shard.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use slimcluster_core::machine::MachineError;

use super::on_loop::Request;
use super::state::{Progress, TaskStage};
use crate::cluster::Cluster;
use crate::discovery::BoxFuture;
use crate::error::BoxError;
use crate::log;
use crate::services::grant::Grant;
use crate::services::hold::Hold;

/// The user's task without its type, so that the loops around it are compiled only once.
pub(in crate::services) type TaskFn<A> = Arc<dyn Fn(A) -> TaskFuture + Send + Sync>;
type TaskFuture = BoxFuture<'static, Result<(), BoxError>>;

#[derive(Clone)]
pub(in crate::services) struct Runner {
    pub name: Arc<str>,
    /// This handle does not keep the node running.
    pub cluster: Cluster,
}

/// The reason why this node runs a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::services) enum RunsAs {
    Leader,
    /// The node holds the lock of the task.
    One,
    /// The node owns the shard of this number.
    Owner(u32),
}

/// What happens to a leader task if its lease expires before the event loop has ended it.
#[derive(Clone, Copy)]
pub(super) enum AtExpiry {
    /// A timer cancels the task.
    Cancel,
    /// The task has no timer, so it costs nothing while it waits. It must run its real work under its hold.
    LeaveToTask,
}

impl Runner {
    pub(super) fn new(cluster: &Cluster, name: Arc<str>) -> Self {
        Runner { name, cluster: cluster.unowned() }
    }

    /// Runs the task once in each *tenure*: each period in which this node is the leader and may run leader tasks.
    pub(super) async fn run_in_each_tenure(self, at_expiry: AtExpiry, task: TaskFn<Hold>) {
        let mut tenures = self.cluster.services().tasks.tenure.subscribe();
        let mut last = None;
        loop {
            // Each tenure has its own fencing token, so another token means a new tenure.
            let is_new = |tenure: &Option<Grant>| tenure.as_ref().is_some_and(|grant| Some(grant.token()) != last);
            // The sender lives as long as the cluster handle.
            let Ok(grant) = tenures.wait_for(is_new).await.map(|tenure| tenure.clone()) else { return };
            let Some(grant) = grant else { continue };
            last = Some(grant.token());
            let covering = match at_expiry {
                AtExpiry::Cancel => Hold::new(&self.cluster, grant.clone()),
                AtExpiry::LeaveToTask => Hold::new(&self.cluster, grant.without_timer()),
            };
            let hold = Hold::new(&self.cluster, grant);
            self.run_during(RunsAs::Leader, &covering, &|| task(hold.clone())).await;
        }
    }

    pub(super) async fn run_with_lock(self, task: TaskFn<Hold>) {
        let task_lock = self.cluster.task_lock(format!("{LOCK_PREFIX}{}", self.name));
        loop {
            let held = task_lock.take().await;
            held.keep_during(self.run_during(RunsAs::One, held.hold(), &|| task(held.hold().clone()))).await;
        }
    }

    /// Changes the progress that the status shows for this task.
    pub fn update_progress(&self, change: impl FnOnce(&mut Progress)) {
        self.cluster.services().tasks.change(&self.name, change);
    }

    /// Runs the task under this hold. Returns only when the hold is lost, so that a finished task does not run again
    /// under the same one.
    pub async fn run_during(&self, runs_as: RunsAs, hold: &Hold, task: &(dyn Fn() -> TaskFuture + Sync)) {
        let mut shown = ReportedStage { runner: self, stage: TaskStage::Waits };
        self.run_until_done(runs_as, hold, task, &mut shown).await;
        hold.lost().await;
    }

    async fn run_until_done(
        &self,
        runs_as: RunsAs,
        hold: &Hold,
        task: &(dyn Fn() -> TaskFuture + Sync),
        shown: &mut ReportedStage<'_>,
    ) {
        let node = self.cluster.node_name();
        let name = &self.name;
        let log_event = |text: &str| match runs_as {
            // A thousand shards may move at the same time.
            RunsAs::Owner(shard) => log!(DEBUG, node, shard, "task {name:?} {text}"),
            RunsAs::Leader | RunsAs::One => log!(INFO, node, "task {name:?} {text}"),
        };
        let mut pause = BACKOFF_MIN;
        let mut changes = self.cluster.shared().watch_changes();
        // Wait until this node has caught up for the first time. Before that, the task's `read_local` would fail.
        while !self.cluster.shared().was_ready() {
            if hold.run(changes.changed()).await.is_err() {
                return;
            }
        }
        loop {
            // Only leader tasks are counted, because a stopping leader waits for them before the next one may run its
            // own.
            let running = (runs_as == RunsAs::Leader).then(|| RunningLeaderTask::begin(&self.cluster));
            // Check after counting the task. A leader that shuts down first revokes the hold, and then reads the count.
            // So either it waits for this task, or the task does not begin.
            if !hold.is_held() {
                return;
            }
            log_event("begins");
            shown.enter(TaskStage::Runs);
            let began = Instant::now();
            let work = async { CatchPanics::begin(task)?.await };
            // The task is cancelled when the lease expires. In a graceful handover, it first gets a few seconds to end.
            let Ok(result) = hold.run_to_the_end(work).await else {
                return log_event("ends here, because another node may run it");
            };
            drop(running);
            // A run that lasted longer than the backoff resets it.
            if began.elapsed() > pause {
                pause = BACKOFF_MIN;
            }
            match result {
                _ if !hold.is_held() => return log_event("has ended here"),
                Ok(()) => {
                    shown.enter(TaskStage::Done);
                    return log_event("is done");
                }
                Err(error) => {
                    let error = match runs_as {
                        RunsAs::Owner(shard) => format!("shard {shard}: {error}"),
                        RunsAs::Leader | RunsAs::One => error.to_string(),
                    };
                    let text = format!("task {name:?} failed, and begins again in {pause:?}: {error}");
                    log!(ERROR, node, "{text}");
                    // Show it among the dashboard's events.
                    self.cluster.shared().note(text, None);
                    self.update_progress(|progress| {
                        (progress.failures, progress.last_error) = (progress.failures + 1, Some(error))
                    });
                    shown.enter(TaskStage::Failed);
                }
            }
            if hold.sleep(pause).await.is_err() {
                return;
            }
            pause = (2 * pause).min(BACKOFF_MAX);
        }
    }
}

/// The stage of one run (waiting, running, failed or done), as `slimcluster tasks` shows it. Dropping this value sets
/// it back to waiting.
struct ReportedStage<'a> {
    runner: &'a Runner,
    stage: TaskStage,
}

impl ReportedStage<'_> {
    fn enter(&mut self, stage: TaskStage) {
        let before = std::mem::replace(&mut self.stage, stage);
        self.runner.update_progress(|progress| progress.move_run(before, stage));
    }
}

impl Drop for ReportedStage<'_> {
    fn drop(&mut self) {
        self.enter(TaskStage::Waits);
    }
}

/// Counts a running leader task. The last one that ends lets a node continue its shutdown.
struct RunningLeaderTask<'a>(&'a Cluster);

impl<'a> RunningLeaderTask<'a> {
    fn begin(cluster: &'a Cluster) -> Self {
        cluster.services().tasks.running.fetch_add(1, Ordering::SeqCst);
        RunningLeaderTask(cluster)
    }
}

impl Drop for RunningLeaderTask<'_> {
    fn drop(&mut self) {
        let tasks = &self.0.services().tasks;
        let is_last = tasks.running.fetch_sub(1, Ordering::SeqCst) == 1;
        // The tenure is ending, so tell the event loop that it need not wait for any task.
        if is_last && tasks.tenure.borrow().as_ref().is_some_and(|grant| !grant.is_held()) {
            // The push fails only if the node has already stopped.
            let _ = self.0.shared().inbox().push_for_service(Request::TasksEnded);
        }
    }
}

/// The future of a task. Its panics become errors, so that they affect neither other tasks nor the node.
struct CatchPanics(Option<TaskFuture>);

impl CatchPanics {
    fn begin(task: impl FnOnce() -> TaskFuture) -> Result<Self, BoxError> {
        let work = catch_unwind(AssertUnwindSafe(task)).map_err(MachineError::panicked)?;
        Ok(CatchPanics(Some(work)))
    }
}

impl Future for CatchPanics {
    type Output = Result<(), BoxError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(work) = &mut self.0 else { return Poll::Pending };
        catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(cx)))
            .unwrap_or_else(|panic| Poll::Ready(Err(MachineError::panicked(panic).into())))
    }
}

impl Drop for CatchPanics {
    fn drop(&mut self) {
        let work = self.0.take();
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| drop(work))) {
            log!(ERROR, "a task failed while it was being cancelled: {}", MachineError::panicked(panic));
        }
    }
}

/// The names of the locks behind [`Cluster::run_on_one`] begin with this.
pub(super) const LOCK_PREFIX: &str = "slimcluster/task/";
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
