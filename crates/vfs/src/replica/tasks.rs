//! The background tasks of a replica: the sender, the checkpoints, the metrics, and the link to the node's status.
//!
//! They only pass commands, time and status changes on. `slimcluster-pages` makes the decisions.

use std::sync::Arc;
use std::time::Duration;

use slimcluster::ProblemKind;
use slimcluster::internal::SqlWrites;

use tokio::time::sleep;

use super::sender::Sender;
use super::standing::Standing;
use super::{Replica, metrics};
use crate::base::lock;

/// A slow node's refusal of writes ends by itself when the other nodes stop writing, so no event announces that.
const REFUSALS_READ_EVERY: Duration = Duration::from_millis(500);

/// Runs the tasks, and keeps the replica alive, until the database is removed or the node has stopped. `is_shown` says
/// whether the metrics have a row for it.
pub(super) fn start(replica: &Arc<Replica>, is_shown: bool) {
    let (replica, runtime) = (Arc::clone(replica), &replica.background.runtime);
    let tasks = [
        Some(runtime.spawn(Sender::run(Arc::clone(&replica)))),
        Some(runtime.spawn(run_checkpoints(Arc::clone(&replica)))),
        Some(runtime.spawn(follow_status(Arc::clone(&replica)))),
        is_shown.then(|| runtime.spawn(metrics::follow_migrations(Arc::clone(&replica)))),
    ];
    runtime.spawn(async move {
        tokio::select! {
            () = wait_for_stop(&replica) => {}
            () = wait_for_removal(&replica) => replica.on_removed(),
        }
        tasks.iter().flatten().for_each(tokio::task::JoinHandle::abort);
        // The shells refer to the replica.
        lock(&replica.shells).take();
        replica.node.forget(&replica);
    });
}

async fn wait_for_stop(replica: &Replica) {
    replica.cluster().stopping().await;
    // From now on, the node holds the write token only while it writes, so that the others need not take it over.
    replica.pages.on_stopping();
    replica.cluster().stopped().await;
    // This fails all connections that still wait for the write lock or for a commit.
    replica.pages.on_stopped();
}

async fn wait_for_removal(replica: &Replica) {
    replica.machine.ended().await;
    if !replica.is_removed() {
        std::future::pending().await
    }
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
    let mut standing = replica.node.standing.clone();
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
        // A node may have thousands of databases, so a sound one sets no timer.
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
        let _turn = replica.node.checkpoints.acquire().await;
        let pages = Arc::clone(&replica.pages);
        // The store takes the remaining steps itself when it needs their result, and reports their errors.
        let _ = replica.background.run_blocking(move || while pages.step_checkpoint() {}).await;
    }
}
