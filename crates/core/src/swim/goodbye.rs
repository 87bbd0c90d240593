//! Graceful shutdown. A node tells the members that it leaves or restarts, so that they do not mistake its silence for
//! a failure. It pings a few of them with that news, and may stop when some have acknowledged, or after a timeout.

use std::time::Duration;

use super::dissemination::PriorityUpdates;
use super::{Body, MemberState, Output, RESTARTING_MAX, Seq, Swim};
use crate::base::mutants::mutant;
use crate::base::sorted::{VecMap, VecSet};
use crate::{Instant, NodeId};

#[derive(Debug)]
pub(super) struct Goodbye {
    /// The members that are told directly.
    told: Vec<NodeId>,
    /// The receiver of each ping, by the number that its ack repeats.
    pings: VecMap<Seq, NodeId>,
    acknowledged: VecSet<NodeId>,
    resend_at: Instant,
    ends_at: Instant,
}

impl Goodbye {
    pub(super) fn deadline(&self) -> Instant {
        self.resend_at.min(self.ends_at)
    }
}

impl Swim {
    /// Leaves the cluster. Only a later start of this node, which has a higher generation, can join again.
    pub(super) fn on_leave(&mut self) {
        // The key is the state that this node gossips about itself.
        self.own.key = self.own.key.seen_as(MemberState::Left);
        self.own.left_at = Some(self.now);
        self.say_goodbye();
    }

    /// Tells the members to expect this node back within `time`, which is gossiped as part of the node's record.
    pub(super) fn on_restarting(&mut self, time: Duration) {
        self.own.restarting_until = Some(self.now + time.min(RESTARTING_MAX));
        // A higher version makes the members replace their copy of the record.
        self.own.record.version += 1;
        self.say_goodbye();
    }

    fn say_goodbye(&mut self) {
        mutant!(LeaveUnsaid => return self.outputs.push_back(Output::GoodbyeAcknowledged));
        // Gossip the news too, with this node's record.
        self.queue.push(self.own.id, true);
        self.goodbye = Some(Goodbye {
            told: self.probe.order.sample(TOLD_MAX, &mut self.rng),
            pings: VecMap::new(),
            acknowledged: VecSet::new(),
            resend_at: self.now,
            ends_at: self.now + self.options.goodbye_timeout,
        });
        self.on_goodbye_timeout();
    }

    pub(super) fn on_goodbye_timeout(&mut self) {
        let now = self.now;
        let Some(goodbye) = &mut self.goodbye else { return };
        if goodbye.told.is_empty() || goodbye.ends_at <= now {
            self.goodbye = None;
            self.outputs.push_back(Output::GoodbyeAcknowledged);
            return;
        }
        if goodbye.resend_at > now {
            return;
        }
        // Pings that got no ack are repeated, for four attempts in all.
        goodbye.resend_at = now + self.options.goodbye_timeout / 4;
        let missing: Vec<NodeId> =
            goodbye.told.iter().filter(|id| !goodbye.acknowledged.contains(id)).copied().collect();
        for id in missing {
            let Some((to, generation)) = self.table.get(id).and_then(|e| Some((e.address()?, e.known.key.generation)))
            else {
                continue;
            };
            let seq = self.next_seq();
            if let Some(goodbye) = &mut self.goodbye {
                goodbye.pings.insert(seq, id);
            }
            // `introduce` puts this node's own update into the ping, and that update has the news.
            let priority = PriorityUpdates { to: Some(id), introduce: true, ..PriorityUpdates::default() };
            self.send(to, Body::Ping { seq, target: Some((id, generation)) }, priority);
        }
    }

    pub(super) fn on_goodbye_ack(&mut self, sender: NodeId, seq: Seq) {
        let Some(goodbye) = &mut self.goodbye else { return };
        if goodbye.pings.get(&seq) != Some(&sender) {
            return;
        }
        goodbye.acknowledged.insert(sender);
        if goodbye.acknowledged.len() >= goodbye.told.len().min(ACKNOWLEDGED_MIN) {
            self.goodbye = None;
            self.outputs.push_back(Output::GoodbyeAcknowledged);
        }
    }
}

/// The most members that are told directly. Gossip tells the others.
const TOLD_MAX: usize = 8;
/// The node waits for this many acknowledgements, or for all if it has told fewer members.
const ACKNOWLEDGED_MIN: usize = 3;
