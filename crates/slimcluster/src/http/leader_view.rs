//! The part of the status that delegation needs: this node, and the leader.

use http::HeaderValue;
use slimcluster_core::{ClusterUuid, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::headers;
use crate::Leader;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LeaderView {
    pub cluster: Option<ClusterUuid>,
    pub own: NodeId,
    pub leader: Option<Leader>,
    /// The reason why this node waits.
    pub waiting: Option<String>,
}

impl LeaderView {
    pub fn is_led_here(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.is_self)
    }

    /// Returns the header that names this node, if it leads and `addressee` names its cluster, id and term.
    pub fn echo_if_addressed(&self, addressee: &HeaderValue) -> Option<HeaderValue> {
        let cluster = self.cluster?;
        let leader = self.leader.as_ref().filter(|leader| leader.is_self && leader.id == self.own)?;
        let is_me = *addressee == headers::addressee(cluster, self.own, leader.term);
        is_me.then(|| headers::echo(self.own, leader.term))
    }
}

pub(super) trait LeaderSource: Send + Sync + 'static {
    fn leader_view(&self) -> LeaderView;
    /// Returns a receiver whose value changes after every change of the view.
    fn changes(&self) -> watch::Receiver<u64>;
}

/// Waits until there is a leader that can be asked, or until `deadline`.
pub(super) async fn wait_for_leader(source: &dyn LeaderSource, deadline: Instant) -> LeaderView {
    let mut changes = source.changes();
    loop {
        changes.mark_unchanged();
        let view = source.leader_view();
        // A leader without an HTTP address cannot be asked. Gossip needs a moment to spread the address.
        let found = view.cluster.is_some()
            && view.leader.as_ref().is_some_and(|leader| leader.is_self || leader.http.is_some());
        if found {
            return view;
        }
        match timeout_at(deadline, changes.changed()).await {
            Ok(Ok(())) => {}
            // The deadline has passed, or the node has stopped and nothing will change any more.
            Ok(Err(_)) | Err(_) => return source.leader_view(),
        }
    }
}
