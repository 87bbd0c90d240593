//! [`Standing`]: the few facts of a node's status that its replicas follow.
//!
//! Each new database changes the status, and the status lists all databases. If each replica watched it, the work of
//! attaching would grow with the cube of their number. So one thread per node watches, and wakes the replicas only if
//! these facts change.

use std::sync::Mutex;
use std::thread;

use slimcluster::internal::SqlWrites;
use slimcluster::{Cluster, Status};
use tokio::sync::watch;

use super::background::{block_on, system};
use crate::Error;
use crate::base::lock;

/// The nodes that have such a thread.
static WATCHED: Mutex<Vec<(Cluster, watch::Receiver<Standing>)>> = Mutex::new(Vec::new());

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Standing {
    /// The writes that the node's health allows.
    pub writes: SqlWrites,
    /// The term of the leader, while one is known.
    pub leader_term: Option<u64>,
    pub is_leader: bool,
}

impl Standing {
    /// The channel closes when the node has stopped.
    pub fn watch(node: &Cluster) -> Result<watch::Receiver<Standing>, Error> {
        let mut watched = lock(&WATCHED);
        // A restarted node has the id of its predecessor.
        let is_meant = |other: &Cluster| other.node_id() == node.node_id() && !other.is_stopped();
        if let Some((_, receiver)) = watched.iter().find(|(other, _)| is_meant(other)) {
            return Ok(receiver.clone());
        }
        let mut statuses = node.watch_status();
        let (sender, receiver) = watch::channel(Standing::of(&statuses.current()));
        let follow = move || {
            while let Some(status) = block_on(statuses.changed()) {
                let new = Standing::of(&status);
                sender.send_if_modified(|standing| std::mem::replace(standing, new) != new);
            }
            let own = sender.subscribe();
            lock(&WATCHED).retain(|(_, receiver)| !receiver.same_channel(&own));
        };
        thread::Builder::new().name("vfs-status".to_owned()).spawn(follow).map_err(system)?;
        watched.push((node.unowned(), receiver.clone()));
        Ok(receiver)
    }

    fn of(Status { leader, condition, .. }: &Status) -> Self {
        Standing {
            writes: condition.sql_writes(),
            leader_term: leader.as_ref().map(|leader| leader.term.0),
            is_leader: leader.as_ref().is_some_and(|leader| leader.is_self),
        }
    }
}

#[cfg(test)]
mod tests {
    use slimcluster::testing::TestCluster;

    use super::*;

    #[tokio::test]
    async fn all_replicas_of_a_node_share_one_channel_until_it_stops() {
        let mut nodes = TestCluster::start(1, |node| async move { Ok(Standing::watch(&node)?) }).await.unwrap();
        let mut first = nodes[0].clone();
        assert!(first.same_channel(&Standing::watch(nodes.node(0)).unwrap()));
        first.wait_for(|standing| standing.is_leader).await.unwrap();
        nodes.restart(0).await.unwrap();
        assert!(!first.same_channel(&nodes[0]));
        while first.changed().await.is_ok() {}
        assert!(lock(&WATCHED).iter().all(|(_, receiver)| !receiver.same_channel(&first)));
    }
}
