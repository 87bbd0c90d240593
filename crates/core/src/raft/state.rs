//! The state that all roles share: term and vote (the hard state), the log, the commit and apply positions, and all
//! outputs. Only this file changes the hard state, the gate and the outbox.
//!
//! The gate is the queue of messages that must wait. A message states a term, so it is sent only after the term and
//! this node's vote are durable. An acknowledgement also depends on entries, so [`State::flush`] computes it from the
//! entries that are durable at that moment.
//!
//! A *run* is consecutive entries of one term. The *base* is the entry after which the log starts, and a *baseline* is
//! the metadata of a snapshot. A *round* is one numbered heartbeat of the leader.

use std::collections::VecDeque;
use std::time::Duration;

use super::io::{DropReason, Fatal, LeaderInfo, Output, ReadId, RecoveredLog};
use super::log::{Log, Lookup};
use super::message::{AppendEntriesResponse, Conflict, Fitness, Message};
use super::options::Options;
use super::watermark::Watermark;
use crate::base::mutants::mutant;
use crate::base::random::Random;
use crate::base::situations::{Situation, sometimes, sometimes_if};
use crate::base::sorted::VecMap;
use crate::base::timeouts::{LEARNER_REST, Timeouts};
use crate::log::storage::Baseline;
use crate::{GroupId, HardState, Index, Instant, LogId, NodeId, Run, Term, WallTime, WriteSeq};

/// The most messages that wait for the hard state. More are dropped, so that a stalled disk cannot fill the memory.
const GATE_MAX: usize = 1024;
/// The most fetches under way: one for apply, one per peer that is far behind, and some that are no longer needed.
const FETCHES_MAX: usize = 64;
const FETCH_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// The wait for the result of an election doubles at most this often: to 3.2 s by default.
const DOUBLINGS_MAX: u32 = 3;

pub(super) struct State {
    pub(super) options: Options,
    pub(super) timeouts: Timeouts,
    pub(super) id: NodeId,
    pub(super) group: GroupId,
    pub(super) now: Instant,
    /// Only written into entries.
    pub(super) wall_time: WallTime,
    pub(super) log: Log,
    /// The process is stopping, so this node never starts an election again.
    pub(super) has_resigned: bool,
    /// How well this node could lead, by its own health.
    fitness: Fitness,
    /// The storage has failed to read entries for a peer. A snapshot at this index replaces them. The time is that of
    /// the last failure.
    unreadable: Option<(Index, Instant)>,
    /// The term of the last leader that ended the application's leader tasks before it resigned.
    pub(super) tenure_ended: Option<Term>,

    rng: Random,
    /// When a follower stops waiting for its leader, or a candidate stops waiting for votes.
    election_deadline: Instant,
    /// The random time that the election timer was last started with.
    election_timeout: Duration,
    /// The terms in which this node has voted since the last commit.
    terms_voted: u32,
    /// Until this time, this node refuses other candidates. The leader's lease reads may rely on that, even after a
    /// higher term.
    sticky_until: Instant,
    leader: Option<NodeId>,
    /// The commit index that the leader stated when this node began to follow it.
    initial_leader_commit: Index,
    /// The leader in the last [`Output::LeaderChanged`].
    announced: Option<LeaderInfo>,
    /// The entry with the configuration that the caller knows.
    announced_configuration: LogId,

    hard_state: HardState,
    hard_state_queued: bool,
    /// The last write that contained the hard state.
    hard_state_seq: WriteSeq,
    /// The runs for the next write.
    queued: Vec<Run>,
    /// The next write begins the log anew after this baseline.
    begins_after: Option<Box<Baseline>>,
    /// Tracks which entries are durable.
    watermark: Watermark,

    /// The messages that wait until the hard state is durable.
    gate: Vec<(NodeId, Message)>,
    acknowledgement: Acknowledgement,
    outbox: VecDeque<Output>,

    commit: Index,
    /// The last index in an [`Output::Apply`].
    delivered: Index,
    applied: Index,
    /// (last index, bytes) of each run in an [`Output::Apply`], until the run is both applied and durable here.
    delivered_runs: VecDeque<(Index, usize)>,
    delivered_bytes: usize,
    fetches: Vec<PendingFetch>,

    drops: VecMap<DropReason, u64>,
}

/// The facts for the next answer to the leader of this term. They stay valid if this node changes its role.
// Invariant: sent <= matching <= the log's end.
#[derive(Debug, Default)]
struct Acknowledgement {
    round: u64,
    /// Up to this index, messages of this term have shown that the log is equal to the leader's.
    matching: Index,
    /// The highest match index that was sent to the leader.
    sent: Index,
    /// The highest index that needs an answer. Repeated entries need another answer, because the first may be lost.
    ack_required: Index,
    /// The leader has begun a new round of messages. Its message is answered even if nothing else has changed.
    is_due: bool,
    /// The refused `prev`, which is not in this log.
    refused: Option<LogId>,
}

struct PendingFetch {
    first: Index,
    /// The log's count of truncations at the request. If it has changed, the result may be outdated.
    truncations: u64,
}

impl State {
    pub(super) fn new(
        options: Options,
        id: NodeId,
        group: GroupId,
        recovered: RecoveredLog,
        rng_seed: u64,
        now: Instant,
    ) -> Result<Self, Fatal> {
        let RecoveredLog { mut hard_state, log, tail, applied } = recovered;
        let base = log.base();
        if hard_state.term < base.term {
            // A new node has not written any term yet. It begins with term 1, the term of the first configuration. A
            // node may also have got a snapshot of a later term. It has not voted in that term, because a vote would
            // have written the term.
            hard_state = HardState { term: base.term, vote: None };
        }
        if hard_state.term < log.last().term {
            return Err(Fatal::new(format!(
                "the log ends at {}, beyond the durable term {}: the data is inconsistent. If the other voters work, \
                 move the data directory aside, so that this node joins as a new member",
                log.last(),
                hard_state.term
            )));
        }
        let log = Log::new(log, tail, options.cache_bytes_max)?;
        mutant!(VoteForgottenAtStart => hard_state.vote = None);
        let applied = if mutant!(AppliedAssumedAtStart) { log.last().index } else { applied };
        let mut state = State {
            id,
            group,
            now,
            wall_time: WallTime(0),
            tenure_ended: None,
            has_resigned: false,
            fitness: Fitness::Fit,
            unreadable: None,
            rng: Random::new(rng_seed),
            election_deadline: now,
            election_timeout: Duration::ZERO,
            terms_voted: 0,
            sticky_until: Instant::ZERO,
            leader: None,
            initial_leader_commit: Index(0),
            announced: None,
            announced_configuration: log.configured_at(),
            hard_state,
            hard_state_queued: false,
            hard_state_seq: WriteSeq(0),
            queued: Vec::new(),
            begins_after: None,
            watermark: Watermark::new(log.last().index),
            gate: Vec::new(),
            acknowledgement: Acknowledgement::default(),
            outbox: VecDeque::new(),
            commit: applied,
            delivered: applied,
            applied,
            delivered_runs: VecDeque::new(),
            delivered_bytes: 0,
            fetches: Vec::new(),
            drops: VecMap::new(),
            timeouts: options.timeouts(),
            options,
            log,
        };
        state.restart_election_timer();
        Ok(state)
    }

    // Hard state.

    pub(super) fn term(&self) -> Term {
        self.hard_state.term
    }

    pub(super) fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Adopts a higher term. Drops all waiting messages and acknowledgements of the old term.
    pub(super) fn adopt_term(&mut self, term: Term) {
        self.set_hard_state(HardState { term, vote: None });
        mutant!(PromiseEndsWithTerm => self.sticky_until = Instant::ZERO);
        self.leader = None;
        mutant!(ObligationKept skips self.acknowledgement = Acknowledgement::default());
        self.gate.clear();
    }

    /// Continues under a new id. Drops all unsent messages, because they speak for the old one.
    pub(super) fn rename(&mut self, id: NodeId) {
        self.id = id;
        self.leader = None;
        self.acknowledgement = Acknowledgement::default();
        self.gate.clear();
        self.outbox.retain(|output| !matches!(output, Output::Send { .. }));
        self.restart_election_timer();
    }

    pub(super) fn open_term(&mut self) {
        let term = self.term().next();
        self.adopt_term(term);
        self.set_hard_state(HardState { term, vote: Some(self.id) });
    }

    pub(super) fn vote_for(&mut self, candidate: NodeId) {
        if self.hard_state.vote != Some(candidate) {
            self.set_hard_state(HardState { term: self.term(), vote: Some(candidate) });
        }
    }

    pub(super) fn is_hard_state_durable(&self) -> bool {
        let is_durable = !self.hard_state_queued && self.watermark.written() >= self.hard_state_seq;
        is_durable || mutant!(VoteNotPersisted)
    }

    fn set_hard_state(&mut self, hard_state: HardState) {
        self.terms_voted = self.terms_voted.saturating_add(hard_state.vote.is_some().into());
        self.hard_state = hard_state;
        self.hard_state_queued = true;
    }

    // Leader and election timer.

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    pub(super) fn set_leader(&mut self, leader: Option<NodeId>) {
        self.leader = leader;
    }

    pub(super) fn follow(&mut self, leader: NodeId, commit: Index) {
        if self.leader != Some(leader) {
            self.leader = Some(leader);
            self.initial_leader_commit = commit;
        }
    }

    pub(super) fn initial_leader_commit(&self) -> Index {
        self.initial_leader_commit
    }

    pub(super) fn note_contact(&mut self) {
        self.sticky_until = self.now + self.options.election_timeout_min;
        self.restart_election_timer();
    }

    /// Lengthens the timeout of a learner, which may get only one heartbeat per second. Call this after a message of
    /// the leader is handled, because its entries may promote or demote this node.
    pub(super) fn extend_timeout_of_learner(&mut self) {
        if !self.may_campaign() && !mutant!(RestNotAwaited) {
            self.election_deadline += LEARNER_REST;
        }
    }

    /// The previous process may have promised a leader to refuse other candidates. The leader may use leases even if
    /// this node does not.
    pub(super) fn refuse_votes_after_restart(&mut self) {
        let Options { election_timeout_min: min, election_timeout_max: max, lease_drift, .. } = self.options;
        let wait = if lease_drift.is_some() { max } else { min };
        self.sticky_until = self.now + wait;
        // The election timer already includes `min`.
        self.election_deadline += wait - min;
    }

    /// Forgets the leader, so that this node may vote immediately.
    pub(super) fn forget_leader(&mut self) {
        self.sticky_until = Instant::ZERO;
        self.leader = None;
    }

    /// Whether a leader was heard so recently that this node must not help to depose it (thesis 4.2.3).
    pub(super) fn is_sticky(&self) -> bool {
        self.now < self.sticky_until
    }

    pub(super) fn election_deadline(&self) -> Instant {
        self.election_deadline
    }

    pub(super) fn restart_election_timer(&mut self) {
        let (min, max) = self.timeouts.election();
        self.election_timeout = self.rng.duration(min, max);
        self.election_deadline = self.now + self.election_timeout + self.election_penalty();
    }

    /// The leader has resigned.
    pub(super) fn await_successor(&mut self) {
        self.forget_leader();
        self.restart_election_timer();
        mutant!(SuccessorOutrun skips self.election_deadline += self.timeouts.head_start_of_successor());
    }

    /// The vote of this node leaves only now, so the wait for the result begins now. Each failed term doubles it.
    fn await_election(&mut self) {
        let doublings = self.terms_voted.saturating_sub(1).min(DOUBLINGS_MAX);
        self.election_deadline = self.now + self.election_timeout * (1 << doublings) + self.election_penalty();
    }

    pub(super) fn fitness(&self) -> Fitness {
        self.fitness
    }

    /// The leader learns of the change immediately, because it may be about to choose a successor.
    pub(super) fn set_fitness(&mut self, fitness: Fitness) {
        let before = self.election_penalty();
        self.fitness = fitness;
        // A node that becomes less fit extends the running timer. The timer is never shortened here.
        self.election_deadline += self.election_penalty().saturating_sub(before);
        self.acknowledgement.is_due = true;
    }

    /// The extra wait of a node that is less fit to lead, so that the fit nodes campaign first.
    fn election_penalty(&self) -> Duration {
        if self.fitness < Fitness::Fit { self.options.election_timeout_max } else { Duration::ZERO }
    }

    /// Starts the next election earlier after a hint that the leader is gone. Other nodes refuse to vote until
    /// `election_timeout_min` after they last heard the leader. An earlier election would be in vain.
    pub(super) fn hasten_election(&mut self) {
        let earliest = self.sticky_until.max(self.now);
        let spread = self.rng.duration(Duration::ZERO, self.timeouts.election_after_hint());
        self.election_deadline = self.election_deadline.min(earliest + spread + self.election_penalty());
    }

    /// Whether this node may ask for votes, as a voter of the latest or of the committed configuration. If only the
    /// latest one counted, an uncommitted change could exclude the only up-to-date node.
    pub(super) fn may_campaign(&self) -> bool {
        // A restart forgets the commit index. But a change begins only when the one before it is committed.
        let committed = self.commit.max(self.log.configured_at().index.prev());
        let is_voter =
            self.log.configuration().is_voter(self.id) || self.log.configuration_at(committed).is_voter(self.id);
        is_voter && !self.has_resigned
    }

    // The log and its writes.

    /// Adds a run (consecutive entries) to the log. Entries that it replaces no longer count as durable, and their
    /// queued writes are removed.
    pub(super) fn splice(&mut self, run: Run) -> Result<(), Fatal> {
        let kept = run.first().prev();
        if kept < self.log.last().index {
            if kept < self.commit {
                return Err(Fatal::bug(format!("{run:?} would replace entries committed up to {}", self.commit)));
            }
            let is_durable = self.watermark.durable() >= self.log.last().index;
            sometimes(if is_durable { Situation::TailCutOff } else { Situation::UnwrittenTailCutOff });
            sometimes_if(self.log.configured_at().index > kept, Situation::ChangeCutOff);
            self.watermark.truncate(kept);
            self.queued = self.queued.iter().filter_map(|queued| queued.slice(queued.first(), kept)).collect();
        }
        // Hash the run now, so that its copies need not.
        run.chain_end();
        self.log.splice(run.clone())?;
        self.queued.push(run);
        Ok(())
    }

    pub(super) fn durable(&self) -> Index {
        self.watermark.durable()
    }

    /// The last entry that this node may acknowledge, or count toward a commit.
    pub(super) fn own_match(&self) -> Index {
        if mutant!(AckBeforeDurable) { self.log.last().index } else { self.watermark.safe_to_acknowledge() }
    }

    pub(super) fn written(&mut self, seq: WriteSeq) -> Result<(), Fatal> {
        let was_durable = self.is_hard_state_durable();
        self.watermark.complete(seq)?;
        // This write has made a vote durable, and the election is still open.
        if !was_durable && self.is_hard_state_durable() && self.hard_state.vote.is_some() && self.leader.is_none() {
            mutant!(ElectionOutrunsDisk skips self.await_election());
        }
        self.log.evict(self.watermark.durable());
        Ok(())
    }

    // Acknowledgements to the leader.

    /// This log is known to equal the leader's up to `index`.
    pub(super) fn note_matching(&mut self, index: Index) {
        self.acknowledgement.matching = self.acknowledgement.matching.max(index);
    }

    pub(super) fn matching(&self) -> Index {
        self.acknowledgement.matching
    }

    /// The leader must get a response once the entries up to `index` are durable.
    pub(super) fn require_ack(&mut self, index: Index) {
        self.acknowledgement.ack_required = self.acknowledgement.ack_required.max(index);
    }

    pub(super) fn note_round(&mut self, round: u64) {
        if round > self.acknowledgement.round {
            self.acknowledgement.round = round;
            self.acknowledgement.is_due = true;
        }
    }

    /// Keeps only the lowest refused `prev`, because it is the nearest to the entries that both logs share.
    pub(super) fn refuse(&mut self, prev: LogId) {
        let lowest = self
            .acknowledgement
            .refused
            .map_or(prev, |refused| if refused.index < prev.index { refused } else { prev });
        self.acknowledgement.refused = Some(lowest);
    }

    /// Sends one response for all AppendEntries since the last one, if there is anything new to say.
    fn acknowledge(&mut self) {
        let Some(leader) = self.leader.filter(|leader| *leader != self.id) else { return };
        if !self.is_hard_state_durable() {
            return;
        }
        let match_index = match self.acknowledgement.matching {
            _ if mutant!(AckBeyondProof) => self.own_match(),
            matching => self.own_match().min(matching),
        };
        let ack = &mut self.acknowledgement;
        // After the refusal, a late message may have brought the missing entry.
        let was_refused = ack.refused.is_some();
        let refused = ack.refused.take().filter(|prev| prev.index > ack.matching);
        sometimes_if(was_refused && refused.is_none(), Situation::RefusalOvertaken);
        let ack_required = ack.ack_required > Index(0) && match_index >= ack.ack_required;
        if !ack.is_due && !ack_required && refused.is_none() && match_index <= ack.sent {
            return;
        }
        ack.is_due = false;
        ack.sent = ack.sent.max(match_index);
        if ack_required {
            ack.ack_required = Index(0);
        }
        let round = ack.round;
        let conflict =
            refused.map(|prev| Conflict { rejected: prev.index, hint: self.log.last_not_above(prev.term, prev.index) });
        let received = self.acknowledgement.matching.max(match_index);
        let term = self.term();
        let fitness = self.fitness;
        // `note_contact` makes this node refuse other candidates for this long. The leader's lease relies on that.
        let promise = self.options.election_timeout_min;
        let response = AppendEntriesResponse { term, round, match_index, received, conflict, fitness, promise };
        self.send(leader, Message::AppendEntriesResponse(response));
    }

    // Commit and apply.

    pub(super) fn commit(&self) -> Index {
        self.commit
    }

    pub(super) fn applied(&self) -> Index {
        self.applied
    }

    pub(super) fn commit_to(&mut self, index: Index) -> Result<(), Fatal> {
        if index > self.log.last().index {
            return Err(Fatal::bug(format!("index {index} is committed, but the log ends at {}", self.log.last())));
        }
        self.commit = self.commit.max(index);
        // A commit proves that an election has succeeded, so the backoff of elections ends.
        self.terms_voted = 0;
        Ok(())
    }

    pub(super) fn note_applied(&mut self, index: Index) -> Result<(), Fatal> {
        if index > self.delivered {
            return Err(Fatal::bug(format!(
                "index {index} was applied, but apply has received entries only up to {}",
                self.delivered
            )));
        }
        self.applied = self.applied.max(index);
        Ok(())
    }

    fn apply_committed(&mut self) {
        // Backpressure: a run counts toward `apply_bytes_max` until it is both applied and durable.
        let settled = self.applied.min(self.watermark.durable());
        while let Some(&(last, bytes)) = self.delivered_runs.front()
            && last <= settled
        {
            self.delivered_bytes -= bytes;
            self.delivered_runs.pop_front();
        }
        let room = self.options.apply_bytes_max.saturating_sub(self.delivered_bytes);
        if self.delivered >= self.commit || room == 0 {
            sometimes_if(self.delivered < self.commit, Situation::ApplyHeldBack);
            return;
        }
        match self.log.read(self.delivered.next(), self.commit, room) {
            Lookup::Cached(runs) => self.deliver_for_apply(runs),
            // Fetch only when there is room for many entries. Otherwise a replay would fetch them one by one.
            Lookup::Stored(last) if room >= self.options.apply_bytes_max / 2 => {
                sometimes(Situation::FetchedToApply);
                self.fetch(self.delivered.next(), last, room);
            }
            Lookup::Stored(_) => {}
        }
    }

    fn deliver_for_apply(&mut self, runs: Vec<Run>) {
        for run in &runs {
            self.delivered = run.last();
            self.delivered_bytes += run.encoded_len();
            self.delivered_runs.push_back((run.last(), run.encoded_len()));
        }
        if !runs.is_empty() {
            sometimes_if(self.delivered > self.watermark.durable(), Situation::AppliedBeforeDurable);
            self.outbox.push_back(Output::Apply(runs));
        }
    }

    // Log compaction and snapshots.

    /// Forgets the entries up to `baseline`, which a snapshot of this node covers.
    pub(super) fn forget(&mut self, baseline: &Baseline) -> bool {
        let index = baseline.last.index;
        let is_due = index > self.log.base().index && index <= self.applied.min(self.watermark.durable());
        if is_due {
            self.log.forget(baseline.clone());
        }
        is_due
    }

    /// Begins the log anew after `baseline`, unless the log already has that entry.
    pub(super) fn begin_after(&mut self, baseline: &Baseline) -> bool {
        let last = baseline.last;
        let is_ahead = last.index > self.commit && self.log.term_at(last.index) != Some(last.term);
        // A snapshot of a later term must wait until this node has adopted that term.
        if !is_ahead && !mutant!(NeedlessSnapshotTaken) || last.term > self.term() {
            return false;
        }
        // The snapshot holds everything that was committed up to there. So an entry that contradicts it was never
        // committed, and neither was any entry after that one.
        self.log.begin_after(baseline.clone());
        self.watermark.begin_after(last.index);
        self.queued.clear();
        self.begins_after = Some(Box::new(baseline.clone()));
        self.commit = last.index;
        self.delivered = last.index;
        self.applied = last.index;
        self.delivered_runs.clear();
        self.delivered_bytes = 0;
        // The recorded indices describe the old log. Only the answer to the leader's round is still owed.
        let Acknowledgement { round, is_due, .. } = self.acknowledgement;
        self.acknowledgement = Acknowledgement { round, is_due, ..Acknowledgement::default() };
        true
    }

    // Entries from storage.

    /// Answers may come in any order, and name only their first index. So no two pending fetches have the same one.
    pub(super) fn fetch(&mut self, first: Index, last: Index, bytes_max: usize) {
        // The failure may pass, but an immediate retry would keep the disk busy and fill the log with errors.
        let has_just_failed =
            self.unreadable.is_some_and(|(_, at)| first <= self.delivered && self.now - at < FETCH_AGAIN_AFTER);
        if !has_just_failed && self.fetches.len() < FETCHES_MAX && self.fetches.iter().all(|fetch| fetch.first != first)
        {
            self.fetches.push(PendingFetch { first, truncations: self.log.truncations() });
            self.outbox.push_back(Output::Fetch { first, last, bytes_max });
        }
    }

    pub(super) fn unreadable(&self) -> Option<Index> {
        self.unreadable.map(|(through, _)| through).filter(|through| *through > self.log.base().index)
    }

    /// Takes runs that storage has read. If they are the next runs to apply, outputs them as [`Output::Apply`]. Returns
    /// the runs, or an empty list if they are no longer in the log.
    pub(super) fn fetched(&mut self, first: Index, runs: Vec<Run>) -> Result<Vec<Run>, Fatal> {
        let Some(at) = self.fetches.iter().position(|fetch| fetch.first == first) else {
            self.count_drop(DropReason::Unexpected);
            return Ok(Vec::new());
        };
        let is_current = self.fetches.remove(at).truncations == self.log.truncations();
        // The runs are usable if they have no gap from `first` on, and are all still in the log. If not, that is
        // harmless after a truncation, and otherwise a failure of the storage.
        let mut next = first;
        let is_ours = !runs.is_empty()
            && runs.iter().all(|run| {
                let follows = run.first() == next;
                next = run.last().next();
                follows && self.log.holds(run)
            });
        if !is_ours {
            // The state machines have these entries already, so a snapshot can take their place (rule 60).
            if is_current && runs.is_empty() && first <= self.delivered && !mutant!(OldDamageFatal) {
                sometimes(Situation::OldEntriesUnreadable);
                self.unreadable = Some((self.unreadable().unwrap_or(self.delivered), self.now));
            } else if is_current {
                return Err(Fatal::new(format!(
                    "storage could not read back the entries from {first}, it gave {runs:?}. Check the disk, and \
                     restart this node"
                )));
            }
            return Ok(Vec::new());
        }
        if self.delivered.next() == first || mutant!(FetchedAppliedAnywhere) {
            let committed = runs.iter().filter_map(|run| run.slice(run.first(), self.commit)).collect();
            self.deliver_for_apply(committed);
        }
        Ok(runs)
    }

    // Outputs.

    /// Sends the message as soon as the term that it states is durable.
    pub(super) fn send(&mut self, to: NodeId, message: Message) {
        if self.is_hard_state_durable() {
            self.outbox.push_back(Output::Send { to, message });
        } else if self.gate.len() < GATE_MAX {
            self.gate.push((to, message));
        }
    }

    pub(super) fn offer_snapshot(&mut self, to: NodeId) {
        self.outbox.push_back(Output::OfferSnapshot { to });
    }

    pub(super) fn read_ready(&mut self, id: ReadId, index: Index) {
        self.outbox.push_back(Output::ReadReady { id, index });
    }

    pub(super) fn read_failed(&mut self, id: ReadId) {
        self.outbox.push_back(Output::ReadFailed { id });
    }

    pub(super) fn count_drop(&mut self, reason: DropReason) {
        *self.drops.get_or_default(reason) += 1;
    }

    pub(super) fn drops(&self) -> &VecMap<DropReason, u64> {
        &self.drops
    }

    /// Outputs everything that may leave now: one write for all queued runs, messages whose term is durable, the answer
    /// to the leader, and committed runs to apply.
    pub(super) fn flush(&mut self) {
        let current = self.leader.map(|id| LeaderInfo { id, term: self.term() });
        if self.announced != current {
            self.announced = current;
            self.outbox.push_back(Output::LeaderChanged(current));
        }
        let configured_at = self.log.configured_at();
        if std::mem::replace(&mut self.announced_configuration, configured_at) != configured_at {
            self.outbox.push_back(Output::ConfigurationChanged);
        }
        self.write();
        if !self.gate.is_empty() && self.is_hard_state_durable() {
            for (to, message) in std::mem::take(&mut self.gate) {
                self.outbox.push_back(Output::Send { to, message });
            }
        }
        self.acknowledge();
        self.apply_committed();
    }

    fn write(&mut self) {
        // A deliberate bug that the tests must detect: a vote is written only together with entries.
        let is_lazy = mutant!(VoteNotPersisted);
        if self.queued.is_empty() && self.begins_after.is_none() && (!self.hard_state_queued || is_lazy) {
            return;
        }
        let runs = std::mem::take(&mut self.queued);
        let seq = self.watermark.issue(runs.last().map(Run::last));
        let hard_state = self.hard_state_queued.then_some(self.hard_state);
        if hard_state.is_some() {
            self.hard_state_queued = false;
            self.hard_state_seq = seq;
        }
        self.outbox.push_back(Output::Write { seq, hard_state, begins_after: self.begins_after.take(), runs });
    }

    pub(super) fn has_output(&self) -> bool {
        !self.outbox.is_empty()
    }

    /// Takes the next output if it sends the same entries to another peer. The caller then encodes them only once.
    pub(super) fn pop_copy(&mut self, message: &Message) -> Option<NodeId> {
        let (Message::AppendEntries(sent), Output::Send { to, message: Message::AppendEntries(next) }) =
            (message, self.outbox.front()?)
        else {
            return None;
        };
        let to = sent.is_copy_of(next).then_some(*to)?;
        self.outbox.pop_front();
        Some(to)
    }

    pub(super) fn pop_output(&mut self) -> Option<Output> {
        self.outbox.pop_front()
    }

    pub(super) fn stop(&mut self, fatal: Fatal) {
        self.gate.clear();
        self.queued.clear();
        self.outbox.clear();
        self.outbox.push_back(Output::Fatal(fatal));
    }

    pub(super) fn check(&self) -> Result<(), Fatal> {
        let last = self.log.last();
        let broken =
            if self.log.base().index > self.applied || self.applied > self.delivered || self.delivered > self.commit {
                "the applied index, the last index sent to apply, and the commit index are out of order"
            } else if self.commit > last.index {
                "more is committed than the log holds"
            } else if self.watermark.highest_written_or_pending() > last.index {
                "a pending write covers entries that were removed from the log"
            } else if last.term > self.term() {
                "the last log entry has a higher term than this node"
            } else if self.acknowledgement.matching > last.index
                || self.acknowledgement.sent > self.acknowledgement.matching
            {
                "an acknowledgement covers entries that are not known to match the leader's log"
            } else if self.delivered_bytes != self.delivered_runs.iter().map(|(_, bytes)| bytes).sum::<usize>() {
                "the count of bytes sent to apply is wrong"
            } else {
                self.watermark.check()?;
                return self.log.check();
            };
        Err(Fatal::bug(broken))
    }
}
