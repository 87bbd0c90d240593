//! The leader, as in Figure 2 of the Raft paper: "Volatile state on leaders" and "Rules for Leaders".
//!
//! The leader never waits. Inputs only change its state, and [`Leader::flush`] then does the work for all of them:
//!
//! ```text
//! propose ─► staged ─► log ─┬─► own disk ──────────────────────────┬─► durable on a quorum ─► commit
//!                           └─► AppendEntries ─► disks of the peers┘
//! ```
//!
//! * **Batching.** The commands that arrive between two flushes become one *run*: consecutive entries of one term,
//!   which are written and sent together.
//! * **Parallel writes** (thesis 10.2.1). The leader sends entries while its own disk still writes them.
//! * **Pipelining** (thesis 10.2.2). It sends more entries before earlier ones are acknowledged (`progress.rs`).
//! * **Heartbeat rounds.** Each AppendEntries has a round number, which the response repeats. Once a quorum has
//!   acknowledged a round, no newer leader had been elected when that round *began*. Linearizable reads (`read.rs`),
//!   leases (`lease.rs`) and the *tenure*, the time in which the application may run leader tasks, all rely on this.
//!
//! # Invariants
//!
//! | Rule | The failure that it prevents |
//! |---|---|
//! | The leader's own copy counts toward a commit only once it is durable | A power loss erases a committed entry |
//! | Only entries of its own term commit by counting replicas | A later leader overwrites them (paper, Figure 8) |
//! | Reads wait until its first entry, a no-op, is committed | A read misses commits of earlier terms (paper 8) |
//! | A round counts from its sending, not from its response | A late response extends a lease into the next term |
//! | Without contact to a quorum, it steps down (check-quorum) | Callers wait for a leader that cannot commit |
//! | Bytes count toward the limit until committed and durable here | A slow disk on the leader fills its memory |
//!
//! # States
//!
//! 1. **New.** The no-op is not committed. The leader accepts commands, but no reads complete and no voters change.
//! 2. **Established.** The no-op is committed.
//! 3. **Transferring** (`leadership_transfer.rs`). The leader refuses commands, so that its successor can catch up.
//!
//! `change.rs` adds the changes of the configuration. `raft.rs` ends the leadership when it sees a higher term.

use std::collections::VecDeque;

use bytes::Bytes;

use super::commit_notifier::CommitNotifier;
use super::io::{DropReason, Fatal, Leadership, ProposeError, ReadError, ReadId};
use super::leadership_transfer::LeadershipTransfer;
use super::lease;
use super::log::{Lookup, take_within_bytes};
use super::message::{AppendEntries, AppendEntriesResponse, Message};
use super::progress::{Allowance, Progress};
use super::raft::Transition;
use super::read::{ReadMark, Reads};
use super::staged::StagedRun;
use super::state::State;
use super::tenure_length::TenureLength;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes, sometimes_if};
use crate::base::sorted::VecMap;
use crate::log::quorum;
use crate::{Index, Instant, LogId, LogTime, NodeId, Opening, Run, RunHeader, RunKind, Term};

pub(super) struct Leader {
    /// The term of this leadership. When a leader succeeds itself, [`State`] has the next term before this value ends.
    term: Term,
    /// All other nodes of the configuration, voters and learners, and removed nodes that still answer.
    pub(super) peers: VecMap<NodeId, Progress>,
    /// The latest round of messages. Each heartbeat and each batch of reads begins a new round.
    pub(super) round: u64,
    /// The latest round that all peers must get. Later ones are for reads, and go only to the fastest quorum.
    broadcast_round: u64,
    /// The rounds that no quorum has acknowledged yet, oldest first.
    unacknowledged_rounds: VecDeque<Round>,
    /// When the last round began that a quorum has answered.
    quorum_contact: Option<Instant>,
    /// How long the leader tasks may run after `quorum_contact`.
    tenure: TenureLength,
    /// The leader tasks have ended, so a successor need not wait before it starts its own.
    pub(super) has_ended_tenure: bool,
    pub(super) transfer: Option<LeadershipTransfer>,
    heartbeat_due: Instant,
    /// The index of the no-op with which this leader began its term. Until this no-op is committed, the leader may not
    /// know about all committed entries (paper 5.4.2, 8).
    pub(super) noop_index: Index,
    /// Becomes `catch_up_index` once a peer has had enough time to store its entries.
    commit_sample: CommitSample,
    /// A peer counts as caught up if it has the entries up to this index.
    pub(super) catch_up_index: Index,
    /// When this leadership began.
    elected_at: Instant,
    /// The log time at `elected_at`. It continues from the last entry, so it does not depend on any wall clock.
    log_time_at_election: LogTime,
    /// Decides when a new commit index needs a message of its own.
    pub(super) commit_notifier: CommitNotifier,
    /// The proposals since the last flush, which are not in the log yet.
    staged: Option<StagedRun>,
    /// (last index, bytes) of each run that this leader has appended, until the run is both committed and durable here.
    pending_runs: VecDeque<(Index, usize)>,
    pending_bytes: usize,
    reads: Reads,
}

/// A heartbeat round that the leader has sent.
#[derive(Clone, Copy)]
struct Round {
    number: u64,
    began: Instant,
}

/// The commit index at an earlier heartbeat.
#[derive(Clone, Copy)]
struct CommitSample {
    index: Index,
    taken_at: Instant,
}

impl Leader {
    /// Begins the leadership with a no-op and a first round of messages to all peers.
    pub(super) fn new(state: &mut State) -> Result<Self, Fatal> {
        state.set_leader(Some(state.id));
        let last = state.log.last();
        let first_index = state.log.base().index.next();
        let peers = state.log.configuration().nodes().iter().filter(|node| node.id != state.id);
        // No peer can answer within less than a round trip, so check-quorum counts its silence only from then on.
        let first_answer = state.now + state.timeouts.first_answer();
        let mut leader = Leader {
            term: state.term(),
            tenure: TenureLength::new(state.timeouts.tenure()),
            peers: peers.map(|node| (node.id, Progress::new(last.index.next(), first_index, first_answer))).collect(),
            round: 1,
            broadcast_round: 1,
            unacknowledged_rounds: VecDeque::from([Round { number: 1, began: state.now }]),
            quorum_contact: None,
            has_ended_tenure: false,
            transfer: None,
            heartbeat_due: state.now + state.options.heartbeat_interval,
            noop_index: last.index.next(),
            // A new leader does not know yet what is committed, so no peer counts as caught up.
            commit_sample: CommitSample { index: last.index.next(), taken_at: state.now },
            catch_up_index: last.index.next(),
            elected_at: state.now,
            log_time_at_election: if mutant!(LogTimeFromClock) {
                LogTime(state.now.as_micros())
            } else {
                state.log.log_time()
            },
            commit_notifier: CommitNotifier::default(),
            staged: None,
            pending_runs: VecDeque::new(),
            pending_bytes: 0,
            reads: Reads::default(),
        };
        // With this deliberate bug, a leader commits entries of earlier terms without a no-op.
        if !mutant!(OwnTermCommit) || last.index == state.commit() {
            // The new leader need not wait for the tenure of the last one if that has ended it before resigning.
            // Another tenure in between would have left an entry of a later term.
            let is_handed_over =
                state.tenure_ended == Some(last.term) || mutant!(TenureHandedOverAgain) && state.tenure_ended.is_some();
            let opening = Opening { tenure: leader.tenure.in_force(), is_handed_over };
            leader.append_noop(state, opening.encode())?;
        }
        Ok(leader)
    }

    pub(super) fn append_noop(&mut self, state: &mut State, payload: Bytes) -> Result<(), Fatal> {
        self.stage(state, Run::single(RunHeader::unplaced(state.group, RunKind::Noop, state.term()), payload))
    }

    pub(super) fn leadership(&self) -> Leadership {
        Leadership {
            opening: self.noop_index,
            elected: self.elected_at,
            heard: self.quorum_contact,
            tenure: self.tenure.in_force(),
            is_handing_over: self.transfer.is_some(),
        }
    }

    /// The facts by which a read can run before its round, and be confirmed afterwards (`read.rs`).
    pub(super) fn read_mark(&self, state: &State) -> ReadMark {
        // During a transfer, the leader may resign before a later round could confirm the read.
        let may_read_early = state.commit() >= self.noop_index && self.transfer.is_none();
        ReadMark {
            index: if may_read_early { Some(state.commit()) } else { None },
            term: self.term,
            heard: self.quorum_contact.unwrap_or_default(),
            leased_until: self.leased_until(state),
            appended: state.log.last().index,
            committed: state.commit(),
            round_begun: self.round,
            round_answered: self.round_answered(),
        }
    }

    /// The last round that a quorum has answered.
    fn round_answered(&self) -> u64 {
        // Rounds have consecutive numbers, so this is the one before the oldest unacknowledged round.
        self.unacknowledged_rounds.front().map_or(self.round, |round| round.number - 1)
    }

    pub(super) fn begin_broadcast_round(&mut self, now: Instant) {
        self.begin_round(now);
        self.broadcast_round = self.round;
    }

    fn begin_round(&mut self, now: Instant) {
        self.round += 1;
        self.unacknowledged_rounds.push_back(Round { number: self.round, began: now });
    }

    /// When new entries will have this log time.
    pub(super) fn instant_of(&self, time: LogTime) -> Instant {
        self.elected_at + time.since(self.log_time_at_election)
    }

    /// Moves the log time forward to `time`, so that a test need not wait for it.
    pub(super) fn skip_to(&mut self, now: Instant, time: LogTime) {
        self.log_time_at_election = self.log_time_at_election + self.instant_of(time).since(now);
    }

    /// Stages the entries of `run`, and returns the id of the first one. The next flush appends and sends them.
    pub(super) fn propose(&mut self, state: &mut State, run: Run) -> Result<LogId, ProposeFailure> {
        if matches!(run.kind(), RunKind::Noop | RunKind::Configuration) {
            return Err(ProposeFailure::Proposal(ProposeError::Kind(run.kind())));
        }
        if self.transfer.is_some() && !mutant!(CommandsDuringHandover) {
            return Err(ProposeFailure::Proposal(ProposeError::NotLeader { leader: None }));
        }
        let bytes = run.payload_bytes();
        let bytes_max = state.options.entry_bytes_max;
        // The limit is for single entries. The first test saves the search in the usual, small run.
        if bytes > bytes_max
            && let Some(bytes) = run.entries().map(|entry| entry.payload.len()).find(|bytes| *bytes > bytes_max)
        {
            return Err(ProposeFailure::Proposal(ProposeError::TooLarge { bytes, bytes_max }));
        }
        if self.uncommitted_bytes() + bytes > state.options.uncommitted_bytes_max {
            sometimes(Situation::LeaderHasNoRoom);
            return Err(ProposeFailure::Proposal(ProposeError::Overloaded));
        }
        let first = LogId::new(state.term(), self.last(state).index.next());
        self.stage(state, run).map_err(ProposeFailure::Fatal)?;
        Ok(first)
    }

    pub(super) fn read(&mut self, state: &State, id: ReadId) -> Result<(), ReadError> {
        if self.reads.len() >= state.options.reads_max {
            return Err(ReadError::Overloaded);
        }
        self.reads.push(id);
        Ok(())
    }

    /// Records how far the peer's log matches, or where it conflicts. The next flush commits and sends.
    pub(super) fn on_append_entries_response(
        &mut self,
        state: &mut State,
        from: NodeId,
        response: &AppendEntriesResponse,
    ) {
        let Some(progress) = self.peers.get_mut(&from) else {
            // A peer may answer after its removal from the configuration.
            return state.count_drop(DropReason::NotInConfiguration);
        };
        // A response must not acknowledge a round or an entry that this leader has never sent.
        let is_of_this_leadership = response.round <= self.round || mutant!(StaleAcknowledgementCounted);
        if response.received > state.log.last().index || !is_of_this_leadership {
            return state.count_drop(DropReason::Unexpected);
        }
        progress.on_answer(state.now, response.round, response.received);
        progress.fitness = response.fitness;
        // For lease reads: the peer promises to refuse other candidates for the time `response.promise`.
        if let Some(drift) = state.options.lease_drift
            && let Some(round) = self.unacknowledged_rounds.iter().find(|round| round.number == response.round)
        {
            // The voter's promise began at some time after the round was sent, so only that moment is safe.
            let began = if mutant!(LeaseFromAnswer) { state.now } else { round.began };
            progress.promised_until =
                progress.promised_until.max(began + lease::safe_duration(response.promise, drift));
        }
        // A refusal that does not raise `match_index` must not complete a probe. After one lost message, the follower
        // refuses all later ones. If each refusal completed a probe, all these messages would be sent again each time.
        if response.conflict.is_none() || response.match_index > progress.match_index() {
            progress.advance(response.match_index);
        }
        let base = state.log.base().index;
        if let Some(conflict) = &response.conflict
            && conflict.rejected == base
            && progress.match_index() < base
            && !progress.is_replicating()
        {
            // The peer refused the probe at the start of this log, so it lacks entries that this log no longer has.
            sometimes(Situation::SnapshotOffered);
            mutant!(SnapshotNotOffered skips state.offer_snapshot(from));
        } else if let Some(conflict) = &response.conflict {
            // Skip all entries that the peer cannot have, instead of going back by one for each round trip.
            let shared = state.log.last_not_above(conflict.hint.term, conflict.hint.index);
            let timeout = state.options.heartbeat_interval;
            if !progress.back_off(conflict.rejected, shared.index.next(), state.now, timeout) {
                sometimes(Situation::LateRefusalIgnored);
                state.count_drop(DropReason::Stale);
            }
        }
    }

    /// Begins a new round if a heartbeat is due. Steps down instead if it has no contact with a quorum (check-quorum).
    pub(super) fn on_timeout(&mut self, state: &mut State) -> Result<Transition, Fatal> {
        if state.now < self.heartbeat_due {
            return Ok(Transition::Stay);
        }
        let is_in_contact = |id: NodeId| {
            let contact = self.peers.get(&id).map(Progress::contact);
            id == state.id || contact.is_some_and(|at| state.timeouts.answers(state.now, at))
        };
        if !quorum::reached(state.log.configuration(), is_in_contact) && !mutant!(CheckQuorumSkipped) {
            sometimes(Situation::QuorumLost);
            state.forget_leader();
            state.restart_election_timer();
            return Ok(Transition::Follow);
        }
        self.heartbeat_due = state.now + state.options.heartbeat_interval;
        self.begin_broadcast_round(state.now);
        // A peer is judged by the previous sample, because it needs time to store an entry. Against the present commit
        // index, a healthy peer would always seem behind under load.
        let CommitSample { index, taken_at } = self.commit_sample;
        if state.now - taken_at >= state.timeouts.replication() {
            self.catch_up_index = index;
            self.commit_sample = CommitSample { index: index.max(state.commit()), taken_at: state.now };
        }
        self.forget_removed_peers(state);
        let commit = state.commit();
        // The log is idle if all its entries are committed.
        let is_idle = commit == state.log.last().index;
        for (&id, progress) in self.peers.iter_mut() {
            // This allows the next probe, or returns to probes if the sent entries seem lost.
            progress.on_heartbeat(state.now, state.timeouts.resend());
            let has_all = progress.is_replicating() && progress.match_index() == commit;
            // An idle learner gets fewer heartbeats. A voter needs them all, or it would start an election.
            if is_idle && has_all && !state.log.configuration().is_voter(id) {
                progress.rest.on_heartbeat(state.now, self.round, progress.round(), commit, &state.timeouts);
            } else {
                progress.rest.end();
            }
        }
        self.lengthen_tenure(state)?;
        Ok(Transition::Stay)
    }

    /// Writes a longer tenure into the log if the round trips have grown. It applies once that entry is committed.
    fn lengthen_tenure(&mut self, state: &mut State) -> Result<(), Fatal> {
        self.tenure.on_commit(state.commit());
        let next = self.last(state).index.next();
        // A successor must catch up with a log that does not grow.
        if self.transfer.is_none()
            && let Some(tenure) = self.tenure.announce(state.timeouts.tenure(), next)
        {
            self.append_noop(state, Opening { tenure, is_handed_over: false }.encode())?;
        }
        Ok(())
    }

    /// Probes the peer again, because messages that were sent over an earlier connection may be lost.
    pub(super) fn on_connection_changed(&mut self, peer: NodeId) {
        if let Some(progress) = self.peers.get_mut(&peer) {
            progress.probe();
        }
    }

    /// Forgets the acknowledgements of a peer that no longer has the entries.
    pub(super) fn on_peer_restarted(&mut self, state: &State, peer: NodeId, last: LogId) {
        // The peer may run on an old copy of its data directory.
        let lacks = |held: Index| last.index < held || Some(last.term) < state.log.term_at(held);
        if let Some(progress) = self.peers.get_mut(&peer).filter(|progress| lacks(progress.match_index())) {
            *progress = Progress::new(state.log.last().index.next(), state.log.base().index.next(), progress.contact());
        }
    }

    /// Sends entries that were read back from storage to the peers that wait for exactly these.
    pub(super) fn on_fetched(&mut self, state: &mut State, first: Index, runs: &[Run]) {
        for (&to, progress) in self.peers.iter_mut() {
            if progress.next_index() == first && progress.allowance(&state.options) == Allowance::Entries {
                let fitting = take_within_bytes(runs.iter().cloned(), state.options.append_bytes_max);
                send(state, to, progress, self.round, first.prev(), fitting);
            }
        }
    }

    /// Ends the leadership. Accepted entries stay in the log. The next leader commits or replaces them.
    pub(super) fn on_step_down(&mut self, state: &mut State) -> Result<(), Fatal> {
        self.append_staged(state)?;
        sometimes_if(state.log.last().index == self.noop_index, Situation::TermOfItsNoop);
        sometimes_if(self.reads.len() > 0, Situation::ReadGivenUp);
        for id in self.reads.drain() {
            state.read_failed(id);
        }
        Ok(())
    }

    /// Appends the new proposals, commits the entries that a quorum holds, and sends messages to the peers.
    pub(super) fn flush(&mut self, state: &mut State) -> Result<(), Fatal> {
        self.append_staged(state)?;
        self.advance_commit(state)?;
        self.leave_joint_configuration(state)?;
        // Reads wait until the no-op is committed (paper 8).
        let has_committed_noop = state.commit() >= self.noop_index || mutant!(ReadBeforeOwnCommit);
        sometimes_if(self.reads.wants_round() && !has_committed_noop, Situation::ReadWaitedForNoop);
        // All waiting reads share one new round, and get the present commit index once a quorum has answered it.
        let begins_reads = self.reads.wants_round() && has_committed_noop;
        if begins_reads {
            mutant!(ReadJoinsEarlierRound skips self.begin_round(state.now));
            self.reads.begin(state.now + state.timeouts.first_answer(), self.round, state.commit());
        }
        // A voter of the fastest quorum may have failed, so a round that takes too long goes to all peers.
        if self.reads.take_broadcast_due(state.now) {
            self.broadcast_round = self.round;
        }
        let commit_to_announce = self.commit_notifier.poll(
            state.now,
            state.commit(),
            state.log.last().index,
            state.log.configured_at().index,
        );
        // A successor must know all commits, and so must a peer whose read waits for them.
        let commit_to_announce =
            if self.transfer.is_some() || begins_reads { state.commit() } else { commit_to_announce };
        for (&to, progress) in self.peers.iter_mut() {
            replicate(state, to, progress, self.round);
            let round_due = if progress.is_in_fastest_quorum { self.round } else { self.broadcast_round };
            if progress.needs_heartbeat(round_due, commit_to_announce) {
                // A heartbeat follows the peer's last acknowledged entry, so it is accepted even if it overtakes
                // entries.
                send(state, to, progress, self.round, progress.match_index(), Vec::new());
            }
        }
        self.acknowledge_rounds(state);
        // Reads that have waited for room need their round now. No further answer may come.
        if self.reads.wants_round() && has_committed_noop { self.flush(state) } else { Ok(()) }
    }

    /// Ends the rounds that a quorum has acknowledged, and completes the reads that waited for them.
    fn acknowledge_rounds(&mut self, state: &mut State) {
        let is_acknowledged = |round: u64| {
            let has_answered =
                |id: NodeId| id == state.id || self.peers.get(&id).is_some_and(|peer| peer.round() >= round);
            quorum::reached(state.log.configuration(), has_answered) || mutant!(ReadWithoutRound)
        };
        let mut last_acknowledged = None;
        while let Some(&Round { number, began }) = self.unacknowledged_rounds.front()
            && is_acknowledged(number)
        {
            last_acknowledged = Some(number);
            self.quorum_contact = Some(if mutant!(TenureFromAnswer) { state.now } else { began });
            self.unacknowledged_rounds.pop_front();
        }
        while let Some((reads, index)) = self.reads.confirmed(self.round_answered()) {
            sometimes(if reads.len() > 1 { Situation::ReadsShared } else { Situation::ReadConfirmed });
            for id in reads {
                state.read_ready(id, index);
            }
        }
        // The next round for reads goes only to the voters that have answered this one first.
        if let Some(round) = last_acknowledged {
            for (&id, progress) in self.peers.iter_mut() {
                progress.is_in_fastest_quorum = progress.round() >= round && state.log.configuration().is_voter(id);
            }
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.commit_notifier.deadline().into_iter().chain(self.reads.deadline()).fold(self.heartbeat_due, Instant::min)
    }

    pub(super) fn last(&self, state: &State) -> LogId {
        let last = state.log.last();
        let staged = self.staged.as_ref().map_or(0, StagedRun::count);
        if staged == 0 { last } else { LogId::new(state.term(), Index(last.index.0 + staged)) }
    }

    pub(super) fn uncommitted_bytes(&self) -> usize {
        self.pending_bytes + self.staged.as_ref().map_or(0, StagedRun::bytes)
    }

    pub(super) fn check(&self, state: &State) -> Result<(), Fatal> {
        let last = state.log.last().index;
        match self.peers.iter().find(|(_, progress)| !progress.is_consistent(last)) {
            Some((id, progress)) => Err(Fatal::bug(format!("the progress of {id} contradicts itself: {progress:?}"))),
            None if state.leader() != Some(state.id) => {
                Err(Fatal::bug("this node leads, but records another node as the leader"))
            }
            None => Ok(()),
        }
    }

    /// Adds `run` to the staged run. If it does not fit there, appends that one, and begins a new one.
    pub(super) fn stage(&mut self, state: &mut State, run: Run) -> Result<(), Fatal> {
        if let Some(staged) = &mut self.staged {
            if staged.takes(&run, state.options.append_bytes_max) {
                staged.push(run);
                return Ok(());
            }
            self.append_staged(state)?;
        }
        let header = RunHeader {
            group: state.group,
            term: state.term(),
            first: state.log.last().index.next(),
            log_time: self.log_time_at_election + (state.now - self.elected_at),
            wall_time: state.wall_time,
            ..*run.header()
        };
        self.staged = Some(StagedRun::new(header, run));
        Ok(())
    }

    pub(super) fn append_staged(&mut self, state: &mut State) -> Result<(), Fatal> {
        let Some(staged) = self.staged.take() else { return Ok(()) };
        let run = staged.into_run(state.log.chain());
        self.pending_bytes += run.encoded_len();
        self.pending_runs.push_back((run.last(), run.encoded_len()));
        state.splice(run)
    }

    /// Commits up to the last entry that is durable on a quorum, if that entry is of this term (paper 5.4.2, Figure 8).
    fn advance_commit(&mut self, state: &mut State) -> Result<(), Fatal> {
        // The leader's own copy counts only as far as it is durable.
        let own = state.own_match();
        let matched =
            |id: NodeId| if id == state.id { own } else { self.peers.get(&id).map_or(Index(0), Progress::match_index) };
        let index = quorum::committed(state.log.configuration(), matched);
        let is_own_term = |index| state.log.term_at(index) == Some(state.term());
        sometimes_if(index > state.commit() && !is_own_term(index), Situation::OlderEntriesWaited);
        if index > state.commit() && (is_own_term(index) || mutant!(OwnTermCommit)) {
            sometimes_if(!is_own_term(state.commit().next()), Situation::OlderEntriesCommitted);
            sometimes_if(index > state.durable(), Situation::CommittedBeforeOwnDisk);
            state.commit_to(index)?;
            self.commit_notifier.on_commit(state.now);
        }
        // The followers may commit without this node's disk. Its unwritten entries still take memory, so they still
        // count.
        let settled = state.commit().min(state.durable());
        while let Some(&(last, bytes)) = self.pending_runs.front()
            && last <= settled
        {
            self.pending_bytes -= if mutant!(RoomNotReturned) { 0 } else { bytes };
            self.pending_runs.pop_front();
        }
        Ok(())
    }
}

/// Why [`Leader::propose`] has failed: the proposal is refused, or the whole group must stop.
pub(super) enum ProposeFailure {
    Proposal(ProposeError),
    Fatal(Fatal),
}

/// Sends the entries or the probe that the peer may get now.
fn replicate(state: &mut State, to: NodeId, progress: &mut Progress, round: u64) {
    let last = state.log.last().index;
    progress.on_log_compacted(state.log.base().index.next());
    loop {
        // The peer may get nothing, one probe for the last shared entry, or entries while its window has room.
        let allowance = progress.allowance(&state.options);
        let next = progress.next_index();
        if allowance == Allowance::Nothing || (allowance == Allowance::Entries && next > last) {
            sometimes_if(progress.is_replicating() && next <= last, Situation::WindowFull);
            break;
        }
        let bytes_max = state.options.append_bytes_max;
        let runs = match state.log.read(next, last, bytes_max) {
            // An earlier probe may still deliver these entries. Copies would only fill a slow link.
            _ if progress.has_probed_with_entries() => Vec::new(),
            Lookup::Cached(runs) => runs,
            // The peer may refuse the probe, so its entries are not worth a read from disk.
            Lookup::Stored(_) if allowance == Allowance::Probe => Vec::new(),
            Lookup::Stored(until) => {
                sometimes(Situation::FetchedToReplicate);
                // `on_fetched` sends these entries once the storage has read them.
                state.fetch(next, until, bytes_max);
                break;
            }
        };
        send(state, to, progress, round, next.prev(), runs);
        // This only affects probes, of which one may be under way at a time.
        progress.pause();
    }
}

/// Sends one AppendEntries with the `runs` after `prev`. Without runs, it is a heartbeat or a probe.
fn send(state: &mut State, to: NodeId, progress: &mut Progress, round: u64, prev: Index, runs: Vec<Run>) {
    let prev = state.log.id_at(prev);
    // The hash of the log up to `prev`, by which the peer detects a diverged log. If it is unknown, 0 is sent.
    let chain = match runs.first() {
        Some(run) => Some(run.header().chain),
        None => state.log.chain_at(prev.index),
    };
    let end = runs.last().map(Run::last);
    let bytes = runs.iter().map(Run::encoded_len).sum();
    let leader_commit = state.commit();
    // The peer can commit only entries that it has. It needs the commit index again with the later ones.
    let usable_commit = leader_commit.min(progress.sent_through().max(end.unwrap_or(prev.index)));
    progress.sent(end, bytes, round, usable_commit, state.now);
    let message =
        AppendEntries { term: state.term(), prev, prev_chain: chain.unwrap_or(0), leader_commit, round, runs };
    state.send(to, Message::AppendEntries(message));
}
