//! Shows nodes that were removed from the Raft configuration as having left.
//!
//! A running node announces by gossip that it leaves. A node that is stopped or dead cannot, so gossip would show it as
//! dead or restarting until it is forgotten. Therefore each node compares such members with the configuration in its
//! own log, and reports the removed ones as `Left`.

use crate::base::sorted::VecMap;
use crate::io::{Event, Member, MemberState};
use crate::raft::Raft;
use crate::{Generation, LogId, NodeId};

#[derive(Debug, Default)]
pub(super) struct Removed {
    /// The removed nodes, each with its last generation (start counter). A node that starts again is no longer hidden.
    members: VecMap<NodeId, Generation>,
    /// The configuration entry at the last check. It is `None` if a member has changed since.
    checked_at: Option<LogId>,
}

impl Removed {
    /// The member as the application must see it.
    pub(super) fn show(&self, member: Member) -> Member {
        if self.contains(&member) { Member { state: MemberState::Left, restarting: false, ..member } } else { member }
    }

    /// Returns the event that the application gets instead of `event`. Events about a removed node are hidden. If the
    /// node runs again, it is reported as joined.
    pub(super) fn filter(&mut self, event: Event) -> Option<Event> {
        let Some(member) = event.member() else { return Some(event) };
        self.checked_at = None;
        if self.contains(member) {
            return None;
        }
        Some(if self.members.remove(&member.id).is_some() { Event::Joined(member.clone()) } else { event })
    }

    fn contains(&self, member: &Member) -> bool {
        let runs = member.state == MemberState::Alive && !member.restarting;
        !runs && self.members.get(&member.id) == Some(&member.generation)
    }

    /// Whether the configuration or a member has changed since the last check.
    pub(super) fn needs_check(&self, raft: &Raft) -> bool {
        self.checked_at != Some(raft.configured_at()) && raft.committed_configuration().is_some()
    }

    /// Returns a `Left` event for each of `members` that is dead or restarting, and that the committed configuration no
    /// longer has.
    pub(super) fn find_newly_removed(&mut self, raft: &Raft, own: NodeId, mut members: Vec<Member>) -> Vec<Event> {
        self.checked_at = Some(raft.configured_at());
        // Forget the removed nodes that the member list no longer has.
        self.members.retain(|id, _| members.iter().any(|member| member.id == *id));
        members.retain(|member| {
            let is_missing =
                member.state == MemberState::Dead || member.restarting && member.state != MemberState::Left;
            // A member that takes no part in consensus was never in the configuration.
            is_missing && member.meta.consensus && member.id != own && !raft.configuration().contains(member.id)
        });
        for member in &members {
            self.members.insert(member.id, member.generation);
        }
        members.into_iter().map(|member| Event::Left(self.show(member))).collect()
    }
}
