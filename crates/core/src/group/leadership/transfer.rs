//! Decides when a leader hands over: on request, before it stops, or because its disk or its state machines do not
//! work. The leader tasks end first. Then Raft moves the leadership.

use std::time::Duration;

use super::changes::Refusal;
use super::io::{Output, RequestId, Unchanged};
use super::message::Change;
use super::node::Node;
use crate::mutants::mutant;
use crate::raft::{self, Fitness, Raft};
use crate::situations::{Situation, sometimes};
use crate::{Index, Instant, NodeId, Term};

/// A node that has handed over by itself, or has tried to, counts as unfit and does not try again for this time.
const PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Succession {
    attempt: Option<Attempt>,
    /// An operator has taken the work from this node.
    is_drained: bool,
    /// These requests wait until this node does not lead.
    drains: Vec<RequestId>,
    /// A committed entry that the disk of this leader lacks, and since when.
    unwritten: Option<(Index, Instant)>,
    /// Since when the storage is full or the state machines have halted.
    troubled_since: Option<Instant>,
    paused_until: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    term: Term,
    wanted: Option<Wanted>,
    /// The tenure has ended, and Raft has begun.
    has_begun: bool,
}

#[derive(Clone, Copy, Debug)]
struct Wanted {
    successor: NodeId,
    asker: NodeId,
}

impl Node {
    pub fn is_handing_over(&self) -> bool {
        self.succession.attempt.is_some()
    }

    /// From now on, this node leads only if no other one can. If it leads, the answer waits for its resignation.
    pub(super) fn drain(&mut self, request: RequestId) {
        self.succession.drains.push(request);
        self.hand_over();
    }

    /// Begins to hand over to any voter, if this node leads and there is one.
    pub(super) fn hand_over(&mut self) {
        if let Some(raft) = self.raft.as_ref().filter(|raft| raft.has_successor()) {
            self.succession.attempt.get_or_insert(Attempt { term: raft.term(), wanted: None, has_begun: false });
        }
    }

    /// Begins to hand over to `successor`. If another attempt is under way, `asker` asks again.
    pub(super) fn transfer_leadership(&mut self, asker: NodeId, successor: NodeId) -> Result<(), Refusal> {
        let Some(raft) = self.raft.as_ref().filter(|raft| raft.id() != successor) else { return Ok(()) };
        let patience = raft.options().election_timeout_max;
        let (reason, may_pass) = match raft.peer(successor).filter(|_| raft.configuration().is_voter(successor)) {
            None => ("it has no vote", false),
            Some(peer) if self.now.since(peer.contact) >= patience => ("it does not answer the leader", false),
            Some(peer) if peer.fitness == Fitness::Reluctant => ("it is drained; restart it first", false),
            Some(peer) if peer.fitness == Fitness::Unfit => {
                ("it is stopping, or has had trouble with its disk or a state machine", false)
            }
            Some(peer) if !peer.is_caught_up => ("it has not caught up with the leader", true),
            Some(_) => {
                let wanted = Some(Wanted { successor, asker });
                self.succession.attempt.get_or_insert(Attempt { term: raft.term(), wanted, has_begun: false });
                return Ok(());
            }
        };
        Err(Refusal { reason: reason.to_owned(), may_pass })
    }

    pub(super) fn look_after_succession(&mut self) {
        // A full leader still serves reads. A successor that needs this node's disk could not.
        let can_go = if self.is_full() { Raft::is_dispensable } else { Raft::has_successor };

        if let Some(trouble) = self.lasting_trouble()
            && self.now >= self.succession.paused_until
            && self.raft.as_ref().is_some_and(can_go)
        {
            sometimes(Situation::UnfitLeaderHandedOver);
            self.warn(format!("this node hands the leadership over, because {trouble}"));
            self.succession.paused_until = self.now + PAUSE;
            self.hand_over();
        }
        self.go_on_handing_over();
        let Succession { troubled_since, paused_until, is_drained, .. } = self.succession;
        let fitness = if troubled_since.is_some() || self.now < paused_until || self.stopping.is_some() {
            Fitness::Unfit
        } else if is_drained {
            Fitness::Reluctant
        } else {
            Fitness::Fit
        };
        if self.raft.as_ref().is_some_and(|raft| raft.fitness() != fitness) {
            self.feed_raft(raft::Input::Fitness(fitness));
            self.drain_parts();
        }
    }

    /// A reason not to lead that has lasted for an election timeout. A disk is slow only if the others commit without
    /// it (rule 29). So a cluster in which all disks are slow keeps its leader.
    fn lasting_trouble(&mut self) -> Option<&'static str> {
        let (now, leads, raft) = (self.now, self.leads(), self.raft.as_ref()?);
        let is_full = self.is_full() && !mutant!(FullLeaderStays);
        let has_halted = self.cannot_apply() && !mutant!(HaltedLeaderStays);
        let Succession { unwritten, troubled_since, .. } = &mut self.succession;
        *troubled_since = (is_full || has_halted).then(|| troubled_since.unwrap_or(now));
        let is_unwritten = |(index, _): &(Index, Instant)| leads && *index > raft.durable_index();
        *unwritten = unwritten.filter(is_unwritten).or(Some((raft.commit_index(), now)).filter(is_unwritten));
        let lasts = |since: Instant| now.since(since) >= raft.options().election_timeout_max;
        if troubled_since.is_some_and(lasts) {
            return Some(if is_full { "its storage is full" } else { "its state machines have halted" });
        }
        let hangs = unwritten.is_some_and(|(_, since)| lasts(since)) && !mutant!(StuckLeaderStays);
        hangs.then_some("its disk is much slower than those of the other voters")
    }

    pub(super) fn go_on_handing_over(&mut self) {
        if let Some(attempt) = self.succession.attempt {
            let leadership = |node: &Node| node.raft.as_ref().filter(|raft| raft.term() == attempt.term)?.leadership();
            if !attempt.has_begun && leadership(self).is_some() {
                if !self.has_ended_tenure() {
                    return;
                }
                self.succession.attempt = Some(Attempt { has_begun: true, ..attempt });
                if let Some(raft) = self.raft.as_mut().filter(|_| self.deadline.is_some()) {
                    // The next leader continues from the time of the last entry.
                    raft.tick(self.now);
                }
                self.feed_raft(raft::Input::HandOver(attempt.wanted.map(|wanted| wanted.successor)));
                self.drain_parts();
            }
            match (leadership(self), attempt.wanted) {
                (Some(leadership), _) if leadership.is_handing_over => return,
                (Some(_), Some(Wanted { successor, asker })) => {
                    let reason = "it has not caught up within an election timeout".to_owned();
                    self.refuse_change(asker, Change::Lead(successor), Refusal { reason, may_pass: false });
                    self.drain_parts();
                }
                _ => {}
            }
            if leadership(self).is_some() && self.tenures.ended == Some(attempt.term) && self.stopping.is_none() {
                // The term fences the writes of leader tasks, so the next tenure needs another one.
                self.answer_drains();
                self.feed_raft(raft::Input::Reelect);
                self.drain_parts();
            }
            self.succession.attempt = None;
        }
        self.answer_drains();
    }

    fn answer_drains(&mut self) {
        for request in std::mem::take(&mut self.succession.drains) {
            let refused =
                || Unchanged::Refused("no other voter answers and can take over, so this node must lead".to_owned());
            let result = if self.leads() { Err(refused()) } else { Ok(()) };
            self.succession.is_drained |= result.is_ok();
            self.outputs.push_back(Output::Changed { request, result });
        }
    }
}
