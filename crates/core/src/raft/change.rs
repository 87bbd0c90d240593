//! Changes of the configuration by joint consensus (thesis 4.3).
//!
//! A configuration is in force as soon as it is in the log, committed or not. The leader first appends a joint
//! configuration, which needs a majority of the old voters and one of the new voters. When this entry is committed, the
//! present leader appends the new configuration. So two majorities that do not overlap never decide at the same time.

use super::io::{ChangeError, Fatal, PeerState};
use super::leader::Leader;
use super::progress::Progress;
use super::state::State;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes, sometimes_if};
use crate::log::configuration::Configuration;
use crate::{NodeId, Run, RunHeader, RunKind};

impl Leader {
    /// Begins the change to `next`, which is not joint.
    pub(super) fn change(&mut self, state: &mut State, next: &Configuration) -> Result<Result<(), ChangeError>, Fatal> {
        let configuration = state.log.configuration();
        // Voters that do not have the latest configuration yet would count another quorum.
        let is_last_change_done = !configuration.is_joint() && state.log.configured_at().index <= state.commit();
        if self.transfer.is_some()
            || !self.has_committed_noop(state)
            || !is_last_change_done && !mutant!(ChangeNotAwaited)
        {
            return Ok(Err(ChangeError::Busy));
        }
        // A change of the voters passes through a joint configuration. Any other change goes directly to `next`.
        let first_step = configuration.settled().towards(next);
        sometimes(if first_step.is_joint() { Situation::VotersChanged } else { Situation::LearnersChanged });
        self.configure(state, &first_step).map(Ok)
    }

    /// Begins a heartbeat round for all peers, also for idle learners, and returns its number. The responses show which
    /// nodes are reachable now.
    pub(super) fn call_roll(&mut self, state: &State) -> u64 {
        // An idle learner usually skips heartbeats (`learner_rest.rs`), but it must get this one.
        self.peers.values_mut().for_each(|progress| progress.rest.end());
        self.begin_broadcast_round(state.now);
        self.round
    }

    /// Ends a change whose joint configuration is committed, even if another leader began it.
    pub(super) fn leave_joint_configuration(&mut self, state: &mut State) -> Result<(), Fatal> {
        let configuration = state.log.configuration();
        let is_committed = state.log.configured_at().index <= state.commit() || mutant!(JointConfigurationLeftEarly);
        if !configuration.is_joint() || !is_committed || !self.has_committed_noop(state) {
            return Ok(());
        }
        sometimes_if(state.log.configured_at().term < state.term(), Situation::ChangeOfAnotherEnded);
        // The configuration with only the new voters.
        let settled = configuration.settled();
        self.configure(state, &settled)
    }

    /// Whether this leader must step down, because a committed configuration takes its vote away.
    pub(super) fn has_lost_vote(&self, state: &State) -> bool {
        !state.log.configuration().is_voter(state.id) && state.log.configured_at().index <= state.commit()
    }

    /// The leader's knowledge about another node of the configuration.
    pub(super) fn peer(&self, state: &State, id: NodeId) -> Option<PeerState> {
        if !state.log.configuration().contains(id) {
            return None;
        }
        let progress = self.peers.get(&id)?;
        let is_in_contact = state.timeouts.answers(state.now, progress.contact());
        // `catch_up_index` is the commit index of an earlier heartbeat, so the peer has had time to store it.
        let has_all = progress.is_replicating() && progress.match_index() >= self.catch_up_index;
        Some(PeerState {
            contact: progress.contact(),
            round: progress.round(),
            is_caught_up: is_in_contact && has_all,
            match_index: progress.match_index(),
            fitness: progress.fitness,
        })
    }

    /// Ends the replication to removed nodes that are silent. A removed node that still answers gets further entries,
    /// so that it learns of its removal.
    pub(super) fn forget_removed_peers(&mut self, state: &State) {
        let configuration = state.log.configuration();
        self.peers.retain(|id, progress| {
            configuration.contains(*id) || state.timeouts.answers(state.now, progress.contact())
        });
    }

    /// Appends `configuration`, and begins the replication to its new nodes.
    fn configure(&mut self, state: &mut State, configuration: &Configuration) -> Result<(), Fatal> {
        let header = RunHeader::unplaced(state.group, RunKind::Configuration, state.term());
        self.stage(state, Run::single(header, configuration.encode()))?;
        // The configuration takes effect before this leader counts or sends anything else.
        self.append_staged(state)?;
        let next = state.log.last().index.next();
        let first_index = state.log.base().index.next();
        let now = state.now;
        for node in configuration.nodes().iter().filter(|node| node.id != state.id) {
            self.peers.get_or_insert_with(node.id, || Progress::new(next, first_index, now));
        }
        Ok(())
    }

    /// Whether the first entry of this leader is committed. Until then, an uncommitted change of an earlier leader
    /// could still take effect beside a new one.
    fn has_committed_noop(&self, state: &State) -> bool {
        state.commit() >= self.noop_index
    }
}
