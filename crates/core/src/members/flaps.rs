//! Flap damping. A member *flaps* if it is suspected again and again. The application then gets one event a minute,
//! with a count, instead of one for each suspicion.
//!
//! Only suspicions and their ends are held back. Applications act on deaths and restarts, so those always pass.

use std::time::Duration;

use crate::base::sorted::VecMap;
use crate::io::{Event, Member, MemberState};
use crate::{Instant, NodeId};

const PERIOD: Duration = Duration::from_secs(60);
/// A member flaps if it is suspected more often in one period. A period without a suspicion ends that.
const SUSPICIONS_MAX: u32 = 2;
/// The most members that are watched. The events of further members pass.
const MEMBERS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Flaps(VecMap<NodeId, Flap>);

/// The suspicions of one member in the current period.
#[derive(Debug)]
struct Flap {
    /// The member as its last event described it.
    member: Member,
    period_ends: Instant,
    suspicions: u32,
    is_flapping: bool,
}

impl Flaps {
    /// Returns the event that the application gets instead of `event`, or `None` if it is suppressed.
    pub(super) fn damp(&mut self, now: Instant, event: Event) -> Option<Event> {
        let Some(member) = event.member() else { return Some(event) };
        if matches!(event, Event::Suspected(_)) && self.0.len() < MEMBERS_MAX {
            let flap = Flap { member: member.clone(), period_ends: now + PERIOD, suspicions: 0, is_flapping: false };
            self.0.get_or_insert_with(member.id, || flap);
        }
        let Some(flap) = self.0.get_mut(&member.id) else { return Some(event) };
        let before = std::mem::replace(&mut flap.member, member.clone());
        // The suspicion has ended without a restart. Such an event is held back together with the suspicions.
        let is_refuted = before.state == MemberState::Suspect && before.generation == member.generation;
        match event {
            Event::Suspected(_) => flap.suspicions += 1,
            Event::StatusChanged(_) if is_refuted && !member.restarting => {}
            _ => return Some(event),
        }
        if flap.is_flapping {
            None
        } else if flap.suspicions > SUSPICIONS_MAX {
            Some(flap.report(now))
        } else {
            Some(event)
        }
    }

    /// Ends the periods that are over. Reports the members that still flap, and forgets the others.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> impl Iterator<Item = Event> {
        self.0.retain(|_, flap| flap.period_ends > now || (flap.is_flapping && flap.suspicions > 0));
        self.0.values_mut().filter(move |flap| flap.period_ends <= now).map(move |flap| flap.report(now))
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.0.values().map(|flap| flap.period_ends).min()
    }
}

impl Flap {
    /// Starts a new period, and returns the event with the count of the old one.
    fn report(&mut self, now: Instant) -> Event {
        self.is_flapping = true;
        self.period_ends = now + PERIOD;
        Event::Flapping { member: self.member.clone(), count: std::mem::take(&mut self.suspicions) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Generation;
    use crate::io::Meta;

    #[test]
    fn a_member_that_flaps_is_reported_once_a_minute_and_its_death_at_once() {
        let member = |state| Member {
            id: NodeId(2),
            name: "n2".to_owned(),
            address: ([10, 0, 0, 2], 7_000).into(),
            generation: Generation(1),
            meta: Meta::default(),
            state,
            restarting: false,
            joined_at: Instant::ZERO,
            last_seen: Instant::ZERO,
        };
        let (mut flaps, mut told) = (Flaps::default(), Vec::new());
        for second in 0..300 {
            let now = Instant::ZERO + Duration::from_secs(second);
            let event = match (second, second % 10) {
                (0..=100, 0) => Some(Event::Suspected(member(MemberState::Suspect))),
                (0..=100, 1) => Some(Event::StatusChanged(member(MemberState::Alive))),
                (105, _) => Some(Event::Failed(member(MemberState::Dead))),
                _ => None,
            };
            let event = event.and_then(|event| flaps.damp(now, event));
            let count = |event| if let Event::Flapping { count, .. } = event { count } else { 0 };
            told.extend(event.into_iter().chain(flaps.handle_timeout(now)).map(|event| (second, count(event))));
        }
        assert_eq!(told, [(0, 0), (1, 0), (10, 0), (11, 0), (20, 3), (80, 6), (105, 0), (140, 2)]);
        assert_eq!(flaps.poll_timeout(), None);
    }
}
