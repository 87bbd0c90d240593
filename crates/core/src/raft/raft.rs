//! The interface of a Raft group on one node. Only this file adopts higher terms and changes the role.
//!
//! [`Raft`] dispatches each input to the current role (`follower.rs`, `candidate.rs`, `leader.rs`). The role returns a
//! `Transition`, which this file applies. After a broken invariant, the group stops instead of risking the log.
//!
//! A *run* is consecutive entries of one term. The *base* is the entry after which the log starts, and a *baseline* is
//! the metadata of a snapshot. A node is *sticky* while it refuses to vote because it has just heard from a leader.

use bytes::Bytes;

use super::candidate::Candidate;
use super::follower;
use super::invariants::{Observed, check_state, check_step};
use super::io::{
    ChangeError, DropReason, Fatal, Input, Leadership, Output, PeerState, ProposeError, ReadError, ReadId,
    RecoveredLog, Role,
};
use super::leader::{Leader, ProposeFailure};
use super::message::{AppendEntriesResponse, Fitness, Message};
use super::options::Options;
use super::read::ReadMark;
use super::state::State;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes, sometimes_if};
use crate::base::sorted::VecMap;
use crate::base::timeouts::{Delays, Timeouts};
use crate::log::configuration::Configuration;
use crate::log::storage::Baseline;
use crate::{GroupId, HardState, Index, Instant, LogId, LogTime, NodeId, Run, Term, WallTime};

/// One node's part in one Raft group.
///
/// Call [`Raft::handle`] for everything that has happened, then [`Raft::poll_output`] until it returns `None`.
pub struct Raft {
    state: State,
    role: RoleState,
    /// The last [`Raft::read_mark`] of the last leadership. It can still confirm the reads that ran before that ended.
    final_read_mark: ReadMark,
    fatal: Option<Fatal>,
    /// An input has arrived since the outputs were last computed.
    is_dirty: bool,
}

/// The current role, with the state that only this role has.
enum RoleState {
    Follower,
    Candidate(Candidate),
    Leader(Box<Leader>),
}

impl RoleState {
    /// Whether this node is a candidate that has begun a new term.
    fn is_campaigning(&self) -> bool {
        matches!(self, RoleState::Candidate(candidate) if candidate.has_opened_term())
    }
}

/// The change of role that a handler asks for.
pub(super) enum Transition {
    Stay,
    Follow,
    AskPreVotes,
    Campaign {
        /// Whether a leader that resigned has chosen this node as its successor.
        released: bool,
    },
    Lead,
}

impl Raft {
    /// Starts as a follower with the recovered state. Everything up to the log's base counts as committed and applied.
    ///
    /// Fails if the options or the recovered state contradict themselves.
    pub fn new(
        options: Options,
        id: NodeId,
        group: GroupId,
        recovered: RecoveredLog,
        rng_seed: u64,
        now: Instant,
    ) -> Result<Raft, Fatal> {
        let options = options.validated().map_err(|error| Fatal::new(error.to_string()))?;
        let state = State::new(options, id, group, recovered, rng_seed, now)?;
        Ok(Raft { state, role: RoleState::Follower, final_read_mark: ReadMark::default(), fatal: None, is_dirty: true })
    }

    /// Several inputs may be handled before outputs are polled.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.run_checked(now, |raft| {
            let transition = raft.on_input(input)?;
            raft.apply_transition(transition)
        });
    }

    /// Appends the entries of `run` if this node leads, and returns the id of the first one. The leader assigns the
    /// indices. All entries proposed between two polls are written and sent together.
    pub fn propose(&mut self, now: Instant, run: Run) -> Result<LogId, ProposeError> {
        if self.fatal.is_some() || self.state.has_resigned {
            return Err(ProposeError::Stopped);
        }
        let mut answer = Err(ProposeError::Stopped);
        self.run_checked(now, |raft| {
            let RoleState::Leader(leader) = &mut raft.role else {
                answer = Err(ProposeError::NotLeader { leader: raft.state.leader() });
                return Ok(());
            };
            answer = match leader.propose(&mut raft.state, run) {
                Ok(first) => Ok(first),
                Err(ProposeFailure::Proposal(error)) => Err(error),
                Err(ProposeFailure::Fatal(fatal)) => return Err(fatal),
            };
            Ok(())
        });
        answer
    }

    /// Notes that this node's own application has sent a command. Another one may follow, and carry the commit index to
    /// the peers at no cost.
    pub(crate) fn on_own_command(&mut self, now: Instant) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.commit_notifier.on_own_command(now);
        }
    }

    /// Sets the wall clock of new entries. The protocol never uses it.
    pub fn set_wall_time(&mut self, wall_time: WallTime) {
        self.state.wall_time = wall_time;
    }

    /// The waits that begin from now on allow for these delays.
    pub fn set_delays(&mut self, delays: Delays) {
        mutant!(DelaysIgnored skips self.state.timeouts.delays = delays.bounded());
    }

    pub(crate) fn timeouts(&self) -> &Timeouts {
        &self.state.timeouts
    }

    pub fn delays(&self) -> Delays {
        self.state.timeouts.delays
    }

    /// Appends an empty entry if this node leads, so that the replicas learn how much time has passed.
    pub fn tick(&mut self, now: Instant) {
        self.run_checked(now, |raft| match &mut raft.role {
            RoleState::Leader(leader) => leader.append_noop(&mut raft.state, Bytes::new()),
            _ => Ok(()),
        });
    }

    /// `None` if this node does not lead.
    pub fn leadership(&self) -> Option<Leadership> {
        match &self.role {
            RoleState::Leader(leader) if self.fatal.is_none() => Some(leader.leadership()),
            _ => None,
        }
    }

    /// Whether this node leads, and another voter could take over soon.
    pub fn has_successor(&self) -> bool {
        matches!(&self.role, RoleState::Leader(leader) if leader.successor(&self.state, None).is_some())
    }

    /// Whether this node leads, and the other voters could commit without its disk.
    pub fn is_dispensable(&self) -> bool {
        let RoleState::Leader(leader) = &self.role else { return false };
        self.configuration().is_quorum(|voter| leader.eligible_successors(&self.state).any(|(id, _)| id == voter))
    }

    /// How well this node could lead.
    pub fn fitness(&self) -> Fitness {
        self.state.fitness()
    }

    /// This leader has ended the application's leader tasks. When it resigns, its successor may start them at once.
    pub fn end_tenure(&mut self) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.has_ended_tenure = true;
        }
    }

    /// When new entries will have this log time. `None` if this node does not lead.
    pub fn reaches(&self, time: LogTime) -> Option<Instant> {
        match &self.role {
            RoleState::Leader(leader) if self.fatal.is_none() => Some(leader.instant_of(time)),
            _ => None,
        }
    }

    /// Gives new entries at least this log time, if this node leads.
    pub fn skip_to(&mut self, now: Instant, time: LogTime) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.skip_to(now, time);
        }
    }

    /// The log time of the last entry.
    pub fn log_time(&self) -> LogTime {
        self.state.log.log_time()
    }

    /// Begins a change to the configuration `next`, which is not joint. The leader ends the change by itself.
    pub fn change(&mut self, now: Instant, next: &Configuration) -> Result<(), ChangeError> {
        let mut answer = Err(ChangeError::NotLeader);
        self.run_checked(now, |raft| {
            if let RoleState::Leader(leader) = &mut raft.role {
                answer = leader.change(&mut raft.state, next)?;
            }
            Ok(())
        });
        answer
    }

    /// Sends a heartbeat to all peers if this node leads, to learn which ones are reachable now. Returns its
    /// [round](PeerState::round).
    pub fn call_roll(&mut self, now: Instant) -> Option<u64> {
        let mut round = None;
        self.run_checked(now, |raft| {
            if let RoleState::Leader(leader) = &mut raft.role {
                round = Some(leader.call_roll(&raft.state));
            }
            Ok(())
        });
        round
    }

    /// Asks for a linearizable read index. The answer is the output `ReadReady` or `ReadFailed`.
    pub fn read(&mut self, now: Instant, id: ReadId) -> Result<(), ReadError> {
        if self.fatal.is_some() || self.state.has_resigned {
            return Err(ReadError::Stopped);
        }
        self.advance_clock(now);
        let RoleState::Leader(leader) = &mut self.role else {
            return Err(ReadError::NotLeader { leader: self.state.leader() });
        };
        self.is_dirty = true;
        leader.read(&self.state, id)
    }

    /// The index for a linearizable read that has arrived before `now`, if this node leads and has a lease.
    pub fn leased_index(&self, now: Instant) -> Option<Index> {
        match &self.role {
            RoleState::Leader(leader) => leader.leased_index(&self.state, now),
            _ => None,
        }
    }

    /// The index for the reads that waited at `asker` while it was in `term`. `None` unless this node leads, and is a
    /// quorum together with `asker`, so that it needs no heartbeat round.
    pub fn index_for(&self, asker: NodeId, term: Term) -> Option<Index> {
        match &self.role {
            RoleState::Leader(leader) => leader.index_for(&self.state, asker, term),
            _ => None,
        }
    }

    /// Sends the commit index at once, because the reads of a peer wait for it.
    pub(crate) fn announce_commit(&mut self) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.commit_notifier.on_read(self.state.commit());
            self.is_dirty = true;
        }
    }

    /// The leader's commit index and heartbeat round, by which a read can run at once and be confirmed afterwards.
    pub fn read_mark(&self) -> ReadMark {
        match &self.role {
            RoleState::Leader(leader) => leader.read_mark(&self.state),
            _ => self.final_read_mark,
        }
    }

    /// The next thing to do; `None` until the next input.
    #[inline]
    pub fn poll_output(&mut self) -> Option<Output> {
        // New outputs are computed only now, so that all inputs since the last poll share one write.
        if self.is_dirty && !self.state.has_output() {
            self.flush();
        }
        self.state.pop_output()
    }

    /// Computes the outputs of all inputs since the last call.
    fn flush(&mut self) {
        self.run_checked(self.state.now, |raft| {
            if let RoleState::Leader(leader) = &mut raft.role {
                leader.flush(&mut raft.state)?;
                let transition = if leader.has_lost_vote(&raft.state) {
                    sometimes(Situation::LeaderRemoved);
                    // With `None`, any suitable voter may be the successor.
                    leader.resign(&mut raft.state, None)?
                } else {
                    leader.advance_transfer(&mut raft.state)?
                };
                raft.apply_transition(transition)?;
            }
            raft.state.flush();
            Ok(())
        });
        self.is_dirty = false;
    }

    /// Whether [`Raft::poll_output`] may have an output.
    pub(crate) fn has_work(&self) -> bool {
        self.is_dirty || self.state.has_output()
    }

    /// Takes the next output if it sends the same `message` to another peer, and returns that peer.
    pub(crate) fn poll_copy(&mut self, message: &Message) -> Option<NodeId> {
        self.state.pop_copy(message)
    }

    /// When to handle [`Input::Timeout`]; `None` once the group has stopped.
    pub fn poll_timeout(&self) -> Option<Instant> {
        match &self.role {
            _ if self.fatal.is_some() => None,
            RoleState::Leader(leader) => Some(leader.deadline()),
            RoleState::Follower | RoleState::Candidate(_) => Some(self.state.election_deadline()),
        }
    }

    pub fn id(&self) -> NodeId {
        self.state.id
    }

    pub fn group(&self) -> GroupId {
        self.state.group
    }

    pub fn options(&self) -> &Options {
        &self.state.options
    }

    pub fn role(&self) -> Role {
        match self.role {
            RoleState::Follower => Role::Follower,
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    pub fn term(&self) -> Term {
        self.state.term()
    }

    /// Term and vote, durable or not.
    pub fn hard_state(&self) -> HardState {
        self.state.hard_state()
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.state.leader()
    }

    pub fn commit_index(&self) -> Index {
        self.state.commit()
    }

    /// The commit index that the leader stated when this node began to follow it.
    pub(crate) fn initial_leader_commit(&self) -> Index {
        self.state.initial_leader_commit()
    }

    pub fn applied_index(&self) -> Index {
        self.state.applied()
    }

    /// The last entry, durable or not, including entries proposed since the last poll.
    pub fn last(&self) -> LogId {
        match &self.role {
            RoleState::Leader(leader) => leader.last(&self.state),
            _ => self.state.log.last(),
        }
    }

    /// The term of the entry at `index`. `None` below the log's base and beyond its end.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.state.log.term_at(index)
    }

    pub fn durable_index(&self) -> Index {
        self.state.durable()
    }

    /// The latest configuration in the log, committed or not.
    pub fn configuration(&self) -> &Configuration {
        self.state.log.configuration()
    }

    /// What this node knows about another node of the configuration. `None` if this node does not lead.
    pub fn peer(&self, id: NodeId) -> Option<PeerState> {
        match &self.role {
            RoleState::Leader(leader) => leader.peer(&self.state, id),
            _ => None,
        }
    }

    /// The entry with the latest configuration, or the one before the log.
    pub fn configured_at(&self) -> LogId {
        self.state.log.configured_at()
    }

    /// The latest configuration, if it is committed and not joint.
    pub fn committed_configuration(&self) -> Option<&Configuration> {
        let is_committed = self.state.log.configured_at().index <= self.state.commit();
        Some(self.configuration()).filter(|configuration| is_committed && !configuration.is_joint())
    }

    /// If the storage has failed to read applied entries for a peer, the index up to which the log must be forgotten.
    pub fn unreadable(&self) -> Option<Index> {
        self.state.unreadable()
    }

    /// Forgets the entries up to `baseline`, which a snapshot of this node covers. Returns false if they are forgotten
    /// already.
    #[doc(alias = "compact")]
    pub fn forget(&mut self, baseline: &Baseline) -> bool {
        self.fatal.is_none() && self.state.forget(baseline)
    }

    /// Begins the log anew after `baseline`, unless this node leads or its log already has that entry. The storage has
    /// kept a snapshot at `baseline`, and the state machines must continue with it.
    #[doc(alias = "install_snapshot")]
    pub fn begin_after(&mut self, baseline: &Baseline) -> bool {
        let mut has_begun = false;
        self.run_checked(self.state.now, |raft| {
            has_begun = !matches!(raft.role, RoleState::Leader(_)) && raft.state.begin_after(baseline);
            Ok(())
        });
        has_begun && self.fatal.is_none()
    }

    /// The bytes of proposals that this node still has to commit or write to disk.
    pub fn uncommitted_bytes(&self) -> usize {
        match &self.role {
            RoleState::Leader(leader) => leader.uncommitted_bytes(),
            _ => 0,
        }
    }

    /// How many messages were ignored, by reason.
    pub fn drops(&self) -> &VecMap<DropReason, u64> {
        self.state.drops()
    }

    pub fn fatal(&self) -> Option<&Fatal> {
        self.fatal.as_ref()
    }

    pub(super) fn check(&self) -> Result<(), Fatal> {
        self.state.check()?;
        match &self.role {
            RoleState::Leader(leader) => leader.check(&self.state),
            _ if self.state.leader() == Some(self.state.id) => {
                Err(Fatal::bug("this node does not lead, but records itself as the leader"))
            }
            _ => Ok(()),
        }
    }

    /// Runs one step. A broken invariant stops the group.
    fn run_checked(&mut self, now: Instant, step: impl FnOnce(&mut Raft) -> Result<(), Fatal>) {
        if self.fatal.is_some() {
            return;
        }
        self.advance_clock(now);
        self.is_dirty = true;
        // Only debug builds check the invariants of `invariants.rs`.
        let before = cfg!(debug_assertions).then(|| Observed::new(self));
        let result = step(self).and_then(|()| match before {
            Some(before) => check_state(self).and_then(|()| check_step(&before, self)),
            None => Ok(()),
        });
        if let Err(fatal) = result {
            self.role = RoleState::Follower;
            self.state.stop(fatal.clone());
            self.fatal = Some(fatal);
        }
    }

    fn advance_clock(&mut self, now: Instant) {
        self.state.now = self.state.now.max(now);
    }

    fn on_input(&mut self, input: Input) -> Result<Transition, Fatal> {
        let state = &mut self.state;
        match (input, &mut self.role) {
            (Input::Message { from, message }, _) => return self.on_message(from, message),
            (Input::Timeout, RoleState::Leader(leader)) => return leader.on_timeout(state),
            (Input::Timeout, role) if state.now >= state.election_deadline() => {
                sometimes_if(role.is_campaigning(), Situation::ElectionUndecided);
                return Ok(follower::on_timeout(state));
            }
            (Input::Timeout, _) => {}
            (Input::Written(seq), role) => {
                state.written(seq)?;
                if let RoleState::Candidate(candidate) = role {
                    return Ok(candidate.on_written(state));
                }
            }
            (Input::Applied(index), _) => state.note_applied(index)?,
            (Input::Fetched(fetched), role) => {
                // The same runs may be due for apply, which `fetched` handles, and for peers that are far behind.
                let runs = state.fetched(fetched.first, fetched.runs)?;
                if let RoleState::Leader(leader) = role {
                    leader.on_fetched(state, fetched.first, &runs);
                }
            }
            (Input::PeerConnected(peer) | Input::PeerDisconnected(peer), RoleState::Leader(leader)) => {
                leader.on_connection_changed(peer);
            }
            (Input::PeerConnected(peer), RoleState::Candidate(candidate)) => candidate.on_connected(state, peer),
            (Input::PeerDisconnected(peer) | Input::LeaderGone(peer), RoleState::Follower) => {
                // Both inputs are hints. They shorten this node's wait for an election and decide nothing else.
                if state.leader() == Some(peer) {
                    state.hasten_election();
                }
            }
            (Input::PeerConnected(_) | Input::PeerDisconnected(_) | Input::LeaderGone(_), _) => {}
            (Input::Restarted, _) => state.refuse_votes_after_restart(),
            (Input::Fitness(fitness), _) => state.set_fitness(fitness),
            (Input::HandOver(to), RoleState::Leader(leader)) => leader.begin_transfer(state, to),
            (Input::PeerRestarted { peer, last }, RoleState::Leader(leader)) => {
                leader.on_peer_restarted(state, peer, last)
            }
            (Input::Reelect, RoleState::Leader(leader)) => {
                // If the leader tasks have ended, they may start again in the next term without a wait.
                state.tenure_ended = leader.has_ended_tenure.then(|| state.term());
                leader.append_staged(state)?;
                // `released` lets the voters vote, although they have just heard from this node as their leader.
                return Ok(Transition::Campaign { released: true });
            }
            (Input::HandOver(_) | Input::Reelect | Input::PeerRestarted { .. }, _) => {}
            (Input::Renamed(id), _) => {
                state.rename(id);
                return Ok(Transition::Follow);
            }
            (Input::Resign { is_final }, role) => {
                state.has_resigned |= is_final;
                return match role {
                    RoleState::Leader(leader) => leader.resign(state, None),
                    _ => Ok(Transition::Follow),
                };
            }
        }
        Ok(Transition::Stay)
    }

    /// Adopts a higher term (Figure 2, "Rules for Servers"), then passes the message to the current role.
    fn on_message(&mut self, from: NodeId, message: Message) -> Result<Transition, Fatal> {
        let state = &mut self.state;
        if from == state.id {
            state.count_drop(DropReason::FromSelf);
            return Ok(Transition::Stay);
        }
        if !message.is_well_formed(state.group) {
            state.count_drop(DropReason::Malformed);
            return Ok(Transition::Stay);
        }
        // A node refuses to vote while it leads or is in contact with a leader.
        let is_sticky = (state.is_sticky() || matches!(self.role, RoleState::Leader(_))) && !mutant!(StickinessIgnored);
        if message.term() > state.term() {
            match &message {
                // A node in contact with a leader ignores the higher term of a candidate (thesis 4.2.3). If the
                // candidate really is in that term, its answers to the leader's messages will depose the leader.
                Message::PreVote(request) if is_sticky => {
                    follower::on_pre_vote(state, from, request, is_sticky);
                    return Ok(Transition::Stay);
                }
                Message::RequestVote(request) if is_sticky && !request.released => {
                    sometimes(Situation::VoteRefusedForTheLeader);
                    return Ok(follower::refuse_vote(state, from));
                }
                // Adopt the higher term, even from a pre-vote, because its sender cannot follow a leader of a lower
                // term. A refusal states this node's term, so that a sender with a lower term adopts it. Otherwise,
                // nodes with different terms could refuse each other forever. A node that is cut off asks for pre-votes
                // without raising its term, so its return deposes no leader.
                _ => mutant!(HigherTermNotAdopted skips self.adopt_term(message.term())?),
            }
        } else if message.term() < state.term() && !is_believed_although_stale(&message) {
            return Ok(self.on_earlier_term(from, &message));
        }

        let state = &mut self.state;
        match (message, &mut self.role) {
            (Message::AppendEntries(_), RoleState::Leader(_)) => {
                return Err(Fatal::bug(format!("{from} and this node both lead in term {}", state.term())));
            }
            (Message::AppendEntries(message), role) => {
                sometimes_if(role.is_campaigning(), Situation::CandidateFollowed);
                return follower::on_append_entries(state, from, message);
            }
            (Message::PreVote(request), _) => follower::on_pre_vote(state, from, &request, is_sticky),
            // This node has learned of the term in another way, and is still bound to the leader before it.
            (Message::RequestVote(request), _) if is_sticky && !request.released => {
                return Ok(follower::refuse_vote(state, from));
            }
            (Message::RequestVote(request), _) => return Ok(follower::on_request_vote(state, from, &request)),
            (Message::Resign(resign), RoleState::Follower | RoleState::Candidate(_)) => {
                return Ok(follower::on_resign(state, from, &resign));
            }
            (Message::PreVoteResponse(response), RoleState::Candidate(candidate)) => {
                return Ok(candidate.on_pre_vote_response(state, from, &response));
            }
            (Message::RequestVoteResponse(response), RoleState::Candidate(candidate)) => {
                return Ok(candidate.on_request_vote_response(state, from, &response));
            }
            (Message::AppendEntriesResponse(response), RoleState::Leader(leader)) => {
                leader.on_append_entries_response(state, from, &response);
            }
            // Votes that arrive after the election was decided, or answers that arrive after this node stopped leading.
            (
                Message::PreVoteResponse(_)
                | Message::RequestVoteResponse(_)
                | Message::AppendEntriesResponse(_)
                | Message::Resign(_),
                _,
            ) => state.count_drop(DropReason::Unexpected),
        }
        Ok(Transition::Stay)
    }

    /// Answers a request of an earlier term with the current term. Ignores responses of an earlier term.
    fn on_earlier_term(&mut self, from: NodeId, message: &Message) -> Transition {
        let state = &mut self.state;
        match message {
            // `true` refuses the pre-vote.
            Message::PreVote(request) => follower::on_pre_vote(state, from, request, true),
            Message::RequestVote(_) => return follower::refuse_vote(state, from),
            Message::AppendEntries(_) => {
                sometimes(Situation::LowerTermAnswered);
                let response = AppendEntriesResponse { term: state.term(), ..AppendEntriesResponse::default() };
                state.send(from, Message::AppendEntriesResponse(response));
            }
            _ => state.count_drop(DropReason::Stale),
        }
        Transition::Stay
    }

    fn adopt_term(&mut self, term: Term) -> Result<(), Fatal> {
        sometimes_if(matches!(self.role, RoleState::Leader(_)), Situation::LeaderMetHigherTerm);
        self.set_role(RoleState::Follower)?;
        self.state.adopt_term(term);
        Ok(())
    }

    fn apply_transition(&mut self, transition: Transition) -> Result<(), Fatal> {
        let mut next = transition;
        loop {
            next = match next {
                Transition::Stay => return Ok(()),
                Transition::Follow => return self.set_role(RoleState::Follower),
                Transition::AskPreVotes => {
                    let before = if let RoleState::Candidate(before) = &mut self.role { Some(before) } else { None };
                    let (candidate, next) = Candidate::pre_vote(&mut self.state, before);
                    self.set_role(RoleState::Candidate(candidate))?;
                    next
                }
                Transition::Campaign { released } => {
                    let (candidate, next) = Candidate::campaign(&mut self.state, released)?;
                    self.set_role(RoleState::Candidate(candidate))?;
                    next
                }
                Transition::Lead => {
                    let leader = Leader::new(&mut self.state)?;
                    return self.set_role(RoleState::Leader(Box::new(leader)));
                }
            };
        }
    }

    fn set_role(&mut self, role: RoleState) -> Result<(), Fatal> {
        match std::mem::replace(&mut self.role, role) {
            RoleState::Leader(mut leader) => {
                // Without an index, the mark lets no new read run. It only confirms earlier ones.
                self.final_read_mark = ReadMark { index: None, ..leader.read_mark(&self.state) };
                leader.on_step_down(&mut self.state)
            }
            RoleState::Follower | RoleState::Candidate(_) => Ok(()),
        }
    }
}

/// Whether a deliberate bug accepts this message, although it is of an earlier term.
fn is_believed_although_stale(message: &Message) -> bool {
    match message {
        Message::AppendEntries(_) => mutant!(StaleLeaderObeyed),
        Message::PreVoteResponse(_) => mutant!(PromiseCountsAsVote),
        Message::RequestVoteResponse(_) => mutant!(StaleVoteCounted),
        Message::AppendEntriesResponse(_) => mutant!(StaleAcknowledgementCounted),
        _ => false,
    }
}
