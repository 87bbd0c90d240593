//! Decides when a leader transfers its leadership: on request, before it stops, because it is slow, or because its
//! disk or its state machines do not work. The leader tasks end first. Then Raft moves the leadership.

use std::time::Duration;

use super::tenure::Tenures;
use crate::context::Context;
use crate::group::state::State;
use crate::io::{Output, RequestId, Unchanged};
use crate::mutants::mutant;
use crate::peers::message::ChangeRefusal;
use crate::raft::{self, Fitness, Raft};
use crate::situations::{Situation, sometimes};
use crate::{Index, Instant, NodeId, Term};

/// A node that has begun a transfer because of its own trouble counts as unfit, and begins no other, for this time.
const PAUSE: Duration = Duration::from_secs(10);
/// A leader that was slow only while it led succeeds no other slow leader for this time. So the leadership
/// does not go round in a circle if the load makes each leader slow.
const YIELDED_FOR: Duration = Duration::from_secs(3_600);
/// A slow leader tries again only after this time, because each attempt interrupts the writes.
const YIELD_AGAIN_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct LeadershipTransfers {
    attempt: Option<Attempt>,
    /// An operator has taken the work from this node.
    is_drained: bool,
    /// These requests wait until this node does not lead.
    drains: Vec<RequestId>,
    /// A committed entry that the disk of this leader lacks, and since when.
    unwritten: Option<(Index, Instant)>,
    /// Since when the storage is full or a state machine has halted.
    troubled_since: Option<Instant>,
    paused_until: Instant,
    /// When this node last began a transfer because it was slow.
    yielded: Option<Instant>,
}

#[derive(Debug)]
struct Attempt {
    term: Term,
    /// `None`: any voter may be the successor.
    wanted: Option<Wanted>,
    stage: Stage,
}

#[derive(Clone, Copy, Debug)]
struct Wanted {
    successor: NodeId,
    asker: NodeId,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    EndsTenure,
    Transfers,
    /// The transfer has failed, and this node campaigns for the next term.
    Campaigns,
}

pub(crate) enum TransferStep {
    /// No transfer is under way, or it waits.
    None,
    /// Raft has new outputs. The next step follows them.
    Taken,
    /// `successor` has not caught up in time. `asker` must hear that before the next step.
    Failed { asker: NodeId, successor: NodeId },
}

impl LeadershipTransfers {
    pub(crate) fn is_under_way(&self) -> bool {
        self.attempt.is_some()
    }

    /// From now on, this node leads only if no other one can. If it leads, the answer waits for its resignation.
    pub(crate) fn drain(&mut self, state: &State, request: RequestId) {
        self.drains.push(request);
        self.begin(state);
    }

    /// Begins a transfer to any voter. Returns false if this node does not lead, or if no voter can take over.
    pub(crate) fn begin(&mut self, state: &State) -> bool {
        let Some(raft) = state.raft.as_ref().filter(|raft| raft.has_successor()) else { return false };
        self.attempt.get_or_insert(Attempt { term: raft.term(), wanted: None, stage: Stage::EndsTenure });
        true
    }

    /// Begins a transfer to `successor`. If another attempt is under way, `asker` asks again.
    pub(crate) fn begin_for(
        &mut self,
        cx: &Context,
        state: &State,
        asker: NodeId,
        successor: NodeId,
    ) -> Result<(), ChangeRefusal> {
        let Some(raft) = state.raft.as_ref().filter(|raft| raft.id() != successor) else { return Ok(()) };
        let patience = raft.options().election_timeout_max;
        let is_slow = cx.links().echoes.measured(successor).is_some_and(|(_, pace)| pace.is_slow);
        let (reason, may_pass) = match raft.peer(successor).filter(|_| raft.configuration().is_voter(successor)) {
            None => ("it has no vote", false),
            Some(peer) if cx.now().since(peer.contact) >= patience => ("it does not answer the leader", false),
            Some(_) if is_slow => ("it is much slower than the others, and would hand the leadership back", false),
            Some(peer) if peer.fitness == Fitness::Reluctant => ("it is drained; restart it first", false),
            Some(peer) if peer.fitness == Fitness::Unfit => {
                ("it is stopping, or has had trouble with its disk or a state machine", false)
            }
            Some(peer) if !peer.is_caught_up => ("it has not caught up with the leader", true),
            Some(_) => {
                let wanted = Some(Wanted { successor, asker });
                self.attempt.get_or_insert(Attempt { term: raft.term(), wanted, stage: Stage::EndsTenure });
                return Ok(());
            }
        };
        Err(ChangeRefusal { reason: reason.to_owned(), may_pass })
    }

    /// Begins a transfer if this leader has had trouble for an election timeout.
    pub(crate) fn watch_for_trouble(&mut self, cx: &mut Context, state: &State) {
        // A full leader still serves reads. A successor that needs this node's disk could not.
        let can_go = if state.is_full() { Raft::is_dispensable } else { Raft::has_successor };
        if let Some(trouble) = self.lasting_trouble(cx.now(), state)
            && cx.now() >= self.paused_until
            && state.raft.as_ref().is_some_and(can_go)
        {
            sometimes(Situation::UnfitLeaderHandedOver);
            cx.warn(format!("this node hands the leadership over, because {trouble}"));
            self.paused_until = cx.now() + PAUSE;
            self.begin(state);
        }
    }

    /// Begins a transfer to the quickest voter if this leader is slow.
    pub(crate) fn maybe_yield(&mut self, cx: &mut Context, state: &State) {
        let echoes = &cx.links().echoes;
        let own = &echoes.own;
        if !own.is_slow || self.is_under_way() || self.yielded.is_some_and(|at| cx.now() < at + YIELD_AGAIN_AFTER) {
            return;
        }
        if !state.leads() {
            // This node is still slow, so the leadership was not the cause.
            self.yielded = None;
            return;
        }
        let Some(raft) = state.raft.as_ref().filter(|_| !mutant!(SlowLeaderStays)) else { return };
        let is_fit = |id: &NodeId| raft.peer(*id).is_some_and(|peer| peer.fitness == Fitness::Fit);
        let paces = raft.configuration().voters().filter(is_fit).filter_map(|id| Some((id, echoes.measured(id)?.1)));
        let better = paces.filter(|(_, pace)| !pace.has_yielded && 2 * pace.as_leader() < own.as_leader());
        if let Some((successor, _)) = better.min_by_key(|(_, pace)| pace.as_leader())
            && self.begin_for(cx, state, cx.id(), successor).is_ok()
        {
            self.yielded = Some(cx.now());
            cx.warn(format!("this node hands the leadership over, because {}", own.slowest_part()));
        }
    }

    pub(crate) fn has_yielded(&self, now: Instant) -> bool {
        self.yielded.is_some_and(|at| now < at + YIELDED_FOR) && !mutant!(YieldForgotten)
    }

    /// A reason not to lead that has lasted for an election timeout. A disk is slow only if the others commit without
    /// it (rule 29). So a cluster in which all disks are slow keeps its leader.
    fn lasting_trouble(&mut self, now: Instant, state: &State) -> Option<&'static str> {
        let leads = state.leads();
        let raft = state.raft.as_ref()?;
        let is_full = state.is_full() && !mutant!(FullLeaderStays);
        // Leader tasks and forwarded requests use the states of this node, also those on disk.
        let lacks_state = state.has_disk_trouble && !mutant!(LeaderWithoutStateStays);
        let has_halted = lacks_state || state.cannot_apply(now) && !mutant!(HaltedLeaderStays);
        self.troubled_since = (is_full || has_halted).then(|| self.troubled_since.unwrap_or(now));
        let is_unwritten = |(index, _): &(Index, Instant)| leads && *index > raft.durable_index();
        self.unwritten = self.unwritten.filter(is_unwritten).or(Some((raft.commit_index(), now)).filter(is_unwritten));
        let lasts = |since: Instant| now.since(since) >= raft.options().election_timeout_max;
        if self.troubled_since.is_some_and(lasts) {
            return Some(if is_full { "its storage is full" } else { "a state machine has halted" });
        }
        // Equally slow disks end their syncs at different times.
        let hangs =
            self.unwritten.is_some_and(|(_, since)| lasts(since + raft.delays().write)) && !mutant!(StuckLeaderStays);
        hangs.then_some("its disk is much slower than those of the other voters")
    }

    /// How well this node is suited to lead.
    pub(crate) fn fitness(&self, cx: &Context) -> Fitness {
        if self.troubled_since.is_some() || cx.now() < self.paused_until || cx.is_stopping() {
            Fitness::Unfit
        } else if self.is_drained || cx.links().echoes.own.is_slow {
            Fitness::Reluctant
        } else {
            Fitness::Fit
        }
    }

    pub(crate) fn step(&mut self, cx: &mut Context, state: &mut State, tenures: &mut Tenures) -> TransferStep {
        if let Some(attempt) = &mut self.attempt {
            let leadership = state.raft.as_ref().filter(|raft| raft.term() == attempt.term).and_then(Raft::leadership);
            match (attempt.stage, leadership, attempt.wanted) {
                (Stage::EndsTenure, Some(_), wanted) => {
                    if !tenures.end(cx, state) {
                        return TransferStep::None;
                    }
                    attempt.stage = Stage::Transfers;
                    state.tick(cx.now());
                    state.feed(cx.now(), raft::Input::HandOver(wanted.map(|wanted| wanted.successor)));
                    return TransferStep::Taken;
                }
                (Stage::Transfers, Some(leadership), _) if leadership.is_handing_over => return TransferStep::None,
                (Stage::Transfers, Some(_), Some(Wanted { successor, asker })) => {
                    attempt.wanted = None;
                    return TransferStep::Failed { asker, successor };
                }
                // The term fences the writes of leader tasks, so the next tenure needs another one.
                (Stage::Transfers, Some(_), None) if tenures.has_ended_in(attempt.term) && !cx.is_stopping() => {
                    attempt.stage = Stage::Campaigns;
                    self.answer_drains(cx, state);
                    state.feed(cx.now(), raft::Input::Reelect);
                    return TransferStep::Taken;
                }
                _ => self.attempt = None,
            }
        }
        if !self.drains.is_empty() {
            self.answer_drains(cx, state);
        }
        TransferStep::None
    }

    fn answer_drains(&mut self, cx: &mut Context, state: &State) {
        for request in std::mem::take(&mut self.drains) {
            let refused =
                || Unchanged::Refused("no other voter answers and can take over, so this node must lead".to_owned());
            let result = if state.leads() { Err(refused()) } else { Ok(()) };
            self.is_drained |= result.is_ok();
            cx.output(Output::Changed { request, result });
        }
    }
}
