//! Dissemination, or gossip: which updates the next datagram carries. An update says that a member is alive, suspect,
//! dead or has left. An *accusation* is an update that does not say alive.
//!
//! Every datagram carries updates. While some are waiting, a node also sends them to a few random members: at once, and
//! then five times per probe interval.
//!
//! The queue has one slot per member, so it is never longer than the member table. A newer update replaces an older
//! one. A datagram is filled in this order:
//!
//! 1. this node's update about itself
//! 2. its opinion about the receiver, so that an accused member learns of the accusation immediately
//! 3. another node's accusation against the receiver, or updates that refute the receiver's own accusations
//! 4. all other updates, beginning with those that were sent least often

use std::collections::BTreeSet;

use super::{Body, MemberState, Message, Output, Swim, Update};
use crate::base::mutants::mutant;
use crate::base::sorted::VecMap;
use crate::{Instant, NodeId};

/// Updates that are to be sent a few more times.
#[derive(Debug, Default)]
pub(super) struct GossipQueue {
    slots: VecMap<NodeId, Slot>,
    /// Sorted by the number of transmissions, then by age. Invariant: one entry per slot.
    order: BTreeSet<(u32, u64, NodeId)>,
    /// The number of updates that were ever queued.
    pushed: u64,
    /// The earliest time for the next round of gossip.
    gossip_at: Instant,
}

/// The queued update about one member.
#[derive(Clone, Copy, Debug)]
struct Slot {
    /// How often the update was sent.
    sent: u32,
    /// The value of `GossipQueue::pushed` when the update was queued. A lower one is older.
    stamp: u64,
    /// The member's record (its name, address and metadata) is sent too.
    with_record: bool,
}

impl GossipQueue {
    /// Queues the current opinion about `id` as a new update.
    pub(super) fn push(&mut self, id: NodeId, with_record: bool) {
        let before = self.remove(id);
        // If a record is still to be sent, the newer update must contain it too.
        let with_record = with_record || before.is_some_and(|slot| slot.with_record);
        self.pushed += 1;
        self.insert(id, Slot { sent: 0, stamp: self.pushed, with_record });
    }

    pub(super) fn contains(&self, id: NodeId) -> bool {
        self.slots.contains_key(&id)
    }

    /// Counts a transmission of the update about `id`. Removes the update when it was sent `limit` times.
    fn sent(&mut self, id: NodeId, limit: u32) {
        if let Some(slot) = self.remove(id)
            && slot.sent + 1 < limit
            && !mutant!(UpdateSentOnce)
        {
            self.insert(id, Slot { sent: slot.sent + 1, ..slot });
        }
    }

    pub(super) fn remove_member(&mut self, id: NodeId) {
        self.remove(id);
    }

    fn insert(&mut self, id: NodeId, slot: Slot) {
        self.slots.insert(id, slot);
        self.order.insert((slot.sent, slot.stamp, id));
    }

    fn remove(&mut self, id: NodeId) -> Option<Slot> {
        let slot = self.slots.remove(&id)?;
        self.order.remove(&(slot.sent, slot.stamp, id));
        Some(slot)
    }

    /// The subjects of the queued updates, least often sent first. The flag says whether the record is sent too.
    fn waiting(&self) -> impl Iterator<Item = (NodeId, bool)> {
        let with_record = |id| self.slots.get(id).is_some_and(|slot| slot.with_record);
        self.order.iter().map(move |(_, _, id)| (*id, with_record(id)))
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let order: BTreeSet<_> = self.slots.iter().map(|(id, slot)| (slot.sent, slot.stamp, *id)).collect();
        if order == self.order { Ok(()) } else { Err("the gossip queue's order and its slots disagree".into()) }
    }
}

/// Chooses the updates that a datagram carries before the queued ones: items 1 to 3 of the order above.
#[derive(Default)]
pub(super) struct PriorityUpdates {
    /// The receiver, if its id is known.
    pub(super) to: Option<NodeId>,
    /// Include this node's update about itself, because the receiver may not know this node.
    pub(super) introduce: bool,
    /// Include this node's opinion about the receiver, because the receiver uses an outdated generation (start
    /// counter).
    pub(super) correct: bool,
    /// Another node's accusation against the receiver, or updates that refute the receiver's own accusations.
    pub(super) urgent: Vec<Update>,
}

impl Swim {
    /// `None` without news, or without a member to tell it.
    pub(super) fn gossip_deadline(&self) -> Option<Instant> {
        let has_news = !self.queue.slots.is_empty() && self.table.present() > 0 && !mutant!(GossipSkipped);
        if has_news { Some(self.queue.gossip_at.max(self.now)) } else { None }
    }

    /// Sends the waiting updates to a few random members, if a round of gossip is due.
    pub(super) fn on_gossip_timeout(&mut self) {
        if self.gossip_deadline().is_none_or(|at| at > self.now) {
            return;
        }
        self.queue.gossip_at = self.now + self.options.gossip_interval();
        for id in self.probe.order.sample(GOSSIP_MEMBERS, &mut self.rng) {
            // A member has no direct address while another node answers there.
            let Some(to) = self.direct_address(id) else { continue };
            let priority = PriorityUpdates { to: Some(id), ..PriorityUpdates::default() };
            let (message, _) = self.compose(Body::Gossip, priority, self.options.datagram_bytes_max);
            if !message.updates.is_empty() {
                // Gossip gets no answer, so it needs no padding.
                self.outputs.push_back(Output::Send { to, message, bytes_min: 0 });
            }
        }
    }

    /// Builds a message to `priority.to` and fills it with updates up to `bytes_max`. Also returns the bytes left.
    pub(super) fn compose(&mut self, body: Body, priority: PriorityUpdates, bytes_max: usize) -> (Message, usize) {
        let mut message = Message { body, updates: Vec::new() };
        let bytes_max = if mutant!(DatagramUnbounded) { 60_000 } else { bytes_max };
        // The sizer measures the encoded parts of a datagram.
        let mut left = bytes_max.saturating_sub((self.sizer.head)(&message.body));
        let count_max = self.options.piggyback_updates_max.unwrap_or(usize::MAX);
        // How often an update is sent before it leaves the queue. It grows with the size of the cluster.
        let limit = self.options.retransmits_max(self.present());

        // The limit on the number of updates does not apply to the few that come first.
        if priority.introduce || self.queue.contains(self.own.id) {
            self.queue.sent(self.own.id, limit);
            self.add(&mut message, &mut left, self.own.update(self.now));
        }
        if let Some((id, entry)) = priority.to.and_then(|id| Some((id, self.table.get(id)?)))
            && (priority.correct || entry.known.key.rank != MemberState::Alive)
        {
            // The receiver knows its own record, so the update carries only the opinion.
            let update = entry.update(id, false, self.now);
            self.add(&mut message, &mut left, Update { record: None, ..update });
        }
        for update in priority.urgent {
            self.add(&mut message, &mut left, update);
        }

        let mut sent = Vec::new();
        let mut too_long = 0;
        for (id, with_record) in self.queue.waiting() {
            if message.updates.len() >= count_max || too_long == TOO_LONG_MAX {
                break;
            }
            // The receiver knows itself best. Its update counts as sent, or gossip between two members would never end.
            if Some(id) == priority.to {
                sent.push(id);
                continue;
            }
            // Skip updates that were added above.
            if id == self.own.id || message.updates.iter().any(|update| update.id == id) {
                continue;
            }
            let Some(entry) = self.table.get(id) else { continue };
            let update = entry.update(id, with_record, self.now);
            let bytes = (self.sizer.update)(&update);
            if bytes <= left {
                left -= bytes;
                message.updates.push(update);
                sent.push(id);
            } else {
                too_long += 1;
            }
        }
        for id in sent {
            self.queue.sent(id, limit);
        }
        (message, left)
    }

    /// Appends `update` if it fits into the `left` bytes. Returns whether it did.
    pub(super) fn add(&self, message: &mut Message, left: &mut usize, update: Update) -> bool {
        let bytes = (self.sizer.update)(&update);
        let fits = bytes <= *left;
        if fits {
            *left -= bytes;
            message.updates.push(update);
        }
        fits
    }
}

/// The members that get the news in one round. They pass it on at once, so one round reaches about 94 % of a cluster.
const GOSSIP_MEMBERS: usize = 3;
/// A datagram counts as full when this many updates did not fit.
const TOO_LONG_MAX: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_sent_goes_first_and_each_only_so_often() {
        let mut queue = GossipQueue::default();
        let waiting = |queue: &GossipQueue| queue.waiting().map(|(id, _)| id.0).collect::<Vec<_>>();
        for id in [3, 1, 2] {
            queue.push(NodeId(id), false);
        }
        assert_eq!(waiting(&queue), [3, 1, 2]);
        queue.sent(NodeId(3), 2);
        assert_eq!(waiting(&queue), [1, 2, 3]);
        queue.sent(NodeId(3), 2);
        assert_eq!(waiting(&queue), [1, 2]);
        queue.sent(NodeId(1), 2);
        queue.push(NodeId(1), false);
        assert_eq!(waiting(&queue), [2, 1]);
        queue.check().unwrap();
    }

    #[test]
    fn a_record_on_its_way_survives_a_newer_opinion() {
        let mut queue = GossipQueue::default();
        queue.push(NodeId(1), true);
        queue.push(NodeId(1), false);
        assert_eq!(queue.waiting().collect::<Vec<_>>(), [(NodeId(1), true)]);
    }
}
