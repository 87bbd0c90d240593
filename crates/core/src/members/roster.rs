//! The *roster*: membership by a static list of addresses, without SWIM.
//!
//! A member counts as alive while it has a *link* (a connection) to this node. It introduces itself in the *greeting*,
//! the first message on a link. Without a link it is suspect, and after 5 s dead.

use std::time::Duration;

use crate::base::sorted::{VecMap, VecSet};
use crate::io::{Event, Member, MemberState};
use crate::wire::message::Hello;
use crate::{Instant, NodeId};

/// A suspected member without a link is declared dead after this time.
const DEAD_AFTER: Duration = Duration::from_secs(5);
/// How often the links of living members are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Roster {
    members: VecMap<NodeId, Member>,
    /// The most members. It exceeds the limit on links, so at this size some member has no link and can be evicted.
    members_max: usize,
    events: Vec<Event>,
    next_check: Option<Instant>,
    /// All members are dead.
    is_isolated: bool,
}

/// The member that a greeting describes.
pub(super) fn member_from_greeting(hello: &Hello, now: Instant) -> Member {
    Member {
        id: hello.from,
        name: hello.name.clone(),
        address: hello.address,
        generation: hello.generation,
        meta: hello.meta.clone(),
        state: MemberState::Alive,
        restarting: false,
        joined_at: now,
        last_seen: now,
    }
}

impl Roster {
    /// Up to `strangers_max` nodes outside the Raft configuration may have a link in each direction. The further 256
    /// places are for the nodes of the configuration.
    pub(super) fn new(strangers_max: usize) -> Self {
        Roster { members_max: 2 * strangers_max + 256, ..Roster::default() }
    }

    /// Handles a greeting. `linked` returns the nodes that have a link to this node or from it.
    pub(super) fn on_greeting(&mut self, now: Instant, hello: &Hello, linked: impl FnOnce() -> VecSet<NodeId>) {
        if !self.members.contains_key(&hello.from)
            && self.members.len() >= self.members_max
            && !self.make_room(&linked())
        {
            return;
        }
        let member = member_from_greeting(hello, now);
        if std::mem::take(&mut self.is_isolated) {
            self.events.push(Event::Reconnected);
        }
        self.next_check.get_or_insert(now + CHECK_INTERVAL);
        match self.members.get_mut(&hello.from) {
            None => {
                self.events.push(Event::Joined(member.clone()));
                self.members.insert(hello.from, member);
            }
            Some(known) => {
                let known_before = known.clone();
                *known = Member { joined_at: known_before.joined_at, ..member };
                let event: Option<fn(Member) -> Event> = match known_before.state {
                    MemberState::Dead => Some(Event::Joined),
                    _ if known_before.state != MemberState::Alive || known_before.generation != known.generation => {
                        Some(Event::StatusChanged)
                    }
                    _ if known_before.address != known.address => Some(Event::AddressChanged),
                    _ => None,
                };
                self.events.extend(event.map(|event| event(known.clone())));
                if known_before.meta != known.meta {
                    self.events.push(Event::MetaChanged(known.clone()));
                }
            }
        }
    }

    /// Forgets the unlinked member that has been silent longest. Returns false if all members have links.
    fn make_room(&mut self, linked: &VecSet<NodeId>) -> bool {
        let gone =
            self.members.values().filter(|member| !linked.contains(&member.id)).min_by_key(|member| member.last_seen);
        let gone = gone.map(|member| member.id).and_then(|id| self.members.remove(&id));
        if let Some(member) = gone.clone().filter(|member| member.state != MemberState::Dead) {
            self.events.push(Event::Failed(Member { state: MemberState::Dead, ..member }));
        }
        gone.is_some()
    }

    /// Removes a node that belongs to another cluster.
    pub(super) fn forget(&mut self, id: NodeId) {
        let member = self.members.remove(&id).filter(|member| member.state != MemberState::Dead);
        self.events.extend(member.map(|member| Event::Left(Member { state: MemberState::Left, ..member })));
    }

    pub(super) fn on_message(&mut self, now: Instant, id: NodeId) {
        if let Some(member) = self.members.get_mut(&id) {
            member.last_seen = now;
        }
    }

    pub(super) fn on_link_lost(&mut self, now: Instant, id: NodeId) {
        if let Some(member) = self.members.get_mut(&id).filter(|member| member.state == MemberState::Alive) {
            member.state = MemberState::Suspect;
            member.last_seen = now;
            self.events.push(Event::Suspected(member.clone()));
        }
    }

    /// Checks the links itself, because no event reports a member that disappears before this node has dialled back.
    pub(super) fn handle_timeout(&mut self, now: Instant, is_linked: impl Fn(NodeId) -> bool) {
        if self.next_check.is_some_and(|at| at <= now) {
            self.next_check = Some(now + CHECK_INTERVAL);
            let alive = self.members.values().filter(|member| member.state == MemberState::Alive);
            let gone: Vec<NodeId> = alive.map(|member| member.id).filter(|id| !is_linked(*id)).collect();
            gone.into_iter().for_each(|id| self.on_link_lost(now, id));
        }
        for member in self.members.values_mut() {
            if member.state == MemberState::Suspect && now.since(member.last_seen) >= DEAD_AFTER {
                member.state = MemberState::Dead;
                self.events.push(Event::Failed(member.clone()));
            }
        }
        let is_alone = !self.members.is_empty() && self.members().all(|member| member.state == MemberState::Dead);
        if is_alone && !std::mem::replace(&mut self.is_isolated, true) {
            self.events.push(Event::Isolated);
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let suspects = self.members.values().filter(|member| member.state == MemberState::Suspect);
        suspects.map(|member| member.last_seen + DEAD_AFTER).chain(self.next_check).min()
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub(super) fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LogId;
    use crate::io::Meta;
    use crate::{Generation, Nonce};

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    fn on_greeting(now: Instant) -> Roster {
        let mut roster = Roster::new(1);
        roster.on_greeting(
            now,
            &Hello {
                cluster_id: "roster".to_owned(),
                uuid: None,
                from: NodeId(2),
                to: None,
                name: "n2".to_owned(),
                address: ([10, 0, 0, 2], 7_000).into(),
                generation: Generation(1),
                nonce: Nonce(1),
                last: LogId::default(),
                format_max: None,
                protocol: 0,
                meta: Meta::default(),
                bootstrap: None,
            },
            VecSet::new,
        );
        roster
    }

    fn state(roster: &Roster) -> MemberState {
        roster.members().next().unwrap().state
    }

    #[test]
    fn a_member_that_was_heard_and_has_no_link_is_dead_in_time() {
        let mut roster = on_greeting(at(0));
        assert_eq!(roster.poll_timeout(), Some(at(1_000)));
        roster.handle_timeout(at(1_000), |_| false);
        assert_eq!(state(&roster), MemberState::Suspect);
        roster.handle_timeout(at(6_000), |_| false);
        assert_eq!(state(&roster), MemberState::Dead);
        assert_eq!(roster.take_events().last(), Some(&Event::Isolated));
    }

    #[test]
    fn a_quiet_member_with_a_link_stays_alive() {
        let mut roster = on_greeting(at(0));
        for second in 1..60 {
            roster.handle_timeout(at(second * 1_000), |_| true);
            assert!(roster.poll_timeout().unwrap() > at(second * 1_000));
        }
        assert_eq!(state(&roster), MemberState::Alive);
    }
}
