//! The probe: a node pings one member per interval. Without an answer, it asks others to ping the member. If they get
//! no answer either, it suspects the member (SWIM paper, 3.1 and 4.3).
//!
//! The nodes that ping on behalf of another one are its *relays*. A *round* is the probe of one member. A *generation*
//! counts the starts of a member's process, so a ping that names it detects a restart.

use std::net::SocketAddr;
use std::time::Duration;

use super::dissemination::PriorityUpdates;
use super::table::Entry;
use super::{Body, MemberState, Seq, Swim};
use crate::base::mutants::mutant;
use crate::base::random::Random;
use crate::base::sorted::VecMap;
use crate::{Generation, Instant, NodeId};

/// The members that are alive or suspect, in random order. They are shuffled again after the last one. Every member is
/// probed within 2n - 1 intervals. In the worst case, a member is first in one order and last in the next.
#[derive(Debug, Default)]
pub(super) struct ProbeOrder {
    order: Vec<NodeId>,
    /// The next member to probe. Invariant: at most `order.len()`.
    cursor: usize,
}

impl ProbeOrder {
    /// Inserts a member at a random position after the cursor. At an earlier position, the member would not be probed
    /// until the next shuffle.
    pub(super) fn insert(&mut self, id: NodeId, rng: &mut Random) {
        // The `+ 1` allows the position after the last member, too.
        let unprobed = (self.order.len() - self.cursor) as u64;
        self.order.insert(self.cursor + rng.below(unprobed + 1) as usize, id);
    }

    pub(super) fn remove(&mut self, id: NodeId) {
        if let Some(at) = self.order.iter().position(|other| *other == id) {
            self.order.remove(at);
            // The later members have moved up by one, so the cursor must follow them.
            self.cursor -= usize::from(at < self.cursor);
        }
    }

    /// Makes `id` the next to be probed, if it is in the order.
    pub(super) fn prefer(&mut self, id: NodeId) {
        if self.order.contains(&id) {
            self.remove(id);
            self.order.insert(self.cursor, id);
        }
    }

    fn next(&mut self, rng: &mut Random) -> Option<NodeId> {
        if self.cursor >= self.order.len() {
            rng.shuffle(&mut self.order);
            self.cursor = 0;
        }
        let id = self.order.get(self.cursor).copied()?;
        self.cursor += 1;
        Some(id)
    }

    /// Draws `count` different members, or all if there are fewer.
    pub(super) fn sample(&self, count: usize, rng: &mut Random) -> Vec<NodeId> {
        let mut drawn = Vec::new();
        while drawn.len() < count.min(self.order.len()) {
            drawn.extend(rng.pick(&self.order).copied().filter(|id| !drawn.contains(id)));
        }
        drawn
    }

    pub(super) fn members(&self) -> &[NodeId] {
        &self.order
    }
}

/// The probe of one member.
#[derive(Debug)]
pub(super) struct Round {
    seq: Seq,
    target: NodeId,
    generation: Generation,
    address: SocketAddr,
    /// The members that were asked to ping the target. An `Ack` counts only from them and from the target.
    relays: Vec<NodeId>,
    is_answered: bool,
    /// The round has already got extra time.
    is_delayed: bool,
    /// When to ask others to ping the target. `None` after they were asked.
    indirect_at: Option<Instant>,
    ends_at: Instant,
}

/// A ping on behalf of another member.
#[derive(Debug)]
struct Relay {
    target: NodeId,
    origin: SocketAddr,
    origin_seq: Seq,
    /// The maximum size, in bytes, of the answer to the member that asked for the ping.
    room: usize,
    expires_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Probe {
    pub(super) order: ProbeOrder,
    pub(super) round: Option<Round>,
    /// When the next round begins; `None` during a round, or without members.
    next_at: Option<Instant>,
    relays: VecMap<Seq, Relay>,
    /// How many more probes have failed than succeeded lately (Lifeguard's local health).
    pub(super) awareness: u32,
}

impl Probe {
    /// The next timer of the probe. Pings for other members need none, because the next `PingReq` removes the expired
    /// ones.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let Some(round) = &self.round else { return self.next_at };
        let indirect = if round.is_answered { None } else { round.indirect_at };
        Some(indirect.map_or(round.ends_at, |at| at.min(round.ends_at)))
    }

    /// How late the end of the round is; zero if the round has already got extra time.
    pub(super) fn lateness(&self, now: Instant) -> Duration {
        let open = self.round.as_ref().filter(|round| !round.is_answered && !round.is_delayed);
        open.map_or(Duration::ZERO, |round| now.since(round.ends_at))
    }

    /// The event loop stood still for `lateness`. The round gets that time back. It also lasts at least `grace` from
    /// now, because unread answers may be waiting. The round gets `grace` only once, so that a loop that is always late
    /// still finds failures.
    pub(super) fn delay(&mut self, now: Instant, lateness: Duration, grace: Duration) {
        if let Some(round) = self.round.as_mut().filter(|round| !round.is_answered) {
            round.ends_at += lateness;
            if !round.is_delayed {
                round.is_delayed = true;
                round.ends_at = round.ends_at.max(now + grace);
            }
        }
    }
}

impl Swim {
    /// Starts at a random moment, so that nodes that were started together do not probe together.
    pub(super) fn start_probing(&mut self) {
        if self.probe.round.is_none() && self.probe.next_at.is_none() {
            let wait = self.rng.duration(Duration::ZERO, self.options.probe_interval);
            self.probe.next_at = Some(self.now + wait);
        }
    }

    pub(super) fn on_probe_timeout(&mut self) {
        if let Some(round) = &self.probe.round
            && round.ends_at <= self.now
        {
            self.end_round();
        }
        if self.probe.next_at.is_some_and(|at| at <= self.now) {
            self.begin_round();
        }
        if let Some(round) = &self.probe.round
            && !round.is_answered
            && round.indirect_at.is_some_and(|at| at <= self.now)
        {
            self.ask_others();
        }
    }

    fn begin_round(&mut self) {
        self.probe.next_at = None;
        let Some(target) = self.probe.order.next(&mut self.rng) else { return };
        let found = self.table.get(target).and_then(|entry| Some((entry.address()?, entry.known.key.generation)));
        let Some((address, generation)) = found else {
            // Every member in the probe order should have an address. Skip one that does not.
            self.probe.next_at = Some(self.now + self.options.probe_interval);
            return;
        };
        let seq = self.next_seq();
        let mut indirect_at = self.now + self.options.probe_timeout;
        if let Some(to) = self.direct_address(target) {
            self.ping(to, target, generation, seq);
        } else {
            // Another node has this address now. Ask the other members immediately, because they may know the target's
            // new address.
            indirect_at = self.now;
        }
        self.probe.round = Some(Round {
            seq,
            target,
            generation,
            address,
            relays: Vec::new(),
            is_answered: false,
            is_delayed: false,
            indirect_at: Some(indirect_at),
            ends_at: self.now + self.options.probe_interval,
        });
    }

    /// Asks up to k others to ping the target, and pings it again. One lost datagram must not cause a suspicion.
    fn ask_others(&mut self) {
        let Some(Round { seq, target, generation, address, .. }) = self.probe.round else { return };
        // Do not ask a member that now has the target's old address. Its ping would only reach itself.
        let is_helpful = |entry: &Entry| entry.state() == MemberState::Alive && entry.address() != Some(address);
        let helpful = |id: &NodeId| *id != target && self.table.get(*id).is_some_and(is_helpful);
        let mut relays: Vec<NodeId> = self.probe.order.members().iter().copied().filter(helpful).collect();
        self.rng.shuffle(&mut relays);
        relays.truncate(if mutant!(IndirectProbesSkipped) { 0 } else { self.options.indirect_probes });
        for relay in &relays {
            if let Some(to) = self.table.get(*relay).and_then(|entry| entry.address()) {
                let priority = PriorityUpdates { to: Some(*relay), ..PriorityUpdates::default() };
                self.send(to, Body::PingReq { seq, target }, priority);
            }
        }
        if let Some(mut to) = self.direct_address(target) {
            self.ping(to, target, generation, seq);
            // After a container restarts, NAT may still lead the advertised port to the old one, and our pings keep
            // that entry alive. The new container then sends from another port, and only that port leads to it.
            if let Some(port) = self.table.get(target).and_then(|entry| entry.source_port) {
                to.set_port(port);
                self.ping(to, target, generation, seq);
            }
        }
        if let Some(round) = &mut self.probe.round {
            round.relays = relays;
            round.indirect_at = None;
        }
    }

    /// Ends the round. A target that has not answered becomes a suspect.
    fn end_round(&mut self) {
        let Some(round) = self.probe.round.take() else { return };
        // The next round begins now. Rounds missed while the event loop stood still are skipped.
        self.probe.next_at = Some(self.now);
        if round.is_answered {
            self.probe.awareness = self.probe.awareness.saturating_sub(1);
        } else {
            self.probe.awareness = (self.probe.awareness + 1).min(AWARENESS_MAX);
            self.suspect(round.target, round.generation);
            // Many failures may mean that this node itself is cut off (see `isolation.rs`).
            self.count_failed_probe(round.target);
            self.review_isolation();
        }
        // They may also mean that most members have died (see `roll_call.rs`).
        self.advance_roll_call();
    }

    pub(super) fn ping(&mut self, to: SocketAddr, target: NodeId, generation: Generation, seq: Seq) {
        let priority = PriorityUpdates { to: Some(target), ..PriorityUpdates::default() };
        self.send(to, Body::Ping { seq, target: Some((target, generation)) }, priority);
    }

    /// Where to ping `id`; `None` if its address now belongs to another node or to this one.
    pub(super) fn direct_address(&self, id: NodeId) -> Option<SocketAddr> {
        let entry =
            self.table.get(id).filter(|entry| entry.address_stale_until.is_none_or(|until| until <= self.now))?;
        entry.address().filter(|address| *address != self.own.record.address)
    }

    /// Passes an `Ack` to the sender of the ping: a probe, a relayed probe, the check of an address from a multicast
    /// announcement (`sync.rs`), the mass ping after many failures (`roll_call.rs`), or this node's shutdown
    /// (`goodbye.rs`).
    pub(super) fn on_ack(&mut self, sender: NodeId, seq: Seq) {
        let is_ours = |round: &&mut Round| {
            let is_asked = round.target == sender || round.relays.contains(&sender);
            round.seq == seq && (is_asked || mutant!(PingTargetIgnored))
        };
        if let Some(round) = self.probe.round.as_mut().filter(is_ours) {
            let is_first = !std::mem::replace(&mut round.is_answered, true);
            let target = round.target;
            self.mark_seen(target);
            // An answer proves that this node is not isolated.
            if is_first {
                self.on_answer();
            }
        } else if let Some(relay) =
            self.probe.relays.get(&seq).filter(|relay| relay.target == sender || mutant!(PingTargetIgnored))
        {
            let origin = relay.origin;
            let origin_seq = relay.origin_seq;
            let room = relay.room;
            self.probe.relays.remove(&seq);
            // This answers a ping on behalf of another member, so pass the `Ack` on.
            // The range is the allowed length in bytes: no padding, and at most the limit that `on_ping_req` has noted.
            self.send_within(0..=room, origin, Body::Ack { seq: origin_seq }, PriorityUpdates::default());
        } else {
            // Each of these ignores a `seq` that is not its own.
            self.on_introduced(sender, seq);
            self.on_roll_call_ack(sender, seq);
            self.on_goodbye_ack(sender, seq);
        }
    }

    /// A ping has reached the wrong node, or its target has restarted.
    pub(super) fn on_gone(&mut self, sender: NodeId, seq: Seq) {
        let Some(round) = self.probe.round.as_mut().filter(|round| round.seq == seq && !round.is_answered) else {
            // The ping may have been one for another member, which then gets no `Ack`.
            self.probe.relays.remove(&seq);
            return;
        };
        let target = round.target;
        let address = round.address;
        if sender == target {
            // The target has restarted. Its record came with this message and is already merged.
            round.is_answered = true;
            self.mark_seen(target);
        } else {
            // Another node has the target's address. Ask the other members now, unless they were already asked.
            round.indirect_at = round.indirect_at.map(|_| self.now);
            // Treat the address as stale only for a while. It may be correct, and the network may have delivered the
            // ping to the wrong node.
            let until = self.now + self.options.probe_interval * STALE_INTERVALS;
            self.table.note(target, |entry| {
                if entry.address() == Some(address) {
                    entry.address_stale_until = Some(until);
                }
            });
        }
        // A `Gone` is an answer too, so it proves that this node is not isolated.
        self.on_answer();
    }

    /// Pings `target` for another member, but only at the address in this node's own table.
    pub(super) fn on_ping_req(&mut self, origin: SocketAddr, origin_seq: Seq, target: NodeId) {
        let now = self.now;
        self.probe.relays.retain(|_, relay| relay.expires_at > now);
        if self.probe.relays.len() >= RELAYS_MAX {
            return;
        }
        let Some(entry) = self.table.get(target).filter(|entry| entry.visible) else { return };
        let Some(address) = self.direct_address(target) else { return };
        let generation = entry.known.key.generation;
        let seq = self.next_seq();
        let expires_at = now + self.options.probe_interval;
        // The later `Ack` must be no longer than this request, unless its source has proved its address.
        let room = self.amplification.room(origin);
        self.probe.relays.insert(seq, Relay { target, origin, origin_seq, room, expires_at });
        let body = Body::Ping { seq, target: Some((target, generation)) };
        self.answer(address, body, PriorityUpdates { to: Some(target), ..PriorityUpdates::default() });
    }

    fn mark_seen(&mut self, id: NodeId) {
        let now = self.now;
        self.table.note(id, |entry| entry.last_seen = now);
    }
}

/// The number of probe intervals for which an address counts as stale. Nothing is sent to it meanwhile. A suspicion
/// usually lasts longer. So a member that is suspected by mistake still hears of it, and can refute it.
const STALE_INTERVALS: u32 = 2;
/// The limit of [`Probe::awareness`]. After its network has recovered, a node needs at most this many good probes to
/// return to the usual suspicion time.
const AWARENESS_MAX: u32 = 4;
/// The most pings under way for others: enough for 64 members that each ask this node four times.
const RELAYS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_member_has_its_turn_within_2n_minus_1_intervals() {
        let mut rng = Random::new(7);
        let mut order = ProbeOrder::default();
        let n = 13;
        for id in 0..n {
            order.insert(NodeId(id), &mut rng);
        }
        let mut last: std::collections::BTreeMap<NodeId, u128> = (0..n).map(|id| (NodeId(id), 0)).collect();
        for turn in 1..10_000 {
            let id = order.next(&mut rng).unwrap();
            assert!(turn - last[&id] < 2 * n);
            last.insert(id, turn);
        }
    }

    #[test]
    fn joining_and_leaving_take_nobodys_turn() {
        let mut rng = Random::new(8);
        let mut order = ProbeOrder::default();
        for id in 0..10 {
            order.insert(NodeId(id), &mut rng);
        }
        let mut probed: Vec<NodeId> = (0..4).map(|_| order.next(&mut rng).unwrap()).collect();
        order.remove(probed[1]);
        order.insert(NodeId(10), &mut rng);
        let unprobed = *order.members().last().unwrap();
        order.remove(unprobed);
        probed.extend((0..6).map(|_| order.next(&mut rng).unwrap()));
        probed.extend([unprobed]);
        probed.sort();
        assert_eq!(probed, (0..11).map(NodeId).collect::<Vec<_>>());
    }
}
