//! [`QueueService`], which all queues of one state machine share on a node. It submits their commands, owns the
//! background tasks (the rescuer and the limit warnings), and publishes the metrics and the dashboard's table.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use slimcluster::metrics::{ShownTable, Table};
use slimcluster::{ReadError, Refused, Replicated, SubmitError};
use tokio::task::AbortHandle;

use crate::schedules::Followers;
use crate::state::{Backlogs, Command, Counts, Machine, Reply};
use crate::store::QueueStore;
use crate::warnings::{self, SizeLimits};
use crate::worker::interruptions;
use crate::{QueueError, rescuer};

pub(crate) struct QueueService {
    pub store: Arc<dyn QueueStore>,
    name: Arc<str>,
    /// This crate's state machine. It is `None` for a queue that is embedded in the user's state machine.
    own_machine: Option<Replicated<Machine>>,
    /// A read has shown that `own_machine` is in use, so no further read is needed.
    was_used: AtomicBool,
    /// The size limits of the queues, for the warnings.
    pub size_limits: Arc<SizeLimits>,
    /// The queues whose stored schedules this node runs.
    pub followers: Followers,
    /// The rescuer, which frees the jobs of dead workers, and the task for the warnings.
    tasks: [AbortHandle; 2],
    /// The metrics and the dashboard show the queues until this is dropped.
    _table: ShownTable,
}

impl QueueService {
    /// `name` distinguishes this service from those of other state machines in the cluster.
    pub fn new(store: Arc<dyn QueueStore>, name: &str, own_machine: Option<Replicated<Machine>>) -> Arc<Self> {
        // One node at a time is the rescuer, under this lock. Do not change its name: nodes of earlier releases must
        // compete for the same lock.
        let rescuer =
            tokio::spawn(rescuer::run(Arc::clone(&store), format!("slimcluster/keeper/{name}"))).abort_handle();
        let size_limits = Arc::default();
        let warnings = tokio::spawn(warnings::run(Arc::clone(&store), Arc::clone(&size_limits), own_machine.is_some()))
            .abort_handle();
        let shown = Arc::clone(&store);
        // The metrics and the dashboard call this closure whenever they need the current rows.
        let table = store.cluster().show_table(table(), move || rows(&*shown));
        // The dashboard's actions need a weak reference to the service. It is unused without the feature `http`.
        Arc::new_cyclic(|_service| QueueService {
            store,
            name: name.into(),
            own_machine,
            was_used: AtomicBool::new(false),
            size_limits,
            followers: Followers::default(),
            tasks: [rescuer, warnings],
            #[cfg(feature = "http")]
            _table: crate::http::page::add_actions(table, _service.clone()),
            #[cfg(not(feature = "http"))]
            _table: table,
        })
    }

    /// Submits a command.
    ///
    /// While no queue has ever been used, a command that would change nothing is answered here. In the log, it would
    /// prevent a rollback to a build without queues.
    pub async fn submit(&self, queue: &str, command: Command) -> Result<Reply, QueueError> {
        if let Command::Push(_) = command {
            self.check_memory()?;
        }
        // A queue that does not exist has a fixed reply, unless the command would create the queue.
        if let Some(reply_without_queue) = command.without_queue()
            && self.is_unused().await?
        {
            return Ok(reply_without_queue);
        }
        // The last argument is a hold that would fence the command. These commands need none.
        self.store.submit(queue, command, None).await
    }

    pub async fn push_all(&self, queue: &str, pushes: Vec<Command>) -> Vec<Result<Reply, QueueError>> {
        match self.check_memory() {
            Ok(()) => self.store.submit_all(queue, pushes).await,
            Err(error) => vec![Err(error.into()); pushes.len()],
        }
    }

    /// Fails while a node is near its memory limit. Only pushes check this, because the other commands free memory.
    pub fn check_memory(&self) -> Result<(), SubmitError> {
        Ok(self.store.cluster().check_memory()?)
    }

    /// See `Queue::full_name`.
    pub fn full_name<'a>(&'a self, queue: &'a Arc<str>) -> &'a Arc<str> {
        if self.has_own_machine() { queue } else { &self.name }
    }

    pub fn has_own_machine(&self) -> bool {
        self.own_machine.is_some()
    }

    /// Whether this crate's state machine was never used, so that nodes may still run without it.
    async fn is_unused(&self) -> Result<bool, QueueError> {
        let Some(machine) = &self.own_machine else { return Ok(false) };
        if self.was_used.load(Ordering::Relaxed) {
            return Ok(false);
        }
        // The local read may be stale, so a linearizable read must confirm a "no".
        let is_used = machine.read_local(Machine::is_used) == Ok(true)
            || machine.read(Machine::is_used).await.map_err(not_committed)?;
        if is_used {
            self.was_used.store(true, Ordering::Relaxed);
        }
        Ok(!is_used)
    }
}

impl Drop for QueueService {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

/// Converts the error of the read in `is_unused`. The caller has submitted a command, so it expects a `SubmitError`.
fn not_committed(error: ReadError) -> SubmitError {
    SubmitError::NotCommitted(match error {
        ReadError::NoLeader { reason } => Refused::NoLeader { reason },
        ReadError::Overloaded => Refused::Overloaded,
        ReadError::ShuttingDown => Refused::ShuttingDown,
        ReadError::Failed { reason } => Refused::Failed { reason },
        // The usual case is `ReadError::Behind`, which has no counterpart. `NoLeader` also tells the caller to try
        // again.
        _ => Refused::NoLeader { reason: "this node has not caught up".to_owned() },
    })
}

fn table() -> Table {
    Table::new("queue", "Queues")
        .gauge("delayed", "The jobs that wait for their time or for a retry.")
        .gauge("ready", "The jobs that wait for a slot or for their key.")
        .gauge("oldest_seconds", "How long the oldest ready job has been ready.")
        .gauge("running", "The jobs that a worker has.")
        .gauge("slots", "The slots of all workers.")
        .gauge("dead", "The jobs that have no attempt left.")
        .counter("finished", "The jobs that have finished.")
        .counter("failed", "The attempts that have failed.")
        .gauge("bytes", "The size with which the queue counts towards its limit.")
        .gauge("paused", "Whether the queue is paused.")
        .counter("interrupted", "The attempts that a stop has cut short, on nodes with a grace period.")
}

/// The name of each queue, with its values in the order of `table`. A node that has not caught up yet shows no queue.
fn rows(store: &dyn QueueStore) -> Vec<(String, Vec<u64>)> {
    let now = store.cluster().wall_time();
    let mut rows = Vec::new();
    // The closure must return a `bool`, which only `wait_for` uses.
    let _ = store.read_local(&mut |queues: &dyn Backlogs| {
        for (name, queue) in queues.all() {
            let Counts { delayed, ready, oldest, running, slots, dead, finished, failed, bytes, is_paused } =
                queue.counts(now);
            let values = [delayed, ready, oldest.as_secs(), running, slots, dead, finished, failed, bytes];
            rows.push((name.to_owned(), [&values[..], &[is_paused.into()]].concat()));
        }
        true
    });
    let kv = store.cluster().kv();
    for (name, values) in &mut rows {
        values.push(interruptions::read(&kv, name));
    }
    rows
}
