//! Detects that this node is cut off from the network. A node that gets no answers at all is probably isolated, and not
//! the last node alive. So it must not tell the cluster that the others are dead.
//!
//! A node that knows at least four others is isolated after several probes in a row without any answer. Only answers
//! count, because the senders of other messages may be unable to hear this node. An isolated node begins no new
//! suspicions, and extends its old ones up to a limit. If the isolation lasts five times as long as a suspicion (by
//! default), the node *gives up* all members: it marks them as unreachable. Its own application sees them as dead, but
//! other nodes are never told.
//!
//! One answer ends the isolation. If the node had given up all members, they now return to their previous state.
//! Suspicions are extended by the length of the isolation, because no refutation could arrive.
//!
//! `answered_at` is when this node last got an answer. A member's `rank` is its gossiped state, and it is `visible`
//! once the application knows it.

use std::net::SocketAddr;
use std::time::Duration;

use super::table::Entry;
use super::{Event, MemberState, Output, Swim};
use crate::NodeId;
use crate::base::mutants::mutant;

impl Swim {
    pub(super) fn is_isolated(&self) -> bool {
        self.now.since(self.answered_at) >= self.silence_min() && self.has_many_others() && !mutant!(IsolationIgnored)
    }

    /// The time without an answer after which the node counts as isolated. It is never longer than a suspicion, because
    /// a suspicion must not end before the node notices its isolation.
    fn silence_min(&self) -> Duration {
        self.options.probe_interval * SILENT_INTERVALS.min(self.options.suspicion_mult)
    }

    /// Whether this node knows enough live members to conclude anything from their silence.
    pub(super) fn has_many_others(&self) -> bool {
        let takes_part = |rank| matches!(rank, MemberState::Alive | MemberState::Suspect);
        let others = self.table.iter().filter(|(_, entry)| entry.visible && takes_part(entry.known.key.rank));
        // `take` ends the walk over a large table early.
        others.take(ISOLATION_OTHERS_MIN).count() == ISOLATION_OTHERS_MIN
    }

    /// The longest time that isolation and failed probes add to a suspicion.
    pub(super) fn isolation_max(&self) -> Duration {
        // The `- 1` is the usual length of the suspicion, which is not part of the extension.
        self.options.suspicion_time() * self.options.suspicion_max_mult.saturating_sub(1)
    }

    /// Gives up all members if the isolation has lasted too long.
    pub(super) fn review_isolation(&mut self) {
        // If a member has just returned, the network may work again. One failed probe does not disprove that.
        let may_be_over = self.now.since(self.joined_last_at) < self.silence_min();
        if !may_be_over && self.was_silence_long() && self.is_isolated() {
            for id in self.probe.order.members().to_vec() {
                self.mark_unreachable(id);
            }
        }
    }

    /// Counts a failed probe. The application learns of an isolation only if no message arrives at all. Failed probes
    /// alone are also common in a node that reaches half of its cluster.
    pub(super) fn count_failed_probe(&mut self, target: NodeId) {
        // A member that has announced a restart is expected to be silent.
        if self.member(target).is_some_and(|member| !member.restarting) {
            self.unanswered_probes = self.unanswered_probes.saturating_add(1);
            if self.unanswered_probes == self.options.suspicion_mult {
                self.outputs.push_back(Output::Event(Event::Isolated));
            }
        }
    }

    /// Treats a member as dead without telling others.
    pub(super) fn mark_unreachable(&mut self, id: NodeId) {
        mutant!(GivenUpGossiped => return self.declare_dead(id));
        // A member that is given up has no timer. Its suspicion starts again if it is restored.
        self.table.set_deadline(id, None);
        self.change(id, |entry| entry.unreachable = true);
    }

    /// Handles any message of a member. Tells the application if it ends an isolation, and restores a sender that was
    /// given up. If all members were given up, the sender must first answer this node's request for its member table.
    pub(super) fn on_heard(&mut self, from: SocketAddr, sender: NodeId) {
        // The count had reached the limit at which `Isolated` was reported.
        if std::mem::take(&mut self.unanswered_probes) >= self.options.suspicion_mult {
            self.outputs.push_back(Output::Event(Event::Reconnected));
        }
        if self.table.get(sender).is_some_and(|entry| entry.unreachable) {
            if self.was_silence_long() {
                self.sync_with_sender(from, sender);
            } else {
                self.mark_reachable(sender);
            }
        }
    }

    /// Whether the silence is long enough to give up all members. After a shorter one, only members whose suspicion has
    /// reached its limit are given up.
    fn was_silence_long(&self) -> bool {
        self.now.since(self.answered_at) >= self.isolation_max()
    }

    /// A question of this node has got an answer, so its network works in both directions.
    pub(super) fn on_answer(&mut self) {
        if self.is_isolated() {
            self.end_isolation();
        }
        self.answered_at = self.now;
    }

    /// Restores the members that were given up, and extends the suspicions that ran during the isolation.
    fn end_isolation(&mut self) {
        let silence_began = self.answered_at;
        let was_long = self.was_silence_long();
        let is_held_up = |entry: &Entry| entry.unreachable || entry.known.key.rank == MemberState::Suspect;
        let held_up = self.table.iter().filter(|(_, entry)| is_held_up(entry)).map(|(id, _)| id);
        let mut to_tell = SUSPECTS_TOLD_MAX;
        for id in held_up.collect::<Vec<_>>() {
            let is_over = !was_long && self.table.get(id).is_some_and(|entry| entry.unreachable);
            if is_over {
                // The silence was short, so this member was given up only because its suspicion had reached the limit.
                // Now tell the others that it is dead.
                self.declare_dead(id);
                continue;
            }
            let was_given_up = self.mark_reachable(id);
            if !self.is_suspect(id) {
                continue;
            }
            if !was_given_up {
                let now = self.now;
                // The part of the isolation that overlaps the suspicion does not count against the member.
                self.table.note(id, |entry| entry.silence += now.since(entry.since.max(silence_began)));
                self.arm_suspicion(id);
            }
            // Accusations that were sent during the isolation got lost, so the member could not refute them.
            // Gossip the suspicion again, without the member's record (`false`).
            self.queue.push(id, false);
            if to_tell > 0 {
                to_tell -= 1;
                self.ping_with_updates(id);
            }
        }
    }

    /// Restores a member that was given up. Its suspicion, if any, starts again. Returns false if it was not given up.
    pub(super) fn mark_reachable(&mut self, id: NodeId) -> bool {
        let was_given_up = self.table.get(id).is_some_and(|entry| entry.unreachable);
        if was_given_up {
            let now = self.now;
            self.change(id, |entry| entry.unreachable = false);
            if self.is_suspect(id) {
                self.table.note(id, |entry| entry.reset_since(now));
                self.arm_suspicion(id);
            }
        }
        was_given_up
    }
}

/// A node that knows fewer others is never isolated. Silence proves little then, because all of them may have failed.
const ISOLATION_OTHERS_MIN: usize = 4;
/// A node is isolated after this many probe intervals without an answer. Fewer could be chance.
const SILENT_INTERVALS: u32 = 3;
/// The maximum number of suspects that are pinged right after an isolation. Isolation itself causes at most
/// [`SILENT_INTERVALS`] suspects.
const SUSPECTS_TOLD_MAX: usize = 8;
