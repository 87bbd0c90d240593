//! Carries out a leadership transfer. The leader tasks end first. Then Raft moves the leadership.
//!
//! A leader's *tenure* is the time in which it may run these tasks (`tenure.rs`). If the transfer fails after the
//! tenure has ended, the leader has itself elected for a new term, so that the tasks can start again. A *drain* is an
//! operator's request to take this node out of service.

use super::successor;
use super::tenure::Tenures;
use crate::context::Context;
use crate::group::state::State;
use crate::io::{Output, RequestId, Unchanged};
use crate::raft::{self, Raft};
use crate::wire::message::ChangeRefusal;
use crate::{NodeId, Term};

#[derive(Debug, Default)]
pub(crate) struct LeadershipTransfers {
    attempt: Option<TransferAttempt>,
    /// These requests wait until this node does not lead.
    drains: Vec<RequestId>,
}

#[derive(Debug)]
struct TransferAttempt {
    term: Term,
    /// `None`: any voter may be the successor.
    requested: Option<RequestedSuccessor>,
    stage: TransferStage,
}

#[derive(Clone, Copy, Debug)]
struct RequestedSuccessor {
    successor: NodeId,
    asker: NodeId,
}

#[derive(Clone, Copy, Debug)]
enum TransferStage {
    EndingTenure,
    Transferring,
    /// The transfer has failed, and this node campaigns for the next term.
    Campaigning,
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

    /// Whether [`LeadershipTransfers::step`] has anything to do.
    pub(crate) fn has_work(&self) -> bool {
        self.is_under_way() || !self.drains.is_empty()
    }

    /// From now on, this node leads only if no other one can. If it leads, the answer waits for its resignation.
    pub(crate) fn drain(&mut self, state: &State, request: RequestId) {
        self.drains.push(request);
        self.begin(state);
    }

    /// Begins a transfer to any voter. Returns false if this node does not lead, or if no voter can take over.
    pub(crate) fn begin(&mut self, state: &State) -> bool {
        let Some(raft) = state.raft.as_ref().filter(|raft| raft.has_successor()) else { return false };
        self.attempt.get_or_insert(TransferAttempt {
            term: raft.term(),
            requested: None,
            stage: TransferStage::EndingTenure,
        });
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
        successor::check(cx, raft, successor)?;
        self.begin_unchecked(raft, asker, successor);
        Ok(())
    }

    pub(super) fn begin_unchecked(&mut self, raft: &Raft, asker: NodeId, successor: NodeId) {
        let requested = Some(RequestedSuccessor { successor, asker });
        self.attempt.get_or_insert(TransferAttempt {
            term: raft.term(),
            requested,
            stage: TransferStage::EndingTenure,
        });
    }

    /// Takes the next step of the transfer, and answers the drains once it is over.
    pub(crate) fn step(&mut self, cx: &mut Context, state: &mut State, tenures: &mut Tenures) -> TransferStep {
        if let Some(attempt) = &mut self.attempt {
            // `leadership` is `None` once this node no longer leads in the term of the attempt. That ends the attempt.
            let leadership = state.raft.as_ref().filter(|raft| raft.term() == attempt.term).and_then(Raft::leadership);
            match (attempt.stage, leadership, attempt.requested) {
                (TransferStage::EndingTenure, Some(_), requested) => {
                    // The leader tasks still run.
                    if !tenures.end(cx, state) {
                        return TransferStep::None;
                    }
                    attempt.stage = TransferStage::Transferring;
                    // An empty entry records the log time, from which the successor continues.
                    state.tick(cx.now());
                    state.feed(cx.now(), raft::Input::HandOver(requested.map(|requested| requested.successor)));
                    return TransferStep::Taken;
                }
                (TransferStage::Transferring, Some(leadership), _) if leadership.is_handing_over => {
                    return TransferStep::None;
                }
                // Raft has given the transfer up, and this node still leads.
                (TransferStage::Transferring, Some(_), Some(RequestedSuccessor { successor, asker })) => {
                    attempt.requested = None;
                    return TransferStep::Failed { asker, successor };
                }
                // The term fences the writes of leader tasks, so the next tenure needs another one.
                (TransferStage::Transferring, Some(_), None)
                    if tenures.has_ended_in(attempt.term) && !cx.is_stopping() =>
                {
                    attempt.stage = TransferStage::Campaigning;
                    self.answer_drains(cx, state);
                    state.feed(cx.now(), raft::Input::Reelect);
                    return TransferStep::Taken;
                }
                _ => self.attempt = None,
            }
        }
        self.answer_drains(cx, state);
        TransferStep::None
    }

    fn answer_drains(&mut self, cx: &mut Context, state: &mut State) {
        for request in std::mem::take(&mut self.drains) {
            let refused =
                || Unchanged::Refused("no other voter answers and can take over, so this node must lead".to_owned());
            let result = if state.leads() { Err(refused()) } else { Ok(()) };
            // From now on, this node campaigns only after the others.
            state.is_withdrawn |= result.is_ok();
            cx.output(Output::Changed { request, result });
        }
    }
}
