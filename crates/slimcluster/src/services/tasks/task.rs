//! The public API for singleton tasks, which one node at a time runs: the leader, or the node with the fewest tasks.

use std::cmp::Reverse;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::on_loop::Request;
use super::runner::{AtExpiry, Runner, TaskFn};
use super::state::Progress;
use crate::base::excerpt::Excerpt;
use crate::base::spawn::boxed;
use crate::cluster::Cluster;
use crate::error::BoxError;
use crate::services::RuntimeWatch;
use crate::services::hold::Hold;

/// A task that the cluster runs on one node at a time. It continues if this handle is dropped.
pub struct Task {
    pub(super) name: Arc<str>,
    /// This handle does not keep the node running.
    pub(super) cluster: Cluster,
    pub(super) is_schedule: bool,
    /// The task keeps the receiver until it has ended, and its name is free.
    pub(super) stop: watch::Sender<bool>,
}

/// Why a task was not accepted.
///
/// The call has not registered the task. Inside a `slimcluster::Error`, each variant has the HTTP status 500.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TaskError {
    /// The node does not take part in consensus, so it never leads.
    #[error("this node has no consensus, so it runs no tasks: call .consensus(..) on the builder")]
    NoConsensus,
    /// The name is empty or too long.
    #[error("the task name {} is refused: give it 1 to {bytes_max} bytes", Excerpt(name))]
    Name {
        /// The name.
        name: String,
        /// The longest name allowed, in bytes.
        bytes_max: usize,
    },
    /// The cron expression is invalid, or never matches.
    #[error("the schedule {cron:?} is refused: {problem}; for example, \"0 3 * * *\" is every day at 03:00 UTC")]
    Cron {
        /// The schedule.
        cron: String,
        /// The problem.
        problem: String,
    },
    /// This node has a task of this name already. The first registration stays in effect. Stop that task first, or use
    /// another name.
    #[error("this node has a task named {name:?} already: stop that one first, or use another name")]
    InUse {
        /// The name.
        name: String,
    },
    /// The node is stopping or has stopped.
    #[error("the node is stopping")]
    ShuttingDown,
}

/// # Tasks
impl Cluster {
    /// Runs `task` on the leader: the node to which `http::delegate_to_leader` also sends requests. Call this on every
    /// node. When another node becomes the leader, the task ends here and begins there.
    ///
    /// At most one node runs the task at any time. It begins when this node has applied everything that was
    /// acknowledged before. `Ok(())` means that the task is done until the next change of the leader. After an error or
    /// a panic, it begins again: after one second, then after two, and at most after a minute.
    ///
    /// If a task ran for longer than the current delay before it failed, the delay before its restart is reset to 1 s.
    ///
    /// The task runs on the caller's tokio runtime. If that is dropped, the node reports the problem `task_lost`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), slimcluster::BoxError> {
    /// # let test = slimcluster::testing::TestCluster::start(1, |_| async { Ok(()) }).await?;
    /// # let cluster = test.node(0).clone();
    /// let (cleaned, mut rounds) = tokio::sync::mpsc::channel(1);
    /// cluster.run_on_leader("clean up", move |hold| {
    ///     let cleaned = cleaned.clone();
    ///     async move {
    ///         loop {
    ///             cleaned.send(hold.fencing_token()).await?;
    ///             hold.sleep(std::time::Duration::from_secs(60)).await?;
    ///         }
    ///     }
    /// })?;
    /// assert!(rounds.recv().await.is_some() && cluster.is_leader());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// If the node shuts down gracefully, [`Hold::lost`] returns first. The task then has 3 s to end, and the next
    /// leader waits for that. If the leader leaves the cluster permanently or is removed, its tasks get no grace period
    /// to finish.
    ///
    /// # Errors
    /// The name is invalid or in use on this node, or the node has no consensus or is stopping. Nothing runs.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn run_on_leader<F, Fut>(&self, name: impl Into<String>, task: F) -> Result<Task, TaskError>
    where
        F: Fn(Hold) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        self.spawn_on_leader(name.into(), Arc::new(move |hold| boxed(task(hold))))
    }

    fn spawn_on_leader(&self, name: String, task: TaskFn<Hold>) -> Result<Task, TaskError> {
        self.spawn_task(self.admit_leader_task(name)?, |runner| {
            vec![boxed(runner.run_in_each_tenure(AtExpiry::Cancel, task))]
        })
    }

    /// Checks the name of a new leader task, and returns it.
    pub(super) fn admit_leader_task(&self, name: String) -> Result<String, TaskError> {
        let name = self.checked_task_name(name)?;
        // Tell the event loop that this node has leader tasks, so that it grants them a lease whenever the node leads.
        self.shared().inbox().push_for_service(Request::LeaderTasks).map_err(|_| TaskError::ShuttingDown)?;
        Ok(name)
    }

    /// Runs `task` on one node: the one with the fewest such tasks. Call this on every node, once for each of many
    /// tasks, and the nodes share them evenly. Otherwise, everything is as for [`Cluster::run_on_leader`].
    ///
    /// If nodes come or go, tasks move after ten seconds. [`Hold::lost`] then returns, and the task has 3 s to end.
    ///
    /// ```
    /// # static POLLED: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(0);
    /// # async fn poll(_: &str) -> std::io::Result<()> { Ok(POLLED.add_permits(1)) }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), slimcluster::BoxError> {
    /// # let test = slimcluster::testing::TestCluster::start(1, |_| async { Ok(()) }).await?;
    /// # let cluster = test.node(0).clone();
    /// for device in ["north", "south", "east", "west"] {
    ///     cluster.run_on_one(device, move |hold| async move {
    ///         loop {
    ///             poll(device).await?;
    ///             hold.sleep(std::time::Duration::from_secs(60)).await?;
    ///         }
    ///     })?;
    /// }
    /// # assert!(POLLED.acquire_many(4).await.is_ok());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Like [`Cluster::run_on_leader`].
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn run_on_one<F, Fut>(&self, name: impl Into<String>, task: F) -> Result<Task, TaskError>
    where
        F: Fn(Hold) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        self.spawn_on_one(name.into(), Arc::new(move |hold| boxed(task(hold))))
    }

    fn spawn_on_one(&self, name: String, task: TaskFn<Hold>) -> Result<Task, TaskError> {
        self.spawn_task(self.checked_task_name(name)?, |runner| vec![boxed(runner.run_with_lock(task))])
    }

    /// The tasks of this node, sorted by name.
    pub(crate) fn all_tasks(&self) -> impl Iterator<Item = (Arc<str>, Progress)> {
        self.services().tasks.by_name().clone().into_iter()
    }

    /// The tasks that the metrics show, sorted by name. The data decides how many stored schedules there are, so only
    /// [`STORED_SCHEDULES_SHOWN`] are among them: first the latest, and then those with the most failures.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = (Arc<str>, Progress)> {
        let (mut shown, mut stored): (Vec<_>, Vec<_>) =
            self.all_tasks().partition(|(_, progress)| progress.pushed_jobs.is_none());
        if stored.len() > STORED_SCHEDULES_SHOWN {
            stored.sort_by_cached_key(|(name, progress)| {
                Reverse((self.lateness(name, progress).map(|late| late.overdue.as_secs()), progress.failures))
            });
            stored.truncate(STORED_SCHEDULES_SHOWN);
        }
        shown.append(&mut stored);
        shown.sort_by(|(one, _), (other, _)| one.cmp(other));
        shown.into_iter()
    }

    fn checked_task_name(&self, name: String) -> Result<String, TaskError> {
        if !self.has_consensus() {
            return Err(TaskError::NoConsensus);
        }
        // The name becomes part of the name of the task's lock.
        let bytes_max = NAME_BYTES_MAX - super::runner::LOCK_PREFIX.len();
        if name.is_empty() || name.len() > bytes_max { Err(TaskError::Name { name, bytes_max }) } else { Ok(name) }
    }

    /// Runs the `loops` of a task under its name, until the task or the node is stopped.
    pub(in crate::services) fn spawn_task(
        &self,
        name: String,
        loops: impl FnOnce(Runner) -> Vec<Pin<Box<dyn Future<Output = ()> + Send>>>,
    ) -> Result<Task, TaskError> {
        let (runtime, name): (_, Arc<str>) = (Handle::current(), name.into());
        if !self.services().tasks.add(Arc::clone(&name)) {
            return Err(TaskError::InUse { name: name.to_string() });
        }
        let runner = Runner::new(self, Arc::clone(&name));
        let mut loops: JoinSet<()> = loops(runner.clone()).into_iter().collect();
        let (stop, mut is_stopped) = watch::channel(false);
        // This reports the health problem `task_lost` if the runtime is dropped before `watch.end()`.
        let watch = RuntimeWatch::new(self, format!("the task {name:?}"));
        let registered = RegisteredTask(runner);
        runtime.spawn(boxed(async move {
            tokio::select! {
                // A dropped handle does not stop the task.
                Ok(()) = async { is_stopped.wait_for(|stop| *stop).await.map(drop) } => {}
                () = registered.0.cluster.stopped() => {}
            }
            loops.shutdown().await;
            watch.end();
            drop(registered);
            drop(is_stopped);
        }));
        Ok(Task { name, cluster: self.unowned(), is_schedule: false, stop })
    }
}

/// Frees the name of a task, also if its runtime is dropped. The application can then start it on another one.
struct RegisteredTask(Runner);

impl Drop for RegisteredTask {
    fn drop(&mut self) {
        self.0.cluster.services().tasks.remove(&self.0.name);
    }
}

impl Task {
    /// Ends the task on this node, and waits for its end. If the task runs here, it is dropped where it waits. The
    /// other nodes still run it when they lead.
    ///
    /// # Cancel safety
    /// Once the future was polled, the task ends even if the future is dropped.
    pub async fn stop(self) {
        self.end().await;
    }

    pub(super) async fn end(&self) {
        self.stop.send_replace(true);
        self.stop.closed().await;
    }
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Task").field(&self.name).finish()
    }
}

pub(super) const NAME_BYTES_MAX: usize = 512;
/// Each one has three series in the metrics of each node.
const STORED_SCHEDULES_SHOWN: usize = 100;
