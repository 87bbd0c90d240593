//! The background tasks of a replica: the sender, the checkpoints, the metrics, and the link to the node's status.
//!
//! They only pass commands, time and status changes on. `slimcluster-pages` makes the decisions.

use std::sync::Arc;
use std::time::Duration;

use slimcluster::ProblemKind;
use slimcluster::internal::SqlWrites;
use slimcluster::metrics::ShownTable;
use tokio::time::sleep;

use super::sender::Sender;
use super::standing::Standing;
use super::{Replica, metrics};
use crate::shell;

/// A slow node's refusal of writes ends by itself when the other nodes stop writing, so no event announces that.
const REFUSALS_READ_EVERY: Duration = Duration::from_millis(500);

/// Registers the database's metrics, and the actions behind `slimcluster sql`.
pub(super) fn show(replica: &Arc<Replica>) -> ShownTable {
    let shells = shell::Shells::new(Arc::clone(replica));
    let of_rows = Arc::clone(replica);
    let rows = move || vec![(of_rows.name().to_owned(), metrics::row(&of_rows))];
    let shown = replica.cluster().show_table(metrics::table(), rows);
    shown.with_read_only_actions(&["read"]).with_actions(move |action| shell::answer(Arc::clone(&shells), action))
}

/// Runs the tasks, and keeps the replica and its row in the metrics alive, until the node has stopped.
pub(super) async fn run(replica: Arc<Replica>, _shown: ShownTable) {
    let tasks = [
        tokio::spawn(Sender::run(Arc::clone(&replica))),
        tokio::spawn(run_checkpoints(Arc::clone(&replica))),
        tokio::spawn(follow_status(Arc::clone(&replica))),
        tokio::spawn(metrics::follow_migrations(Arc::clone(&replica))),
    ];
    replica.cluster().stopping().await;
    // From now on, the node holds the write token only while it writes, so that the others need not take it over.
    replica.pages.on_stopping();
    replica.cluster().stopped().await;
    // This fails all connections that still wait for the write lock or for a commit.
    replica.pages.on_stopped();
    tasks.iter().for_each(tokio::task::JoinHandle::abort);
}

/// Shows a health problem while this node refuses writes because it is slow. Returns whether any refusal is shown.
fn report_refusals(replica: &Replica) -> bool {
    // This is another problem: that of a write which was refused because some nodes lack the database.
    let is_recent = replica.keep_recent_refusal();
    let is_refusing = replica.pages.figures().is_refusing;
    let text = || format!("this slow node refuses writes to {:?}, so that the others stay quick", replica.name());
    replica.report_problem(ProblemKind::SlowWriter, is_refusing.then(text));
    is_recent || is_refusing
}

/// Tells the writers which writes the node's health allows, when a leader is elected, and whether this node is the
/// *home*: the leader to which the other nodes forward their writes. The home keeps the write token while it is idle.
async fn follow_status(replica: Arc<Replica>) {
    let mut standing = replica.standing.clone();
    let mut are_forwarded = replica.are_writes_forwarded.subscribe();
    let mut term = None;
    loop {
        let Standing { writes, leader_term, is_leader } = *standing.borrow_and_update();
        replica.pages.allow(writes);
        // After an election, a silent holder of the write token was probably the old leader, and loses it sooner.
        if leader_term.is_some() && leader_term != term {
            term = leader_term;
            replica.pages.on_new_leader();
        }
        replica.pages.set_home(*are_forwarded.borrow_and_update() && is_leader);
        // A node may have a thousand databases, so a sound one sets no timer.
        let may_refuse = report_refusals(&replica) || writes != SqlWrites::All;
        tokio::select! {
            () = sleep(REFUSALS_READ_EVERY), if may_refuse => {}
            () = replica.signals.refusal.notified() => {}
            changed = standing.changed() => if changed.is_err() { return },
            _ = are_forwarded.changed() => {}
        }
    }
}

/// Moves committed blocks into the database file, whenever the store has begun a checkpoint.
async fn run_checkpoints(replica: Arc<Replica>) {
    loop {
        replica.signals.checkpoint.notified().await;
        let pages = Arc::clone(&replica.pages);
        // The store takes the remaining steps itself when it needs their result, and reports their errors.
        let _ = replica.background.run_blocking(move || while pages.step_checkpoint() {}).await;
    }
}
