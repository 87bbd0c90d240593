//! A removed node is no longer a member. A node that runs says so itself. For a node that was stopped or dead, gossip
//! only knows that it is missing. So each node shows it as left, by its own log.

use super::io::{Event, Member, MemberState};
use super::node::Node;
use crate::raft::Raft;
use crate::sorted::VecMap;
use crate::{Generation, LogId, NodeId};

#[derive(Debug, Default)]
pub(super) struct Removed {
    /// The last process start of each.
    members: VecMap<NodeId, Generation>,
    /// The configuration of the last look. `None` if a member has changed since.
    seen: Option<LogId>,
}

impl Removed {
    pub(super) fn show(&self, member: Member) -> Member {
        if self.contains(&member) { Member { state: MemberState::Left, restarting: false, ..member } } else { member }
    }

    /// Returns the event that the application gets for this one.
    pub(super) fn filter(&mut self, event: Event) -> Option<Event> {
        let Some(member) = event.member() else { return Some(event) };
        self.seen = None;
        if self.contains(member) {
            return None;
        }
        Some(if self.members.remove(&member.id).is_some() { Event::Joined(member.clone()) } else { event })
    }

    fn contains(&self, member: &Member) -> bool {
        let runs = member.state == MemberState::Alive && !member.restarting;
        !runs && self.members.get(&member.id) == Some(&member.generation)
    }
}

impl Node {
    pub(super) fn look_for_removed(&mut self) {
        let raft = self.raft.as_ref().filter(|raft| self.removed.seen != Some(raft.configured_at()));
        let Some(configuration) = raft.and_then(Raft::committed_configuration).filter(|_| self.caught_up.is_some())
        else {
            return;
        };
        let mut members = self.members();
        self.removed.members.retain(|id, _| members.iter().any(|member| member.id == *id));
        members.retain(|member| {
            let is_missing =
                member.state == MemberState::Dead || member.restarting && member.state != MemberState::Left;
            is_missing && member.meta.consensus && member.id != self.identity.node && !configuration.contains(member.id)
        });
        for member in members {
            let (id, generation) = (member.id, member.generation);
            self.on_member_event(Event::Left(Member { state: MemberState::Left, restarting: false, ..member }));
            self.removed.members.insert(id, generation);
        }
        self.removed.seen = self.raft.as_ref().map(Raft::configured_at);
    }
}
