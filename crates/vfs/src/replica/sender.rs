//! Submits the commands of `slimcluster-pages` to the Raft log, and retries them across elections.
//!
//! # Retries and unknown outcomes
//!
//! New attempts for a command begin for 3 s. A command that was certainly not committed is submitted again. A command
//! with an unknown outcome is *resubmitted* under its old id, so that the log applies it at most once. If the time ends
//! without a result, `Pages::on_failure` gets `Unavailable` in the first case, and `Unknown` in the second.
//! `writers/mod.rs` in `slimcluster-pages` tells what follows from that. The time is 2 min for all unmarked commands of
//! the replica while any of its connections waits for a commit whose error the driver would ignore.
//!
//! # The fast path
//!
//! A usual commit never wakes the thread of the replica. The connection submits the command on its own thread, and the
//! store, which applies the log to the files, wakes it when the command is applied. The result of the submission
//! matters only after a failure. So the sender task polls the submissions later, many together, on a timer.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use std::time::Duration;

use slimcluster::internal::Catalog;
use slimcluster::{Refused, SubmitError};
use slimcluster_pages::{Command, Instant, PageError};
use tokio::runtime::Handle;
use tokio::task::coop::unconstrained;
use tokio::time::{sleep, timeout};

use super::Replica;
use crate::base::lock;

/// A command is tried again for this time, which covers several elections.
const SUBMIT_FOR: Duration = Duration::from_secs(3);
/// The same while the replica has a commit whose driver would ignore the error. The node forgets a command's id after
/// this time.
const LONG_RETRIES_FOR: Duration = Duration::from_secs(120);
/// A running node attaches a new database of another one within this time.
const ATTACHED_WITHIN: Duration = Duration::from_secs(2);
/// Without the catalog, each new database costs time for each earlier one.
const ORDINARY_MAX: usize = 1_000;
/// The backoff between two attempts.
const PAUSE: Duration = Duration::from_millis(50);
/// A submission of this age gets a task that reads its result. The timer waits twice as long, to take many at once.
const RESULTS_READ_EVERY: Duration = Duration::from_millis(10);

/// The submissions that no task polls yet, the oldest first. `slimcluster-pages` limits the commands in flight.
type UnpolledSubmissions = VecDeque<Submission>;

struct Submission {
    sent: Instant,
    future: Pin<Box<dyn Future<Output = ()> + Send>>,
}

pub(super) struct Sender {
    replica: Arc<Replica>,
    /// This lock also keeps the commands in order.
    unpolled: Mutex<UnpolledSubmissions>,
}

impl Sender {
    pub async fn run(replica: Arc<Replica>) {
        let sender = Arc::new(Sender { replica: Arc::clone(&replica), unpolled: Mutex::default() });
        replica.signals.sender.get_or_init(|| Arc::downgrade(&sender));
        loop {
            let woken = replica.signals.commands.notified();
            match sender.poll() {
                Some(due) => drop(timeout(due.since(replica.now()), woken).await),
                None => woken.await,
            }
        }
    }

    /// Sends the next command on the caller's thread. Returns false if that is not possible now.
    pub fn try_send(&self) -> bool {
        // The destructor of a thread-local value may commit. Tokio would then panic on this thread.
        if Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed()) {
            return false;
        }
        let Ok(mut unpolled) = self.unpolled.try_lock() else { return false };
        let _timers = self.replica.background.runtime.enter();
        self.send_next(&mut unpolled);
        true
    }

    /// Sends the next command, and gives older submissions a task each. Returns when the next call is due.
    fn poll(&self) -> Option<Instant> {
        // The test sends the commands and ends the waits. A command that it holds back would be due again and again.
        #[cfg(test)]
        if self.replica.signals.manual_clock.now().is_some() {
            return None;
        }
        let mut unpolled = lock(&self.unpolled);
        self.send_next(&mut unpolled);
        let now = self.replica.now();
        let old = unpolled.partition_point(|submission| now.since(submission.sent) >= RESULTS_READ_EVERY);
        for submission in unpolled.drain(..old) {
            tokio::spawn(submission.future);
        }
        let next_read = unpolled.front().map(|submission| submission.sent + 2 * RESULTS_READ_EVERY);
        self.replica.pages.poll_timeout().into_iter().chain(next_read).min()
    }

    fn send_next(&self, unpolled: &mut UnpolledSubmissions) {
        #[cfg(test)]
        if self.replica.signals.manual_clock.now().is_some() {
            return;
        }
        let Some(command) = self.replica.pages.poll_command() else { return };
        // A *marked* command is one that a `Database` of `slimcluster-sqlite` submits with its own function. Its caller
        // needs the result, so it gets a task at once.
        let is_result_awaited = command.mark.is_some();
        // Without `unconstrained`, a caller's task that has used up tokio's budget could make the first poll do
        // nothing.
        let mut submission = Box::pin(unconstrained(submit(Arc::clone(&self.replica), command)));
        // The first poll puts the command into the queue of the node.
        if submission.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
            return;
        }
        if is_result_awaited {
            tokio::spawn(submission);
        } else {
            unpolled.push_back(Submission { sent: self.replica.now(), future: submission });
        }
    }
}

/// Submits one command, and reports a failure to the writers. After a success, the store has already told them.
async fn submit(replica: Arc<Replica>, command: Command) {
    let serial = command.serial;
    let result = match command.mark.map(|mark| replica.marked.take(mark)) {
        None => submit_unmarked(&replica, command).await,
        Some(Some(submit)) => submit(command).await,
        // A marked command is submitted by its `Database`, which has given this one up. It must not go without the data
        // and the fencing token that the `Database` would add.
        Some(None) => Err(PageError::Displaced),
    };
    if let Err(error) = result {
        replica.pages.on_failure(serial, &error);
    }
}

/// Submits an ordinary command, with the retries that the head of this file describes.
async fn submit_unmarked(replica: &Replica, command: Command) -> Result<(), PageError> {
    if replica.pages.figures().bytes == 0 {
        wait_until_all_nodes_attach(replica).await?;
    }
    let began = replica.now();
    let attempt = || replica.machine.submit_within(SUBMIT_FOR, command.clone());
    let mut result = attempt().await;
    // `submit_within` has already retried for `SUBMIT_FOR`. The retries go on only while some connection waits for a
    // commit whose error its driver would ignore. That flag covers the whole replica, so the commands of other
    // connections go on, too.
    while result.is_err() && replica.needs_long_retries() && replica.now().since(began) < LONG_RETRIES_FOR {
        sleep(PAUSE).await;
        result = match result {
            Err(SubmitError::Unknown { id }) => replica.machine.resubmit(id).await,
            Err(SubmitError::NotCommitted(_)) => attempt().await,
            _ => break,
        };
    }
    result.map_err(|error| match error {
        SubmitError::NotCommitted(_) if replica.is_removed() => PageError::Removed,
        SubmitError::NotCommitted(refused) => PageError::Unavailable(replica.with_problems(refused)),
        SubmitError::Unknown { .. } => PageError::Unknown(replica.with_problems("no majority has answered in time")),
        error => PageError::Unknown(error.to_string()),
    })
}

/// Holds back the commands of an empty database until all nodes can read them. The catalog spares that wait, but it
/// ends the way back to the last release. So it comes into force only if the database could not do without it.
async fn wait_until_all_nodes_attach(replica: &Replica) -> Result<(), PageError> {
    let began = replica.now();
    loop {
        let nodes = replica.machine.nodes_without_database();
        let waited = replica.now().since(began);
        let needs_catalog = replica.node.count() > ORDINARY_MAX || !nodes.is_empty() && waited >= ATTACHED_WITHIN;
        if let (true, Some(catalog), Some(_)) = (needs_catalog, replica.node.catalog.get(), &replica.slot)
            && !catalog.is_in_force()
            && catalog.nodes_without().is_empty()
            && catalog.bring_into_force().await.is_ok()
        {
            return Ok(());
        }
        // With the catalog, the command itself waits for the creation of the database.
        if nodes.is_empty() || replica.slot.is_some() && replica.node.catalog.get().is_some_and(Catalog::is_in_force) {
            return Ok(());
        }
        if waited >= SUBMIT_FOR {
            replica.report_refusal(&nodes);
            return Err(PageError::Unavailable(replica.with_problems(Refused::Unreadable { nodes })));
        }
        sleep(PAUSE).await;
    }
}
