//! Stopping a node. The configuration changes only if the node will not return, or if the others need its vote.

use std::time::Duration;

use super::io::{Output, Refused};
use super::node::Node;
use crate::mutants::mutant;
use crate::raft::Raft;
use crate::{Instant, raft, swim};

/// How long a stopping node waits for the outcomes of its application's requests before it gives up leadership.
const DRAIN_FOR: Duration = Duration::from_millis(1_000);
/// How long the whole stop may take, including disk writes and the acknowledgement of the goodbye.
const STOP_WITHIN: Duration = Duration::from_millis(3_000);

#[derive(Clone, Copy, Debug)]
pub(super) struct Stopping {
    since: Instant,
    /// Leader tasks still run, or the application still holds locks.
    pub(super) lets_work_end: bool,
    /// This node has decided whether it gives its vote away.
    has_judged_vote: bool,
    /// This node has tried to hand the leadership over.
    hands_over: bool,
    resigned: bool,
    pub(super) said_goodbye: bool,
}

impl Stopping {
    pub(super) fn deadline(self, now: Instant) -> Instant {
        let drained = self.since + DRAIN_FOR;
        if drained > now { drained } else { self.since + STOP_WITHIN }
    }
}

impl Node {
    pub(super) fn stop(&mut self, leaving: bool) {
        if self.stopping.is_some() {
            return;
        }
        self.stopping = Some(Stopping {
            since: self.now,
            lets_work_end: true,
            has_judged_vote: false,
            hands_over: false,
            resigned: self.raft.is_none(),
            said_goodbye: self.swim.is_none(),
        });
        self.end_locks();
        if let Some(swim) = &mut self.swim {
            let goodbye = if leaving || !self.options.returns {
                swim::Input::Leave
            } else {
                swim::Input::Restarting { for_: self.options.restart_within }
            };
            swim.handle(self.now, goodbye);
        }
    }

    /// Whether this node gives up its vote before it stops (rule 30).
    fn gives_vote(&self) -> bool {
        let own = self.id();
        let Some(configuration) = self.raft.as_ref().map(Raft::configuration).filter(|found| found.is_voter(own))
        else {
            return false;
        };
        let has_heir = configuration.learners().next().is_some();
        let is_needed = !configuration.is_quorum(|voter| voter != own);
        match self.options.returns {
            true => has_heir && is_needed && configuration.voters_wanted() > 0 && !mutant!(NeededVoteKept),
            false => {
                has_heir || self.is_in_memory() && !self.has_lost_the_majority() && configuration.voters().count() > 1
            }
        }
    }

    /// Waits until the leader tasks and the holders of locks have ended, then until the configuration does not need
    /// this node, then for the outcomes of requests. Then gives up leadership, and waits until disk writes and goodbye
    /// are confirmed, and the application's messages are sent.
    pub(super) fn go_on_stopping(&mut self) {
        if self.stopping.is_none() {
            return;
        }
        // Both get the same 3 s.
        let (has_ended_tenure, has_ended_locks) = (self.has_ended_tenure(), self.locks.holder.has_ended(self.now));
        // The commands of the holder must go out before the node refuses all others.
        self.drain_parts();
        let Some(mut stopping) = self.stopping else { return };
        stopping.lets_work_end = !(has_ended_tenure && has_ended_locks);
        if !stopping.lets_work_end && !std::mem::replace(&mut stopping.has_judged_vote, true) && self.gives_vote() {
            self.stopping = Some(stopping);
            self.give_vote_away();
        }
        if stopping.lets_work_end || self.changes.delay_the_stop() {
            self.stopping = Some(Stopping { since: self.now, ..stopping });
            return;
        }
        self.stopping = Some(stopping);
        let waited = self.now.since(stopping.since);
        if !stopping.hands_over && (self.proposals.is_idle() && self.reads.is_idle() || waited >= DRAIN_FOR) {
            self.stopping = Some(Stopping { hands_over: true, ..stopping });
            self.hand_over();
            if let Some(raft) = self.raft.as_mut().filter(|raft| self.deadline.is_some() && !raft.has_successor()) {
                // The next leader continues from the time of the last entry.
                raft.tick(self.now);
            }
            self.go_on_handing_over();
            stopping = self.stopping.unwrap_or(stopping);
        }
        if stopping.hands_over && !stopping.resigned && !self.is_handing_over() {
            self.feed_raft(raft::Input::Resign { is_final: true });
            stopping.resigned = true;
            self.stopping = Some(stopping);
            self.drain_parts();
            stopping = self.stopping.unwrap_or(stopping);
        }
        let has_sent_all = self.messages.is_idle() || waited >= DRAIN_FOR;
        let done = stopping.resigned && stopping.said_goodbye && has_sent_all && self.writes.is_empty();
        if done || waited >= STOP_WITHIN {
            self.proposals.shut_down(&Refused::ShuttingDown);
            self.reads.shut_down(&Refused::ShuttingDown);
            self.end_wishes("this node is stopping");
            self.drain_parts();
            self.stopped = true;
            self.outputs.push_back(Output::Stopped);
        }
    }
}
