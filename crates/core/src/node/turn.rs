//! The end of a turn, which is one iteration of the host's event loop.
//!
//! The parts of a node never call each other. Each one queues outputs, and this file passes them on until no part has
//! more. It also finds the next deadline of all parts, and handles the deadlines that have passed.

use super::node::{Lifecycle, Node};
use super::other_clusters;
use super::restore_check::RestoreCheck;
use crate::Instant;
use crate::base::time::earliest;
use crate::bootstrap::Bootstrap;
use crate::io::Output;

/// The end of a turn.
impl Node {
    pub(super) fn find_deadline(&self) -> Option<Instant> {
        let cx = &self.cx;
        let stop_deadline = match &self.lifecycle {
            Lifecycle::Running => None,
            Lifecycle::Stopping(stopping) => Some(stopping.deadline(cx.now())),
            Lifecycle::Stopped => return None,
        };
        let due = earliest([
            self.group.poll_timeout(cx),
            cx.membership().poll_timeout(),
            cx.bootstrap().and_then(Bootstrap::poll_timeout),
            self.topics.poll_timeout(),
            self.discovery.poll_timeout(),
            self.majority_loss.poll_timeout(),
            self.restore_check.as_deref().and_then(RestoreCheck::poll_timeout),
            stop_deadline,
        ]);
        // Some parts return a time long ago to say "immediately".
        cx.links().earliest_timeout(due).map(|due| due.max(cx.now()))
    }

    pub(super) fn handle_timeout(&mut self) {
        let now = self.cx.now();
        let cx = &mut self.cx;
        self.group.handle_timeout(now);
        cx.handle_timeout();
        self.topics.handle_timeout(now);
        // Repeat the open requests for other voters or learners. Then act on this node's own removal, if any, and let a
        // leader make the next change that the cluster needs.
        if self.group.follow_up_changes(cx) {
            self.take_departures();
            self.group.reconcile(&self.cx);
        }
        // The periodic announcement of this node on the multicast group.
        self.cx.output_all(self.discovery.maybe_announce(now, self.cx.identity(), &mut self.rng));
        self.group.maintain_log(&mut self.cx);
        // A cluster without disks ends if most of its voters have ended.
        if let Some(end) = self.majority_loss.handle_timeout(&self.cx, &self.group) {
            self.on_cluster_ended(end);
        }
        // The periodic lookup of the seeds, for example in DNS.
        self.cx.output_all(self.discovery.maybe_resolve(now));
        self.advance_restore_check();
    }

    /// Lets each part act on the inputs of this turn. Returns true if the node is now idle: no step after the first
    /// `drain_parts` has acted, so none has made work for an earlier one.
    pub(super) fn run_parts(&mut self) -> bool {
        // A new node learns which cluster its seeds belong to.
        other_clusters::consult_seeds(&mut self.cx);
        self.silent_seeds.consult(&mut self.cx);
        self.drain_parts();
        let outputs = self.cx.outbox().len();
        // Send the waiting commands and reads to the leader.
        let mut has_acted = self.group.ask_leader(&mut self.cx);
        has_acted |= self.drain_parts();
        self.group.keep_snapshot(&mut self.cx);
        self.group.report_durable_index(&mut self.cx);
        // Set this node's corrupt data aside once the cluster no longer needs its old vote.
        self.repair.maybe_give_up(&mut self.cx, self.group.raft());
        self.group.update_leadership(&mut self.cx);
        has_acted |= self.group.is_transferring_leadership();
        self.advance_leadership_transfer();
        // The *fitness* says how well this node could lead. Raft reports a change to the leader at once.
        if self.group.update_fitness(&self.cx) {
            has_acted = true;
            self.drain_parts();
        }
        has_acted |= self.advertise_cluster();
        if self.group.is_health_due(&self.cx) {
            has_acted = true;
            self.report_removed_members();
            self.group.update_health(&mut self.cx);
            self.drain_parts();
        }
        self.advance_stop();
        // A stopping node and one that has not chosen a cluster yet have steps that no input triggers, so they never
        // count as idle.
        !has_acted && self.cx.outbox().len() == outputs && !self.is_stopping() && !other_clusters::is_new(&self.cx)
    }

    /// Passes outputs on between the parts until no part has more. Returns false if none had any.
    pub(super) fn drain_parts(&mut self) -> bool {
        let mut any = false;
        while self.pass_outputs_on() {
            any = true;
        }
        any
    }

    /// Takes the outputs of each part once. Returns false if there were none.
    fn pass_outputs_on(&mut self) -> bool {
        let before = self.cx.outbox().len();
        let mut is_busy = self.cx.links().has_events();
        if is_busy {
            self.take_link_events();
        }
        while let Some(output) = self.cx.membership_mut().poll_swim_output() {
            is_busy = true;
            self.on_swim_output(output);
        }
        // The *roster* is the member list of a node that has a static list of addresses instead of gossip.
        if let Some(events) = self.cx.membership_mut().take_roster_events() {
            events.into_iter().for_each(|event| self.on_member_event(event));
        }
        if self.cx.bootstrap().is_some_and(Bootstrap::has_outputs) {
            is_busy = true;
            self.take_bootstrap_outputs();
        }
        while self.group.has_work()
            && let Some(event) = self.group.poll_event(&mut self.cx)
        {
            is_busy = true;
            self.on_group_event(event);
        }
        self.cx.flush_links();
        is_busy |= self.group.emit_answers(&mut self.cx);
        while let Some(output) = self.topics.poll_output() {
            self.cx.output(Output::Message(output));
        }
        is_busy || self.cx.outbox().len() != before
    }

    pub(super) fn advance_leadership_transfer(&mut self) {
        while self.group.step_leadership_transfer(&mut self.cx) {
            self.drain_parts();
        }
    }

    /// Names this node's cluster in gossip. Returns true if something has changed.
    pub(super) fn advertise_cluster(&mut self) -> bool {
        let has_changed = self.affiliation.advertise_cluster(&mut self.cx, &self.group);
        if has_changed {
            self.drain_parts();
        }
        has_changed
    }
}
