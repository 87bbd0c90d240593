//! Tells an extension that passes requests on by messages when a member no longer answers.

use super::leader_view::LeaderSource;
use super::locator::wait_until_stable;
use crate::{Cluster, MemberState, NodeId};

/// Whether the member has not answered this node for about an election timeout.
pub fn is_silent(cluster: &Cluster, member: NodeId) -> bool {
    LeaderSource::link(cluster, member).is_silent
}

/// Ends when the member has stayed silent or suspect for half a second more, and does not lead. A leader that is only
/// busy keeps its role.
pub async fn lasting_silence(cluster: &Cluster, member: NodeId) {
    // A killed process leaves no link that could fall silent.
    let is_suspect = || cluster.shared().view().peer(member).is_some_and(|peer| peer.state == MemberState::Suspect);
    let leads = || cluster.leader().is_some_and(|leader| leader.id == member);
    wait_until_stable(|| (is_silent(cluster, member) || is_suspect()) && !leads()).await;
}
