//! Detects diverging replicas of an on-disk state machine.
//!
//! Once a second, each node sends its *bookmark* to its peers: the position of its last applied command, with a digest
//! of the changes up to there. A peer with another digest at the same position causes the health problem
//! `replicas_differ`.

use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::machine::disk::Comparison;
use tokio::time::{MissedTickBehavior, interval};

use super::Bookmark;
use crate::driver::DiskThread;
use crate::services::{RuntimeWatch, difference};
use crate::spawn::boxed;
use crate::{Cluster, Message, MessageError, NodeId, Problem, ProblemKind};

const SEND_EVERY: Duration = Duration::from_secs(1);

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
        let mut ticks = interval(SEND_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                message = heard.next() => match message {
                    Some(Message::Heard { from, bytes }) => {
                        if let Ok(bookmark) = Bookmark::from_bytes(&bytes) {
                            comparison.on_bookmark(clock.now(), &thread.backlog, from, bookmark);
                        }
                    }
                    Some(Message::Missed { .. }) => {}
                    None => return watch.end(),
                },
                _ = ticks.tick() => {
                    let own = thread.availability.borrow().readable;
                    // `own` is `None` while the state is unreadable, and nothing is sent then.
                    for (peer, own) in peers(&cluster).into_iter().zip(own.iter().cycle()) {
                        // The next tick sends it again.
                        let _ = cluster.send(peer, &topic, own.to_bytes());
                    }
                    let names = |are_equal| cluster.shared().names_of(&comparison.peers(clock.now(), are_equal));
                    let [others, equals] = [false, true].map(names);
                    let text = difference(&name, others, equals);
                    thread.health().difference = text.map(|text| Problem::new(ProblemKind::ReplicasDiffer, text));
                }
            }
        }
    }));
    Ok(())
}

/// The other voters and learners.
fn peers(cluster: &Cluster) -> Vec<NodeId> {
    let view = cluster.shared().view.load();
    view.configuration.nodes().iter().map(|node| node.id).filter(|id| *id != view.own).collect()
}
