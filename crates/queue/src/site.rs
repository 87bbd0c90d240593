//! What all handles of the queues in one state machine share: the way to the log, the keeper and the metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use slimcluster::metrics::{ShownTable, Table};
use slimcluster::{Refused, Replicated, Status, SubmitError};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::home::Home;
use crate::new_job::wall_time;
use crate::state::{Backlogs, Command, Counts, Machine, Reply};
use crate::{QueueError, keeper};

/// Nodes that start together attach their state machines at about the same time.
const OTHERS_ATTACH_WITHIN: Duration = Duration::from_secs(2);

pub(crate) struct Site {
    pub home: Arc<dyn Home>,
    /// Our own state machine, and whether a command may go to it.
    first_use: Option<(Replicated<Machine>, AtomicBool)>,
    keeper: AbortHandle,
    _table: ShownTable,
}

impl Site {
    /// `name` tells this site from the others of the cluster.
    pub fn new(home: Arc<dyn Home>, name: &str, own_machine: Option<Replicated<Machine>>) -> Arc<Self> {
        let keeper = tokio::spawn(keeper::keep(Arc::clone(&home), format!("slimcluster/keeper/{name}"))).abort_handle();
        let shown = Arc::clone(&home);
        let table = home.cluster().show_table(table(), move || rows(&*shown));
        let first_use = own_machine.map(|machine| (machine, AtomicBool::new(false)));
        Arc::new(Site { home, first_use, keeper, _table: table })
    }

    pub async fn submit(&self, queue: &str, command: Command) -> Result<Reply, QueueError> {
        self.check_all_nodes().await?;
        self.home.submit(queue, command, None).await
    }

    /// The log refuses a command that some node cannot read. But it does not ask a node without any state machine, such
    /// as an agent of an earlier release. That node would stop applying at the first command.
    pub async fn check_all_nodes(&self) -> Result<(), QueueError> {
        let Some((machine, is_checked)) = self.first_use.as_ref().filter(|(_, done)| !done.load(Ordering::Relaxed))
        else {
            return Ok(());
        };
        if !machine.read(Machine::is_used).await? {
            let mut status = machine.cluster().watch_status();
            let is_everywhere = |status: &Status| !status.voters.is_empty() && nodes_without_queues(status).is_empty();
            if !matches!(timeout(OTHERS_ATTACH_WITHIN, status.wait_for(is_everywhere)).await, Ok(Some(_))) {
                let nodes = nodes_without_queues(&status.current());
                let refused = if nodes.is_empty() { Refused::ShuttingDown } else { Refused::Unreadable { nodes } };
                return Err(SubmitError::from(refused).into());
            }
        }
        is_checked.store(true, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

fn nodes_without_queues(status: &Status) -> Vec<String> {
    let mut names = [&status.voters[..], &status.learners].concat();
    let nodes = status.machines.iter().filter(|machine| machine.name == Machine::NAME).flat_map(|it| &it.nodes);
    for node in nodes.filter(|node| node.version.is_some()) {
        // Two nodes may have the same name.
        names.iter().position(|name| *name == node.name).map(|at| names.remove(at));
    }
    names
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
}

/// A node that has not caught up yet shows no queue.
fn rows(home: &dyn Home) -> Vec<(String, Vec<u64>)> {
    let (now, mut rows) = (wall_time(SystemTime::now()), Vec::new());
    let _ = home.read_local(&mut |queues: &dyn Backlogs| {
        for (name, queue) in queues.all() {
            let Counts { delayed, ready, oldest, running, slots, dead, finished, failed, bytes, is_paused } =
                queue.counts(now);
            let values = [delayed, ready, oldest.as_secs(), running, slots, dead, finished, failed, bytes];
            rows.push((name.to_owned(), [&values[..], &[is_paused.into()]].concat()));
        }
        true
    });
    rows
}
