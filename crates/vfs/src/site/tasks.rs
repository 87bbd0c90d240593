//! The work of a site beside its connections. It moves commands and time, and decides nothing.

use std::sync::Arc;
use std::time::Duration;

use slimcluster::metrics::ShownTable;
use slimcluster::{Refused, SubmitError};
use slimcluster_pages::{Command, Host, Instant, PageError};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::{Site, figures};
use crate::shell;

/// A command is tried again for this time, which covers several elections.
const SUBMIT_FOR: Duration = Duration::from_secs(3);
/// The same for a commit whose failure would leave a connection stuck. The node forgets a command after this time.
const INSIST_FOR: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Signals {
    began: std::time::Instant,
    sender: Notify,
    checkpoint: Notify,
}

impl Signals {
    pub fn new() -> Arc<Self> {
        Arc::new(Signals { began: std::time::Instant::now(), sender: Notify::new(), checkpoint: Notify::new() })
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
}

/// Shows the database to operators.
pub(super) fn show(site: &Arc<Site>) -> ShownTable {
    let [of_rows, of_shells] = [site; 2].map(Arc::clone);
    let rows = move || vec![(of_rows.name().to_owned(), figures::row(&of_rows))];
    let shown = site.cluster().show_table(figures::table(), rows);
    shown.with_actions(move |action| shell::answer(Arc::clone(&of_shells), action))
}

/// Keeps the site alive and shown until the node has stopped.
pub(super) async fn run(site: Arc<Site>, _shown: ShownTable) {
    let tasks = [
        tokio::spawn(send_commands(Arc::clone(&site))),
        tokio::spawn(run_checkpoints(Arc::clone(&site))),
        tokio::spawn(figures::follow_migrations(Arc::clone(&site))),
    ];
    site.cluster().stopping().await;
    site.pages.on_stopping();
    site.cluster().stopped().await;
    site.pages.on_stopped();
    tasks.iter().for_each(tokio::task::JoinHandle::abort);
}

async fn send_commands(site: Arc<Site>) {
    loop {
        if let Some(command) = site.pages.poll_command() {
            tokio::spawn(submit(Arc::clone(&site), command));
        }
        let woken = site.signals.sender.notified();
        match site.pages.poll_timeout() {
            Some(due) => drop(timeout(due.since(site.now()), woken).await),
            None => woken.await,
        }
    }
}

/// After a success, the store has already told the writers.
async fn submit(site: Arc<Site>, command: Command) {
    let serial = command.serial;
    let result = match command.mark.map(|mark| site.marked.take(mark)) {
        None => submit_unmarked(&site, command).await,
        Some(Some(submit)) => submit(command).await,
        // Its owner has given it up. It must not go without its note and its fence.
        Some(None) => Err(PageError::Displaced),
    };
    if let Err(error) = result {
        site.pages.on_failure(serial, &error);
    }
}

async fn submit_unmarked(site: &Site, command: Command) -> Result<(), PageError> {
    if site.pages.figures().bytes == 0 {
        wait_for_builds(site).await?;
    }
    let (began, attempt) = (site.now(), || site.machine.submit_within(SUBMIT_FOR, command.clone()));
    let mut result = attempt().await;
    while result.is_err() && site.is_insisting() && site.now().since(began) < INSIST_FOR {
        sleep(PAUSE).await;
        result = match result {
            Err(SubmitError::Unknown { id }) => site.machine.resubmit(id).await,
            Err(SubmitError::NotCommitted(_)) => attempt().await,
            _ => break,
        };
    }
    result.map_err(|error| match error {
        SubmitError::NotCommitted(refused) => PageError::Unavailable(site.with_problems(refused)),
        SubmitError::Unknown { .. } => PageError::Unknown(site.with_problems("no majority has answered in time")),
        error => PageError::Unknown(error.to_string()),
    })
}

/// Even a refused command would give the log a format that release 164c04a1 cannot open.
async fn wait_for_builds(site: &Site) -> Result<(), PageError> {
    let began = site.now();
    loop {
        let nodes = site.machine.nodes_without_pages();
        if nodes.is_empty() {
            return Ok(());
        }
        if site.now().since(began) >= SUBMIT_FOR {
            site.machine.report_refusal(&nodes);
            return Err(PageError::Unavailable(site.with_problems(Refused::Unreadable { nodes })));
        }
        sleep(PAUSE).await;
    }
}

async fn run_checkpoints(site: Arc<Site>) {
    loop {
        site.signals.checkpoint.notified().await;
        let pages = Arc::clone(&site.pages);
        // The store takes the remaining steps itself when it needs their result, and reports their errors.
        let _ = site.background.run_blocking(move || while pages.step_checkpoint() {}).await;
    }
}
