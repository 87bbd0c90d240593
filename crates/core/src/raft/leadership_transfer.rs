//! Leadership transfer (thesis 3.10): a planned change of the leader, without an election timeout.
//!
//! The leader accepts no more entries, waits until its successor has the whole log on disk, and only then resigns. So
//! every voter can vote for the successor. The leader continues if that takes longer than an election timeout plus
//! the time of two commits.
//!
//! The leader also waits until a quorum has acknowledged one more heartbeat round. Reads may run before their round
//! ([`ReadMark`]), and without this wait they could never be confirmed.
//!
//! Each voter reports its `Fitness`: how well it could lead, by its own health.

use super::io::Fatal;
use super::leader::Leader;
use super::message::{Fitness, Message, Resign};
use super::progress::Progress;
use super::raft::Transition;
use super::read::ReadMark;
use super::state::State;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::{Instant, NodeId};

#[derive(Clone, Copy, Debug)]
pub(super) struct LeadershipTransfer {
    /// `None`: any voter may be the successor.
    to: Option<NodeId>,
    until: Instant,
    /// The leader's round and commit index at the start of the transfer. Once a later round confirms it, so are all
    /// reads that have already run.
    mark: ReadMark,
}

impl Leader {
    pub(super) fn begin_transfer(&mut self, state: &State, to: Option<NodeId>) {
        let until = state.now + state.timeouts.catch_up();
        if self.transfer.is_none() {
            self.transfer = Some(LeadershipTransfer { to, until, mark: self.read_mark(state) });
            self.begin_broadcast_round(state.now);
        }
    }

    /// Resigns if the successor has caught up. Continues to lead if the time is over.
    pub(super) fn advance_transfer(&mut self, state: &mut State) -> Result<Transition, Fatal> {
        let Some(LeadershipTransfer { to, until, mark }) = self.transfer else { return Ok(Transition::Stay) };
        let last = state.log.last().index;
        let has_all = |id: &NodeId| self.peers.get(id).is_some_and(|peer| peer.match_index() == last);
        let mut successor = self.successor(state, to).filter(|id| has_all(id) || mutant!(SuccessorNotAwaited));
        if state.now >= until && to.is_none() {
            // The fittest voter may have a disk that hangs.
            successor = successor.or_else(|| self.eligible_successors(state).map(|(id, _)| id).find(has_all));
        }
        // True once a quorum has answered a round that began after the mark, or has committed a later entry.
        let is_confirmed = mark.is_confirmed_by(&self.read_mark(state)) || mutant!(HandoverSkipsRound);
        if successor.is_some() && (is_confirmed || state.now >= until) {
            sometimes(Situation::LeadershipHandedOver);
            return self.resign(state, successor);
        }
        // Writes wait during a transfer, so it ends as soon as no voter would take over.
        let is_unfit = |id| self.peers.get(&id).is_none_or(|peer| peer.fitness == Fitness::Unfit);
        let has_no_fit_voter = successor.is_none() && state.log.configuration().voters().all(is_unfit);
        if (state.now >= until || has_no_fit_voter) && !mutant!(HandoverWithoutEnd) {
            sometimes(Situation::HandoverGivenUp);
            self.transfer = None;
        }
        Ok(Transition::Stay)
    }

    /// The fittest voter that answers, and among equals the one with most entries. `wanted` excludes all others.
    pub(super) fn successor(&self, state: &State, wanted: Option<NodeId>) -> Option<NodeId> {
        let able = self.eligible_successors(state).filter(|(id, _)| wanted.is_none_or(|wanted| wanted == *id));
        able.max_by_key(|(_, peer)| (peer.fitness, peer.match_index())).map(|(id, _)| id)
    }

    /// The other voters that answer and could lead.
    pub(super) fn eligible_successors(&self, state: &State) -> impl Iterator<Item = (NodeId, &Progress)> {
        let peers = state.log.configuration().voters().filter_map(|id| Some((id, self.peers.get(&id)?)));
        peers.filter(|(_, peer)| {
            let answers = state.timeouts.answers(state.now, peer.contact());
            peer.is_replicating() && answers && (peer.fitness > Fitness::Unfit || mutant!(UnfitSuccessor))
        })
    }

    /// Steps down now, even if there is no successor or it lacks entries.
    pub(super) fn resign(&mut self, state: &mut State, to: Option<NodeId>) -> Result<Transition, Fatal> {
        self.commit_notifier.on_resign();
        // The last entries and the commit index must go out before the resignation.
        self.flush(state)?;
        let successor = self.successor(state, to);
        for &to in self.peers.keys() {
            // With `ends_tenure`, the leader tasks have ended here, so the successor may start its own at once.
            let resign =
                Resign { term: state.term(), successor: successor == Some(to), ends_tenure: self.has_ended_tenure };
            state.send(to, Message::Resign(resign));
        }
        // This node stops naming itself as the leader, and gives the successor a head start in the election.
        state.await_successor();
        Ok(Transition::Follow)
    }
}
