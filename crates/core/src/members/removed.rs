//! A removed node is no longer a member. A node that runs says so itself. For a node that was stopped or dead, gossip
//! only knows that it is missing. So each node shows it as left, by its own log.

use crate::io::{Event, Member, MemberState};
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

    /// Whether the configuration or a member has changed since the last look.
    pub(super) fn must_look(&self, raft: &Raft) -> bool {
        self.seen != Some(raft.configured_at()) && raft.committed_configuration().is_some()
    }

    /// Returns an event for each of `members` that is missing, and that the committed configuration no longer has.
    pub(super) fn look(&mut self, raft: &Raft, own: NodeId, mut members: Vec<Member>) -> Vec<Event> {
        self.seen = Some(raft.configured_at());
        self.members.retain(|id, _| members.iter().any(|member| member.id == *id));
        members.retain(|member| {
            let is_missing =
                member.state == MemberState::Dead || member.restarting && member.state != MemberState::Left;
            is_missing && member.meta.consensus && member.id != own && !raft.configuration().contains(member.id)
        });
        for member in &members {
            self.members.insert(member.id, member.generation);
        }
        members.into_iter().map(|member| Event::Left(self.show(member))).collect()
    }
}
