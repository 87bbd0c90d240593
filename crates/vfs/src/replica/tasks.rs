//! The work of a replica beside its connections. It moves commands and time, and decides nothing.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use slimcluster::metrics::ShownTable;
use slimcluster::{ProblemKind, Refused, Status, SubmitError, log};
use slimcluster_pages::{Command, CommitId, Host, Instant, PageError};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::{Replica, figures};
use crate::shell;

/// A command is tried again for this time, which covers several elections.
const SUBMIT_FOR: Duration = Duration::from_secs(3);
/// The same for a commit whose failure would leave a connection stuck. The node forgets a command after this time.
const LONG_RETRIES_FOR: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(50);
const RESULTS_READ_EVERY: Duration = Duration::from_millis(10);
/// A refusal ends by itself when the other nodes stop writing, so no event announces that.
const REFUSALS_READ_EVERY: Duration = Duration::from_millis(500);

pub(super) struct Signals {
    began: std::time::Instant,
    sender: Notify,
    checkpoint: Notify,
    pub head: watch::Sender<CommitId>,
}

impl Signals {
    pub fn new() -> Arc<Self> {
        Arc::new(Signals {
            began: std::time::Instant::now(),
            sender: Notify::new(),
            checkpoint: Notify::new(),
            head: Default::default(),
        })
    }
}

impl Host for Signals {
    fn now(&self) -> Instant {
        Instant::ZERO + self.began.elapsed()
    }

    fn wake_sender(&self) {
        self.sender.notify_one();
    }

    fn wake_checkpoint(&self) {
        self.checkpoint.notify_one();
    }

    fn on_repair(&self, damage: &str) {
        log!(ERROR, "{damage}. This node replaces the file from its memory, but check its disk");
    }

    fn on_version(&self, head: CommitId) {
        self.head.send_if_modified(|last| std::mem::replace(last, head) != head);
    }
}

/// Shows the database to operators.
pub(super) fn show(replica: &Arc<Replica>) -> ShownTable {
    let shells = shell::Shells::new(Arc::clone(replica));
    let of_rows = Arc::clone(replica);
    let rows = move || vec![(of_rows.name().to_owned(), figures::row(&of_rows))];
    let shown = replica.cluster().show_table(figures::table(), rows);
    shown.with_actions(move |action| shell::answer(Arc::clone(&shells), action))
}

/// Keeps the replica alive and shown until the node has stopped.
pub(super) async fn run(replica: Arc<Replica>, _shown: ShownTable) {
    let tasks = [
        tokio::spawn(send_commands(Arc::clone(&replica))),
        tokio::spawn(run_checkpoints(Arc::clone(&replica))),
        tokio::spawn(report_refusals(Arc::clone(&replica))),
        tokio::spawn(follow_status(Arc::clone(&replica))),
        tokio::spawn(figures::follow_migrations(Arc::clone(&replica))),
    ];
    replica.cluster().stopping().await;
    replica.pages.on_stopping();
    replica.cluster().stopped().await;
    replica.pages.on_stopped();
    tasks.iter().for_each(tokio::task::JoinHandle::abort);
}

async fn send_commands(replica: Arc<Replica>) {
    loop {
        if let Some(command) = replica.pages.poll_command() {
            tokio::spawn(submit(Arc::clone(&replica), command));
        }
        let woken = replica.signals.sender.notified();
        match replica.pages.poll_timeout() {
            Some(due) => drop(timeout(due.since(replica.now()), woken).await),
            None => woken.await,
        }
    }
}

/// After a success, the store has already told the writers.
async fn submit(replica: Arc<Replica>, command: Command) {
    let serial = command.serial;
    let result = match command.mark.map(|mark| replica.marked.take(mark)) {
        None => submit_unmarked(&replica, command).await,
        Some(Some(submit)) => submit(command).await,
        // Its owner has given it up. It must not go without its note and its fence.
        Some(None) => Err(PageError::Displaced),
    };
    if let Err(error) = result {
        replica.pages.on_failure(serial, &error);
    }
}

async fn submit_unmarked(replica: &Replica, command: Command) -> Result<(), PageError> {
    if replica.pages.figures().bytes == 0 {
        wait_for_builds(replica).await?;
    }
    let began = replica.now();
    let attempt = || replica.machine.submit_within(SUBMIT_FOR, command.clone());
    let mut result = unhurried(replica, attempt()).await;
    while result.is_err() && replica.needs_long_retries() && replica.now().since(began) < LONG_RETRIES_FOR {
        sleep(PAUSE).await;
        result = match result {
            Err(SubmitError::Unknown { id }) => replica.machine.resubmit(id).await,
            Err(SubmitError::NotCommitted(_)) => attempt().await,
            _ => break,
        };
    }
    result.map_err(|error| match error {
        SubmitError::NotCommitted(refused) => PageError::Unavailable(replica.with_problems(refused)),
        SubmitError::Unknown { .. } => PageError::Unknown(replica.with_problems("no majority has answered in time")),
        error => PageError::Unknown(error.to_string()),
    })
}

/// Begins `work` at once, and looks at many results together. A success needs nothing of this thread, but would wake it
/// twice.
async fn unhurried<T>(replica: &Replica, mut work: impl Future<Output = T> + Unpin) -> T {
    if let Poll::Ready(result) = Pin::new(&mut work).poll(&mut Context::from_waker(Waker::noop())) {
        return result;
    }
    let every = RESULTS_READ_EVERY.as_micros() as u64;
    sleep(Duration::from_micros(2 * every - replica.now().as_micros() % every)).await;
    work.await
}

/// Even a refused command would give the log a format that release 0.1.2 cannot open.
async fn wait_for_builds(replica: &Replica) -> Result<(), PageError> {
    let began = replica.now();
    loop {
        let nodes = replica.machine.nodes_without_pages();
        if nodes.is_empty() {
            return Ok(());
        }
        if replica.now().since(began) >= SUBMIT_FOR {
            replica.report_refusal(&nodes);
            return Err(PageError::Unavailable(replica.with_problems(Refused::Unreadable { nodes })));
        }
        sleep(PAUSE).await;
    }
}

/// Tells the node whether the pages refuse writes.
async fn report_refusals(replica: Arc<Replica>) {
    loop {
        sleep(REFUSALS_READ_EVERY).await;
        replica.forget_old_refusal();
        let text = || format!("this slow copy refuses writes to {:?}, so that the others stay quick", replica.name());
        replica.report_problem(ProblemKind::SlowWriter, replica.pages.figures().is_refusing.then(text));
    }
}

async fn follow_status(replica: Arc<Replica>) {
    let mut status = replica.cluster().watch_status();
    let mut are_forwarded = replica.requests.are_forwarded.subscribe();
    let mut term = None;
    loop {
        let Status { leader, condition, .. } = status.current();
        replica.pages.allow(condition.sql_writes());
        if leader.as_ref().is_some_and(|leader| term.replace(leader.term) != Some(leader.term)) {
            replica.pages.on_new_leader();
        }
        replica.pages.set_home(*are_forwarded.borrow_and_update() && leader.is_some_and(|leader| leader.is_self));
        tokio::select! {
            changed = status.changed() => if changed.is_none() { return },
            _ = are_forwarded.changed() => {}
        }
    }
}

async fn run_checkpoints(replica: Arc<Replica>) {
    loop {
        replica.signals.checkpoint.notified().await;
        let pages = Arc::clone(&replica.pages);
        // The store takes the remaining steps itself when it needs their result, and reports their errors.
        let _ = replica.background.run_blocking(move || while pages.step_checkpoint() {}).await;
    }
}
