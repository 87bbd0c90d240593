//! Tasks that one node at a time runs: the leader, or the node with the fewest tasks.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use slimcluster_core::machine::MachineError;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::on_loop::Request;
use super::state::{Progress, TaskStage};
use crate::cluster::Cluster;
use crate::error::BoxError;
use crate::excerpt::Excerpt;
use crate::services::grant::Grant;
use crate::services::hold::Hold;
use crate::spawn::boxed;

/// A task that the cluster runs on one node at a time. It continues if this handle is dropped.
pub struct Task {
    name: Arc<str>,
    stop: watch::Sender<bool>,
    runner: JoinHandle<()>,
}

/// Why a task was not accepted.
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
    /// The times of a schedule cannot be read, or never come.
    #[error("the schedule {cron:?} is refused: {problem}; for example, \"0 3 * * *\" is every day at 03:00 UTC")]
    Cron {
        /// The schedule.
        cron: String,
        /// The problem.
        problem: String,
    },
    /// This node has a task of this name already.
    #[error("this node has a task named {name:?} already: stop that one first, or use another name")]
    InUse {
        /// The name.
        name: String,
    },
    /// The node is stopping or has stopped.
    #[error("the node is stopping")]
    ShuttingDown,
}

impl Cluster {
    /// Runs `task` on the leader: the node to which `http::delegate_to_leader` also sends requests. Call this on every
    /// node. When another node becomes the leader, the task ends here and begins there.
    ///
    /// At most one node runs the task at any time. It begins when this node has applied everything that was
    /// acknowledged before. `Ok(())` means that the task is done until the next change of the leader. After an error or
    /// a panic, it begins again: after one second, then after two, and at most after a minute.
    ///
    /// ```no_run
    /// # use slimcluster::prelude::*;
    /// # async fn clean_up(_: u64) -> std::io::Result<()> { Ok(()) }
    /// # fn example(cluster: Cluster) -> Result<(), slimcluster::TaskError> {
    /// cluster.run_on_leader("clean up", |hold| async move {
    ///     loop {
    ///         clean_up(hold.fencing_token()).await?;
    ///         hold.sleep(std::time::Duration::from_secs(60)).await?;
    ///     }
    /// })?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// If the node stops in order, [`Hold::lost`] returns first. The task then has 3 s to end, and the next leader
    /// waits for that.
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
        self.run(name.into(), RunsOn::Leader, task)
    }

    /// Runs `task` on one node: the one with the fewest such tasks. Call this on every node, once for each of many
    /// tasks, and the nodes share them evenly. Otherwise, everything is as for [`Cluster::run_on_leader`].
    ///
    /// If nodes come or go, tasks move after ten seconds. [`Hold::lost`] then returns, and the task has 3 s to end.
    ///
    /// ```no_run
    /// # use slimcluster::prelude::*;
    /// # async fn poll(_: &str) -> std::io::Result<()> { Ok(()) }
    /// # fn example(cluster: Cluster) -> Result<(), slimcluster::TaskError> {
    /// for device in ["north", "south", "east", "west"] {
    ///     cluster.run_on_one(device, move |hold| async move {
    ///         loop {
    ///             poll(device).await?;
    ///             hold.sleep(std::time::Duration::from_secs(1)).await?;
    ///         }
    ///     })?;
    /// }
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
        self.run(name.into(), RunsOn::One, task)
    }

    /// The tasks of this node, sorted by name.
    #[cfg(feature = "http")]
    pub(crate) fn tasks(&self) -> impl Iterator<Item = (Arc<str>, Progress)> {
        self.services().tasks.by_name().clone().into_iter()
    }

    fn run<F, Fut>(&self, name: String, runs_on: RunsOn, task: F) -> Result<Task, TaskError>
    where
        F: Fn(Hold) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let shared = self.shared();
        if !shared.settings.has_consensus() {
            return Err(TaskError::NoConsensus);
        }
        let bytes_max = NAME_BYTES_MAX - LOCKS.len();
        if name.is_empty() || name.len() > bytes_max {
            return Err(TaskError::Name { name, bytes_max });
        }
        let runtime = Handle::current();
        if runs_on == RunsOn::Leader {
            shared.inbox.push_for_service(Request::LeaderTasks).map_err(|_| TaskError::ShuttingDown)?;
        }
        let name: Arc<str> = name.into();
        if !self.services().tasks.add(Arc::clone(&name)) {
            return Err(TaskError::InUse { name: name.to_string() });
        }
        let stop = watch::Sender::new(false);
        let runner = Runner { name: Arc::clone(&name), runs_on, cluster: self.unowned(), stop: stop.subscribe() };
        Ok(Task { name, stop, runner: runtime.spawn(boxed(runner.run(task))) })
    }
}

impl Task {
    /// Ends the task on this node, and waits for its end. If the task runs here, it is dropped where it waits. The
    /// other nodes still run it when they lead.
    pub async fn stop(self) {
        self.stop.send_replace(true);
        // The runner never panics.
        let _ = self.runner.await;
    }
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Task").field(&self.name).finish()
    }
}

/// The node that runs a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RunsOn {
    Leader,
    /// The node that holds the lock of the task.
    One,
}

/// Runs a task each time that it is this node's turn.
struct Runner {
    name: Arc<str>,
    runs_on: RunsOn,
    /// This handle does not keep the node running.
    cluster: Cluster,
    stop: watch::Receiver<bool>,
}

impl Runner {
    async fn run<F, Fut>(mut self, task: F)
    where
        F: Fn(Hold) -> Fut,
        Fut: Future<Output = Result<(), BoxError>>,
    {
        let (mut stop, cluster) = (self.stop.clone(), self.cluster.clone());
        tokio::select! {
            // A dropped handle does not stop the task.
            () = async { if stop.wait_for(|stop| *stop).await.is_err() { std::future::pending().await } } => {}
            () = cluster.stopped() => {}
            () = async {
                match self.runs_on {
                    RunsOn::Leader => self.run_in_each_tenure(task).await,
                    RunsOn::One => self.run_with_lock(task).await,
                }
            } => {}
        }
        self.cluster.services().tasks.remove(&self.name);
    }

    async fn run_in_each_tenure<F, Fut>(&mut self, task: F)
    where
        F: Fn(Hold) -> Fut,
        Fut: Future<Output = Result<(), BoxError>>,
    {
        let mut tenures = self.cluster.services().tasks.tenure.subscribe();
        let mut last = None;
        loop {
            let is_new = |tenure: &Option<Grant>| tenure.as_ref().is_some_and(|grant| Some(grant.token()) != last);
            // The sender lives as long as the cluster handle.
            let Ok(grant) = tenures.wait_for(is_new).await.map(|tenure| tenure.clone()) else { return };
            let Some(grant) = grant else { continue };
            last = Some(grant.token());
            let hold = Hold::new(&self.cluster, grant);
            self.run_until_done(&task, &hold).await;
            hold.lost().await;
            self.note(|progress| progress.stage = TaskStage::Waits);
        }
    }

    async fn run_with_lock<F, Fut>(&self, task: F)
    where
        F: Fn(Hold) -> Fut,
        Fut: Future<Output = Result<(), BoxError>>,
    {
        let lock = self.cluster.share(format!("{LOCKS}{}", self.name));
        let mut drained = self.cluster.shared().drained.subscribe();
        loop {
            let is_drained = *drained.borrow();
            let acquired = if is_drained {
                // Only if no other node wants the task.
                tokio::time::sleep(LOOK_EVERY).await;
                lock.try_acquire().await
            } else {
                tokio::select! {
                    () = async { drop(drained.wait_for(|drained| *drained).await) } => continue,
                    acquired = lock.acquire() => acquired.map(Some),
                }
            };
            let guard = match acquired {
                Ok(Some(guard)) => guard,
                Ok(None) => continue,
                Err(error) => {
                    tracing::debug!(
                        node = self.cluster.shared().settings.node_name,
                        "task {:?} waits: {error}",
                        self.name
                    );
                    tokio::time::sleep(PAUSE_MIN).await;
                    continue;
                }
            };
            let end = async {
                drop(drained.wait_for(|drained| *drained && !is_drained).await);
                guard.grant().warn();
                tokio::time::sleep(ENDS_WITHIN).await;
            };
            let work = async {
                self.run_until_done(&task, &guard).await;
                guard.lost().await;
            };
            tokio::select! {
                () = work => {}
                () = end => {}
            }
            self.note(|progress| progress.stage = TaskStage::Waits);
        }
    }

    fn note(&self, change: impl FnOnce(&mut Progress)) {
        self.cluster.services().tasks.change(&self.name, change);
    }

    async fn run_until_done<F, Fut>(&self, task: &F, hold: &Hold)
    where
        F: Fn(Hold) -> Fut,
        Fut: Future<Output = Result<(), BoxError>>,
    {
        let node = self.cluster.shared().settings.node_name.as_str();
        let (mut pause, mut changes) = (PAUSE_MIN, self.cluster.shared().changes.subscribe());
        // Until then, `read_local` would refuse.
        while !self.cluster.shared().was_ready.load(Ordering::Relaxed) {
            if hold.run(changes.changed()).await.is_err() {
                return;
            }
        }
        loop {
            let running = (self.runs_on == RunsOn::Leader).then(|| Running::begin(&self.cluster));
            // A leader that stops counts the running tasks after it has taken the hold.
            if !hold.is_held() {
                return;
            }
            tracing::info!(node, "task {:?} begins", self.name);
            self.note(|progress| progress.stage = TaskStage::Runs);
            let began = Instant::now();
            let work = async { Work::begin(|| task(hold.clone()))?.await };
            let Some(result) = hold.run_to_the_end(work).await else {
                return tracing::info!(node, "task {:?} ends here, because another node may run it", self.name);
            };
            drop(running);
            match result {
                _ if !hold.is_held() => return tracing::info!(node, "task {:?} has ended here", self.name),
                Ok(()) => {
                    self.note(|progress| progress.stage = TaskStage::Done);
                    return tracing::info!(node, "task {:?} is done", self.name);
                }
                Err(error) => {
                    let text = format!("task {:?} failed, and begins again in {pause:?}: {error}", self.name);
                    tracing::error!(node, "{text}");
                    self.cluster.shared().note(text, None);
                    let error = Some(error.to_string());
                    self.note(|Progress { stage, failures, last_error, .. }| {
                        (*stage, *failures, *last_error) = (TaskStage::Failed, *failures + 1, error);
                    });
                }
            }
            if began.elapsed() > pause {
                pause = PAUSE_MIN;
            }
            if hold.sleep(pause).await.is_err() {
                return;
            }
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }
}

/// Counts a running task. The last one that ends lets a stopping node go on.
struct Running<'a>(&'a Cluster);

impl<'a> Running<'a> {
    fn begin(cluster: &'a Cluster) -> Self {
        cluster.services().tasks.running.fetch_add(1, Ordering::SeqCst);
        Running(cluster)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let tasks = &self.0.services().tasks;
        let is_last = tasks.running.fetch_sub(1, Ordering::SeqCst) == 1;
        if is_last && tasks.tenure.borrow().as_ref().is_some_and(|grant| !grant.is_held()) {
            // The push fails only if the node has already stopped.
            let _ = self.0.shared().inbox.push_for_service(Request::TasksEnded);
        }
    }
}

/// The future of a task. Its panics become errors, so that they affect neither other tasks nor the node.
struct Work<Fut>(Option<Pin<Box<Fut>>>);

impl<Fut: Future<Output = Result<(), BoxError>>> Work<Fut> {
    fn begin(task: impl FnOnce() -> Fut) -> Result<Self, BoxError> {
        let work = catch_unwind(AssertUnwindSafe(task)).map_err(MachineError::panicked)?;
        Ok(Work(Some(Box::pin(work))))
    }
}

impl<Fut: Future<Output = Result<(), BoxError>>> Future for Work<Fut> {
    type Output = Result<(), BoxError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(work) = &mut self.0 else { return Poll::Pending };
        catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(cx)))
            .unwrap_or_else(|panic| Poll::Ready(Err(MachineError::panicked(panic).into())))
    }
}

impl<Fut> Drop for Work<Fut> {
    fn drop(&mut self) {
        let work = self.0.take();
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| drop(work))) {
            tracing::error!("a task was dropped, and {}", MachineError::panicked(panic));
        }
    }
}

pub(super) const NAME_BYTES_MAX: usize = 512;
/// The names of the locks behind [`Cluster::run_on_one`] begin with this.
const LOCKS: &str = "slimcluster/task/";
/// How often a drained node looks for tasks that no other node wants.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// How long a task may take to end when its node is drained.
const ENDS_WITHIN: Duration = Duration::from_secs(3);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
