//! SWIM's suspicion mechanism (section 4.2 of the paper). A member that misses a probe is only *suspected* at first,
//! and is declared dead if it does not *refute* that in time.
//!
//! A member refutes by gossiping that it is alive, with a higher incarnation number. This file has both sides: the
//! timers of this node's suspicions, and the refutation of accusations against this node.
//!
//! A [`Key`] is an opinion about a member: its *generation* (process start), its incarnation and its state (`rank`).
//! The greater key wins. A node is *isolated* while it gets no answers at all. Its suspicions then last longer, by at
//! most `isolation_max`.

use std::time::Duration;

use super::table::Entry;
use super::{Key, MemberState, Swim, Update};
use crate::base::mutants::mutant;
use crate::base::types::COUNTER_MAX;
use crate::{Generation, Instant, NodeId};

impl Swim {
    /// Suspects a member whose probe has failed.
    pub(super) fn suspect(&mut self, id: NodeId, generation: Generation) {
        let Some(entry) = self.table.get(id) else { return };
        let key = entry.known.key;
        // The member may have restarted, left or died during the probe. For an isolated node, silence proves nothing.
        if key.rank == MemberState::Alive && key.generation == generation && !self.is_isolated() {
            let verdict = if mutant!(SuspicionSkipped) { MemberState::Dead } else { MemberState::Suspect };
            // `learn` merges the verdict into the table, starts the timer of the suspicion, and gossips it.
            self.learn(&Update { id, key: key.seen_as(verdict), record: None, age: Duration::ZERO });
        }
    }

    /// Sets the timer of a suspicion. It first fires after half of the suspicion's time; see `on_suspicion_timeout`.
    pub(super) fn arm_suspicion(&mut self, id: NodeId) {
        if let Some(entry) = self.table.get(id).filter(|entry| !entry.unreachable) {
            let question = self.suspicion_reaches(entry, self.options.suspicion_time() / 2);
            self.table.set_deadline(id, Some(question));
        }
    }

    /// When the suspicion will have lasted for `time`. The time of an isolation does not count.
    fn suspicion_reaches(&self, entry: &Entry, time: Duration) -> Instant {
        let end = entry.since + time + entry.silence.min(self.isolation_max());
        // A member that has announced a restart gets the time that it asked for.
        let until = if mutant!(RestartNotAwaited) { None } else { entry.restarting_until };
        until.map_or(end, |until| end.max(until))
    }

    /// The extra time for a suspect while this node's own probes fail, because the fault may be its own. In a small
    /// cluster, one dead member is enough to fail many probes.
    fn local_health_extension(&self, entry: &Entry) -> Duration {
        if !self.has_many_others() || mutant!(OwnFailuresIgnored) {
            return Duration::ZERO;
        }
        let excess_failed_probes = self.probe.awareness;
        let added_by_isolation = entry.silence;
        (self.options.suspicion_time() * excess_failed_probes)
            .min(self.isolation_max().saturating_sub(added_by_isolation))
    }

    /// Handles a suspicion that is not refuted yet.
    ///
    /// Messages may be lost, so a refutation may not reach all members. After half of the suspicion's time, a node
    /// without a refutation asks the suspect, once per interval. Most nodes have the refutation by then, so few ask.
    pub(super) fn on_suspicion_timeout(&mut self, id: NodeId) {
        let Some(entry) = self.table.get(id) else { return };
        let time = self.options.suspicion_time();
        let end = self.suspicion_reaches(entry, time + self.local_health_extension(entry));
        let last = entry.since + time + self.isolation_max();
        let soon = self.now + self.options.probe_interval;
        mutant!(SuspicionEndless => return self.table.set_deadline(id, Some(self.now + Duration::from_secs(3_600))));
        if self.is_isolated() {
            // The end of the isolation sets the deadline again. If the isolation lasts, the suspicion ends at `last`.
            // The member then counts as dead on this node only.
            if self.now < last {
                self.table.set_deadline(id, Some(last));
            } else {
                self.mark_unreachable(id);
            }
        } else if self.now < end {
            // The suspect cannot refute what it never hears. All gossip may have been lost, and the direct path be cut.
            self.queue.push(id, false);
            self.ping_with_updates(id);
            self.table.set_deadline(id, Some(soon.min(end)));
        } else {
            self.declare_dead(id);
        }
    }

    pub(super) fn declare_dead(&mut self, id: NodeId) {
        if let Some(entry) = self.table.get(id) {
            let key = entry.known.key.seen_as(MemberState::Dead);
            self.learn(&Update { id, key, record: None, age: Duration::ZERO });
        }
    }

    /// Handles an opinion about this node. The node never adopts it, but raises its own numbers above it.
    pub(super) fn hear_about_self(&mut self, update: &Update) {
        mutant!(RefutationSkipped => return);
        let mut has_raised = false;
        if mutant!(OthersOpinionAdopted) && update.key > self.own.key {
            self.own.key = update.key;
            return;
        }
        if update.key > self.own.key && !self.own.key.left {
            has_raised = self.own.refute(update.key);
        }
        // Others remember a newer record of this node than its own. Raise the version, or they would keep that record.
        if let Some(record) = &update.record
            && record.order() > self.own.record.order()
            && record.generation == self.own.record.generation
            && record.version < COUNTER_MAX
        {
            self.own.record.version = record.version + 1;
            has_raised = true;
        }
        if has_raised {
            // Gossip the new numbers, with this node's record (`true`).
            self.queue.push(self.own.id, true);
        }
    }

    /// Sends a ping only to deliver the updates in it. The answer does not matter.
    pub(super) fn ping_with_updates(&mut self, id: NodeId) {
        let Some(entry) = self.table.get(id) else { return };
        let Some(to) = self.direct_address(id) else { return };
        let generation = entry.known.key.generation;
        let seq = self.next_seq();
        self.ping(to, id, generation, seq);
    }
}

impl super::swim::LocalMember {
    /// Raises this node's key above `accused`: to the next incarnation if that is enough, else to the next generation.
    /// Returns false if both counters are at their limit.
    fn refute(&mut self, accused: Key) -> bool {
        // An incarnation cannot refute Left, or an opinion about a later generation.
        let same_start = accused.generation == self.key.generation && !accused.left;
        if same_start && accused.incarnation.0 < COUNTER_MAX {
            self.key.incarnation = accused.incarnation;
            self.key.incarnation.0 += 1;
        } else if accused.generation.0 < COUNTER_MAX {
            self.key = Key::alive(accused.generation.next(), super::Incarnation(0));
            self.record.generation = self.key.generation;
            self.record.version = 0;
        } else {
            return false;
        }
        true
    }
}
