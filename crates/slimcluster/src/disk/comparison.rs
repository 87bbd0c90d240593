//! Detects diverging replicas of an on-disk state machine.
//!
//! Once a second, each node sends its *bookmark* to its peers: the position of its last applied command, with a digest
//! of the changes up to there. A peer with another digest at the same position causes the health problem
//! `replicas_differ`.

use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::machine::disk::Comparison;
use tokio::time::{MissedTickBehavior, interval_at};

use super::Bookmark;
use crate::base::spawn::boxed;
use crate::driver::DiskThread;
use crate::services::{RuntimeWatch, difference};
use crate::{Cluster, Message, MessageError, NodeId, Problem, ProblemKind};

const SEND_EVERY: Duration = Duration::from_secs(1);
/// All machines of a node send at multiples of this time, so that their messages share turns and system calls.
const SHARED_TICK: Duration = Duration::from_millis(100);

pub(super) fn start(cluster: &Cluster, name: &str, thread: &Arc<DiskThread>) -> Result<(), MessageError> {
    let topic = format!("slimcluster/digest/{name}");
    let mut heard = cluster.subscribe(&topic)?;
    // Reports a problem if the tokio runtime drops this task. That covers the tasks of `transfer.rs`, too, because they
    // run on the same runtime.
    let watch = RuntimeWatch::new(cluster, format!("the exchange of {name:?} with the other nodes"));
    let cluster = cluster.unowned();
    let name = name.to_owned();
    let thread = Arc::clone(thread);
    tokio::spawn(boxed(async move {
        let mut comparison = Comparison::default();
        let clock = cluster.shared().clock();
        let first = Instant::from_micros(clock.now().as_micros().next_multiple_of(SHARED_TICK.as_micros() as u64));
        let mut ticks = interval_at(clock.at(first), SEND_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            tokio::select! {
                message = heard.next() => match message {
                    Some(Message::Heard { from, bytes }) => {
                        if let Ok(bookmark) = Bookmark::from_bytes(&bytes) {
                            // The backlog, the machine's queue of commands, also has this node's recent bookmarks to
                            // compare with.
                            comparison.on_bookmark(clock.now(), &thread.backlog, from, bookmark);
                        }
                    }
                    // The subscription has overflowed. The peers send their bookmarks again in a second.
                    Some(Message::Missed { .. }) => {}
                    // The node has stopped, so the end of this task is no problem.
                    None => return watch.end(),
                },
                _ = ticks.tick() => {
                    // This node has no bookmark while its state is unreadable.
                    let own_bookmark = thread.availability.borrow().readable;
                    if let Some(bookmark) = own_bookmark {
                        for peer in peers(&cluster) {
                            // A failure does no harm, because the next tick sends the bookmark again.
                            let _ = cluster.send(peer, &topic, bookmark.to_bytes());
                        }
                    }
                    // The names of the peers whose digests equal this node's (`true`), or differ from it (`false`).
                    let mut names = |are_equal| cluster.shared().names_of(&comparison.peers(clock.now(), are_equal));
                    let differing_peers = names(false);
                    let equal_peers = names(true);
                    // The text of the health problem, or `None` if no peer differs.
                    let text = difference(&name, differing_peers, equal_peers);
                    thread.health().replica_difference =
                        text.map(|text| Problem::new(ProblemKind::ReplicasDiffer, text));
                }
            }
        }
    }));
    Ok(())
}

/// The other voters and learners.
fn peers(cluster: &Cluster) -> Vec<NodeId> {
    let view = cluster.shared().view();
    view.configuration.nodes().iter().map(|node| node.id).filter(|id| *id != view.own).collect()
}
