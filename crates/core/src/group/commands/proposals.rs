//! The commands of this node's application, from submit to outcome: retries with deduplication (thesis 6.3).
//!
//! Each process has a *session* in the log, and each command has a number in that session. The replicas apply a number
//! at most once, so a retry is safe. A *forward* is the message that takes commands to the leader. Its response only
//! says whether the leader has appended them. The *outcome* comes from this node's own state machine host, when it
//! applies the command. So a command gets its outcome even if the leader fails right after the commit.
//!
//! # States of a command
//!
//! ```text
//! submit ─► unnumbered ──► unsent ──► sent ──► applied here: the caller gets the outcome
//!           (no session)     ▲         │ │
//!                            └─────────┘ └─► timeout: `Unknown`, and *kept* for a resubmit
//!                the leader has refused it,
//!                or its term is over
//! ```
//!
//! An unnumbered or unsent command that times out is `NotCommitted`, because no leader has a copy that can be applied.
//!
//! # Invariants
//!
//! * **`NotCommitted` is certain.** The caller may then submit the command anew, so a wrong answer would apply it
//!   twice. In any doubt, the outcome is `Unknown`.
//! * **At most one forward can bring a command into the log.** A forward without a response is repeated under the same
//!   number, and the leader appends it once. Otherwise retries would pile up in the log behind a slow disk.
//! * **The next leader gets a sent command only after this node has applied an entry of the new term.** All committed
//!   commands of earlier terms come before that entry. So if the command still has no outcome, its earlier copies can
//!   never be committed.
//! * **The numbers in flight span at most [`WINDOW`],** because the replicas remember no more than that.
//! * **Memory is limited** by `pending_bytes_max`. Kept commands give way to new ones, so a long outage does not make
//!   the node refuse commands afterwards.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::pending::{Batch, Origin, Pending, Sent};
use super::sent::{Forwarded, SentForwards};
use crate::base::invariant::{Broken, require};
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::io::options::ProposalOptions;
use crate::log::proposal::{CommandKind, Commands, Outcome, Refused};
use crate::log::run::JOINED_BYTES_MAX;
use crate::machine::{CommandOutcome, is_refusal};
use crate::wire::message::ForwardOutcome;
use crate::{Block, CommandId, GroupId, Index, Instant, Run, RunHeader, RunKind, SessionId, Term};

/// The most command numbers in flight. Replicas remember this many applied numbers, to apply no command twice.
const WINDOW: u64 = 65_536;
/// After a refusal, this node sends no commands for this time.
const PAUSE: Duration = Duration::from_millis(30);
/// The application can resubmit a command with an unknown outcome within this time, unless new commands need the room.
const KEPT_FOR: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(crate) struct Proposals {
    options: ProposalOptions,
    group: GroupId,
    session: Option<SessionId>,
    /// Batches that wait for a session, and how many commands they have. They have no numbers yet.
    unnumbered: VecDeque<Batch>,
    unnumbered_count: u64,
    /// The numbered commands that are unsent, sent or kept.
    pending: Pending,
    /// The bytes in `unnumbered` and `pending`.
    pending_bytes: usize,
    /// The part of `pending_bytes` for commands without a waiting request.
    kept_bytes: usize,
    /// The deadlines and numbers of the commands in `pending` without a waiting request.
    kept: BTreeSet<(Instant, u64)>,
    forwards: SentForwards,
    /// The term of the last entry that this node has applied.
    applied_term: Term,
    /// The outcomes that the group has not taken yet.
    answers: VecDeque<(Origin, Vec<Outcome>)>,
    /// When the deadlines were last checked.
    checked_at: Instant,
    /// Nothing is sent before this time, because a leader that has just refused would refuse again.
    paused_until: Instant,
}

impl Proposals {
    /// `first_forward` is higher than every number that earlier processes of this node used.
    pub(crate) fn new(options: ProposalOptions, group: GroupId, first_forward: u64) -> Self {
        Proposals {
            options,
            group,
            session: None,
            unnumbered: VecDeque::new(),
            unnumbered_count: 0,
            pending: Pending::new(),
            pending_bytes: 0,
            kept_bytes: 0,
            kept: BTreeSet::new(),
            forwards: SentForwards::new(first_forward),
            applied_term: Term(0),
            answers: VecDeque::new(),
            checked_at: Instant::ZERO,
            paused_until: Instant::ZERO,
        }
    }

    /// Takes the outcomes of consecutive commands, with the origin of the first one.
    pub(crate) fn poll_answer(&mut self) -> Option<(Origin, Vec<Outcome>)> {
        self.answers.pop_front()
    }

    pub(crate) fn wants_session(&self) -> bool {
        self.session.is_none() && !self.unnumbered.is_empty()
    }

    /// Whether no caller waits for an outcome. Kept commands do not count.
    pub(crate) fn is_idle(&self) -> bool {
        self.unnumbered.is_empty() && self.pending.iter().all(|(_, batch)| batch.origin.is_none())
    }

    pub(crate) fn refuse(&mut self, origin: Origin, commands: &Commands, refused: Refused) {
        self.answers.push_back((origin, vec![Outcome::NotCommitted(refused); commands.count() as usize]));
    }

    /// Takes the whole batch, or refuses all of it.
    pub(crate) fn submit(&mut self, now: Instant, origin: Origin, commands: Commands) {
        let count = commands.count();
        let bytes = commands.bytes();
        let bytes_max = self.options.command_bytes_max;
        if bytes > bytes_max
            && let Some(bytes) = commands.iter().map(<[u8]>::len).find(|bytes| *bytes > bytes_max)
        {
            return self.refuse(origin, &commands, Refused::TooLarge { bytes, bytes_max });
        }
        // One old kept command would hold the start of the window, and so block all new commands.
        while !self.fits_window(count)
            && self.pending.get(self.pending.lowest()).is_some_and(|old| old.origin.is_none())
        {
            self.give_up(self.pending.lowest());
        }
        self.make_room(bytes);
        if self.pending_bytes + bytes > self.options.pending_bytes_max || !self.fits_window(count) {
            return self.refuse(origin, &commands, Refused::Overloaded);
        }
        self.pending_bytes += bytes;
        let leader_deadline = now + self.options.leader_wait;
        let deadline = now + self.options.submit_deadline;
        self.enqueue(Batch { origin: Some(origin), commands, leader_deadline, deadline, sent: None, done: None });
    }

    fn enqueue(&mut self, batch: Batch) {
        if self.session.is_some() {
            self.pending.push(batch);
        } else {
            self.unnumbered_count += batch.commands.count();
            self.unnumbered.push_back(batch);
        }
    }

    fn fits_window(&self, count: u64) -> bool {
        self.pending.span() + self.unnumbered_count + count <= WINDOW
    }

    pub(crate) fn check(&self) -> Result<(), Broken> {
        require(self.fits_window(0), "the commands in flight fit into the window of their session")?;
        self.forwards.check()
    }

    /// Gives up commands that no request waits for, so that they do not block the memory.
    fn make_room(&mut self, bytes: usize) {
        let bytes_max = self.options.pending_bytes_max;
        // If the new bytes would not fit even without the kept commands, giving those up would be in vain.
        let waited_for = self.pending_bytes - self.kept_bytes;
        while waited_for + bytes <= bytes_max
            && self.pending_bytes + bytes > bytes_max
            && let Some((_, number)) = self.kept.pop_first()
        {
            self.give_up(number);
        }
    }

    /// Lets a new request wait for a kept command. The command has its old number, so it is still applied at most once.
    pub(crate) fn resubmit(&mut self, now: Instant, origin: Origin, id: CommandId) {
        if self.session != Some(id.session) || self.pending.containing(id.number).is_none() {
            return self.answers.push_back((origin, vec![Outcome::Forgotten { id }]));
        }
        let Some(kept) = self.pending.get_mut(id.number).filter(|batch| batch.origin.is_none()) else {
            // Another request already waits for the command.
            return self.answers.push_back((origin, vec![Outcome::Unknown { id }]));
        };
        self.kept_bytes -= kept.bytes();
        self.kept.remove(&(kept.deadline, id.number));
        let deadline = now + self.options.submit_deadline;
        kept.origin = Some(origin);
        kept.deadline = deadline;
        kept.leader_deadline = deadline;
        if let Some((index, outcome)) = kept.done.clone() {
            sometimes(Situation::ResubmitFoundOutcome);
            self.resolve(id.number, |id| outcome_of(id, index, outcome.clone()));
        } else if kept.sent.is_none() {
            self.pending.send_again(id.number);
        }
    }

    /// Starts a new session. The caller has already passed on all earlier outcomes.
    pub(crate) fn opened(&mut self, session: SessionId) {
        // Later sessions have higher ids, so this one is known already or outdated.
        if self.session.is_some_and(|open| open >= session) {
            return;
        }
        self.leave_session();
        self.session = Some(session);
        self.unnumbered_count = 0;
        self.unnumbered.drain(..).for_each(|batch| self.pending.push(batch));
    }

    /// An entry has closed the session without opening another one. The caller has passed on all outcomes.
    pub(crate) fn closed(&mut self, session: SessionId) {
        if self.session == Some(session) {
            self.leave_session();
        }
    }

    /// The session is closed, and all its outcomes are known. A command without an outcome can never be applied in it,
    /// so the command moves to the next session.
    fn leave_session(&mut self) {
        self.pending.select(|batch| !batch.is_awaited()).into_iter().for_each(|first| self.give_up(first));
        self.session = None;
        // Without a session, `enqueue` puts each batch into `unnumbered`. The next session numbers it anew.
        while let Some(batch) = self.pending.remove(self.pending.lowest()) {
            self.enqueue(Batch { sent: None, leader_deadline: batch.deadline, ..batch });
        }
        self.forwards.clear();
    }

    /// The session was closed in a part of the log that this node has skipped. If a leader got a command, this node can
    /// no longer learn the outcome.
    pub(crate) fn lose_session(&mut self) {
        let sent = self.pending.select(|batch| batch.sent.is_some() && batch.done.is_none());
        sent.into_iter().for_each(|first| self.give_up(first));
        self.leave_session();
    }

    /// Returns the runs for the leader of `term`, each with the number of its forward. Lost forwards come first.
    pub(crate) fn runs_for(&mut self, now: Instant, term: Term) -> Vec<(u64, Run)> {
        let mut runs = Vec::new();
        let Some(session) = self.session.filter(|_| now >= self.paused_until && !self.pending.is_empty()) else {
            return runs;
        };
        for (forward, numbers) in self.forwards.lost(term) {
            if !self.has_room() {
                break;
            }
            // The leader appends only one of the copies, so every copy must hold all commands without an outcome.
            let undone = self.pending.range(numbers).filter(|(_, batch)| batch.done.is_none());
            if let Some(run) = self.make_run(session, term, undone) {
                sometimes(Situation::CommandSentAgain);
                self.forwards.send_again(now, forward);
                runs.push((forward, run));
            }
        }
        // `is_far_ahead` limits the unanswered forwards, because the leader remembers only a fixed number of answers.
        while self.has_room()
            && !self.forwards.is_far_ahead()
            && let Some(numbers) = self.take_next_forward(Sent { term, forward: self.forwards.upcoming() })
            && let Some(run) = self.make_run(session, term, self.pending.range(numbers.clone()))
        {
            runs.push((self.forwards.send(now, term, numbers, run.payload_bytes()), run));
        }
        runs
    }

    /// Whether another forward may be sent. The limit keeps the queue of a slow link short.
    fn has_room(&self) -> bool {
        self.forwards.bytes() < self.options.forwarded_bytes_max
    }

    /// Marks the next unsent batch as `sent`, and with it the small ones that follow. Returns their numbers. A batch
    /// never goes into two forwards, so its commands keep their order.
    fn take_next_forward(&mut self, sent: Sent) -> Option<RangeInclusive<u64>> {
        // The numbers, the kind and the bytes of the commands that are chosen so far.
        let mut together: Option<(RangeInclusive<u64>, CommandKind, usize)> = None;
        while let Some((first, batch)) = self.pending.peek_unsent() {
            let end = first + batch.commands.count();
            let kind = batch.commands.kind();
            let bytes = batch.commands.bytes();
            if batch.is_awaited() {
                together = Some(match &together {
                    None => (first..=end - 1, kind, bytes),
                    Some((numbers, same, before))
                        if numbers.end() + 1 == first && *same == kind && before + bytes <= JOINED_BYTES_MAX =>
                    {
                        (*numbers.start()..=end - 1, kind, before + bytes)
                    }
                    Some(_) => break,
                });
                self.pending.get_mut(first)?.sent = Some(sent);
            }
            self.pending.pass_unsent(end);
        }
        together.map(|(numbers, ..)| numbers)
    }

    /// Builds the run (consecutive log entries) for a forward. The batches must be of one kind. A single one is not
    /// copied.
    fn make_run<'a>(
        &self,
        session: SessionId,
        term: Term,
        batches: impl Iterator<Item = (u64, &'a Batch)>,
    ) -> Option<Run> {
        let mut parts = batches.map(|(first_number, Batch { commands, .. })| {
            let CommandKind { machine, codec, version: command_version } = commands.kind();
            let unplaced = RunHeader::unplaced(self.group, RunKind::Command, term);
            let count = commands.count() as u32;
            // The replicas may forget their replies to the commands below this number.
            let acked_below = self.pending.lowest();
            let block = Block { session, first_number, count, acked_below };
            commands.to_run(RunHeader { machine, codec, command_version, ..unplaced }, block)
        });
        let first = parts.next()?;
        let Some(second) = parts.next() else { return Some(first) };
        let header = *first.header();
        Some(Run::join(header, &[first, second].into_iter().chain(parts).collect::<Vec<_>>()))
    }

    /// The leader may forget its responses to the forwards below this number.
    pub(crate) fn answered_below(&self) -> u64 {
        self.forwards.lowest()
    }

    /// Takes a number for a forward without commands, such as the request for a session.
    pub(crate) fn next_forward(&mut self) -> u64 {
        self.forwards.next_number()
    }

    /// Handles the leader's response to a forward.
    ///
    /// A refusal proves that the leader has appended no copy of the forward, and never will. But for a repeated
    /// forward, `NotLeading` proves nothing: the node may have appended an earlier copy before it restarted. In that
    /// case, the commands wait for the next term.
    pub(crate) fn answered(&mut self, now: Instant, forward: u64, outcome: ForwardOutcome) {
        let Some(Forwarded { commands, is_repeated, .. }) = self.forwards.answered(now, forward) else { return };
        if outcome == ForwardOutcome::Appended || outcome == ForwardOutcome::NotLeading && is_repeated {
            return;
        }
        self.paused_until = now + PAUSE;
        let numbers = if mutant!(RefusalHitsAll) { 0..=u64::MAX } else { commands };
        let is_hit = |sent: Sent| sent.forward == forward || mutant!(RefusalHitsAll);
        let hit =
            self.pending.range(numbers).filter(|(_, batch)| batch.done.is_none() && batch.sent.is_some_and(is_hit));
        for (first, is_awaited) in hit.map(|(first, batch)| (first, batch.is_awaited())).collect::<Vec<_>>() {
            if outcome == ForwardOutcome::Overloaded && is_awaited {
                self.resolve(first, |_| Outcome::NotCommitted(Refused::Overloaded));
            } else {
                self.pending.send_again(first);
            }
        }
    }

    /// Ends the pause after a refusal, because the leader has changed.
    pub(crate) fn resume(&mut self) {
        self.paused_until = Instant::ZERO;
    }

    /// The connection to the leader is lost, so all unanswered forwards must be sent again.
    pub(crate) fn link_lost(&mut self) {
        let lost = self.forwards.lose_all();
        self.renumber_for_mutants(lost);
    }

    /// For mutants only: moves the commands of lost forwards into new forwards.
    fn renumber_for_mutants(&mut self, lost: Vec<u64>) {
        let numbers_anew = mutant!(RetryUnderNewNumber);
        if !(numbers_anew || mutant!(ForwardNumberedAnew)) {
            return;
        }
        for number in lost.into_iter().filter_map(|forward| self.forwards.forget(forward)).flat_map(|f| f.commands) {
            self.pending.send_again(number);
            if numbers_anew && let Some(retried) = self.pending.remove(number) {
                self.pending.push(retried);
            }
        }
    }

    /// This node has applied an entry of `term`, so it knows all outcomes of earlier terms. The copies at earlier
    /// leaders can no longer be applied, so commands without an outcome go to the current leader.
    pub(crate) fn on_term_applied(&mut self, term: Term) {
        if term <= self.applied_term {
            return;
        }
        self.applied_term = term;
        for first in
            self.pending.select(|batch| batch.done.is_none() && batch.sent.is_some_and(|sent| sent.term < term))
        {
            self.pending.send_again(first);
            // There is a leader, so from now on only the deadline of the commands counts.
            self.pending.get_mut(first).into_iter().for_each(|batch| batch.leader_deadline = batch.deadline);
        }
        self.forwards.end_terms_before(term);
    }

    /// Takes the outcomes of applied commands, in the order of the log. Those of one batch make one answer.
    pub(crate) fn on_outcomes(&mut self, outcomes: Vec<(CommandId, Index, CommandOutcome)>) {
        let outcomes = if mutant!(OutcomesReversed) { outcomes.into_iter().rev().collect() } else { outcomes };
        let mut outcomes = outcomes.into_iter();
        while let Some((id, index, outcome)) = outcomes.next() {
            if self.session != Some(id.session) {
                continue;
            }
            if outcome == CommandOutcome::UnknownSession {
                // The replicas closed the session to make room for sessions of other nodes.
                self.leave_session();
                continue;
            }
            let oldest = || self.pending.iter().find(|(_, batch)| batch.done.is_none()).map(|(first, _)| first);
            let number = if mutant!(OutcomesInOrder) { oldest().unwrap_or(id.number) } else { id.number };
            let Some((first, batch)) = self.pending.containing(number).filter(|(_, batch)| batch.done.is_none()) else {
                continue;
            };
            if batch.origin.is_none() {
                self.keep_outcome(number, index, outcome);
                continue;
            }
            let end = first + batch.commands.count();
            // Usually the outcomes of a whole batch follow each other. The batch is split only if they do not.
            let in_a_row = (number + 1..end).zip(outcomes.as_slice()).take_while(|(next, (later, _, outcome))| {
                *later == CommandId { number: *next, ..id } && *outcome != CommandOutcome::UnknownSession
            });
            let later_in_batch = in_a_row.count();
            if (first, end) != (number, number + 1 + later_in_batch as u64) {
                self.pending.split_before(number);
                self.pending.split_before(number + 1 + later_in_batch as u64);
            }
            let mut answers = Vec::with_capacity(1 + later_in_batch);
            answers.push(outcome_of(CommandId { number, ..id }, index, outcome));
            answers.extend(
                outcomes.by_ref().take(later_in_batch).map(|(id, index, outcome)| outcome_of(id, index, outcome)),
            );
            let origin = self.remove(number).and_then(|batch| batch.origin);
            self.answers.extend(origin.map(|origin| (origin, answers)));
        }
    }

    /// Keeps the outcome of a command that no request waits for, in the place of its bytes.
    fn keep_outcome(&mut self, number: u64, index: Index, outcome: CommandOutcome) {
        let Some(kept) = self.pending.get_mut(number) else { return };
        let before = kept.bytes();
        kept.commands = Commands::one(kept.commands.kind(), &[]);
        kept.done = Some((index, outcome));
        self.pending_bytes = self.pending_bytes - before + kept.bytes();
        self.kept_bytes = self.kept_bytes - before + kept.bytes();
        // The reply may be larger than the command was, so enforce the memory limit again.
        self.make_room(0);
    }

    fn remove(&mut self, first: u64) -> Option<Batch> {
        let batch = self.pending.remove(first)?;
        self.pending_bytes -= batch.bytes();
        if batch.origin.is_none() {
            self.kept_bytes -= batch.bytes();
            self.kept.remove(&(batch.deadline, first));
        }
        Some(batch)
    }

    /// Ends a batch. If a request waits, each command gets its `outcome`.
    fn resolve(&mut self, first: u64, outcome: impl Fn(CommandId) -> Outcome) {
        if let (Some(session), Some(Batch { origin: Some(origin), commands, .. })) = (self.session, self.remove(first))
        {
            let ids = (first..first + commands.count()).map(|number| CommandId { session, number });
            self.answers.push_back((origin, ids.map(outcome).collect()));
        }
    }

    /// Ends a batch with the outcome `Unknown`.
    fn give_up(&mut self, first: u64) {
        self.resolve(first, |id| Outcome::Unknown { id });
    }

    /// A shorter timeout also holds for the requests that wait, counted from `now`.
    pub(crate) fn set_timeout(&mut self, now: Instant, timeout: Duration, leader_wait: Duration) {
        if (timeout, leader_wait) == (self.options.submit_deadline, self.options.leader_wait) {
            return;
        }
        self.options.submit_deadline = timeout;
        self.options.leader_wait = leader_wait;
        let shorten = |batch: &mut Batch| {
            batch.deadline = batch.deadline.min(now + timeout);
            batch.leader_deadline = batch.leader_deadline.min(now + leader_wait);
        };
        self.unnumbered.iter_mut().for_each(shorten);
        for first in self.pending.select(|batch| batch.origin.is_some()) {
            self.pending.get_mut(first).into_iter().for_each(shorten);
        }
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        if self.paused_until <= now {
            // Clear the pause even if the check below is skipped. A deadline in the past would keep the node awake.
            self.paused_until = Instant::ZERO;
        }
        if now < self.checked_at + Duration::from_millis(20) {
            return; // Deadlines are seconds away: checking them 50 times a second is enough.
        }
        self.checked_at = now;
        while self.unnumbered.front().is_some_and(|batch| batch.leader_deadline.min(batch.deadline) <= now) {
            self.refuse_unnumbered(Refused::NoLeader);
        }
        let is_due = |batch: &Batch| {
            let has_waited = batch.sent.is_none() && batch.leader_deadline <= now;
            batch.origin.is_some() && (batch.deadline <= now || has_waited)
        };
        self.pending.select(is_due).into_iter().for_each(|first| self.expire(now, first));
        let pending = &self.pending;
        self.forwards.forget_done(|numbers| pending.range(numbers).all(|(_, batch)| batch.done.is_some()));
        let lost = self.forwards.lose_silent(now);
        self.renumber_for_mutants(lost);
        while self.kept.first().is_some_and(|(until, _)| *until <= now)
            && let Some((_, number)) = self.kept.pop_first()
        {
            self.give_up(number);
        }
    }

    /// Refuses the first batch that waits for a session.
    fn refuse_unnumbered(&mut self, refused: Refused) {
        let Some(Batch { origin, commands, .. }) = self.unnumbered.pop_front() else { return };
        self.pending_bytes -= commands.bytes();
        self.unnumbered_count -= commands.count();
        origin.into_iter().for_each(|origin| self.refuse(origin, &commands, refused.clone()));
    }

    /// The time of a batch is over. If it was sent, each of its commands is kept by itself for a resubmit.
    fn expire(&mut self, now: Instant, first: u64) {
        let Some(Batch { commands, sent, .. }) = self.pending.get(first) else { return };
        let commands = commands.clone();
        let sent = *sent;
        // Only a command that no leader can apply is certainly not committed.
        if sent.is_none() || mutant!(TimeOutIsNotCommitted) {
            sometimes(Situation::NeverSent);
            return self.resolve(first, |_| Outcome::NotCommitted(Refused::NoLeader));
        }
        self.give_up(first);
        // `give_up` has answered the request and removed the batch. Its commands now return as kept ones.
        self.pending_bytes += commands.bytes();
        self.kept_bytes += commands.bytes();
        let deadline = now + KEPT_FOR;
        for (number, command) in (first..).zip(commands.iter()) {
            // The copy lets go of the memory of the whole batch.
            let commands = Commands::one(commands.kind(), command);
            let kept = Batch { origin: None, commands, leader_deadline: deadline, deadline, sent, done: None };
            self.pending.put_back(number, kept);
            self.kept.insert((deadline, number));
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        if self.unnumbered.is_empty() && self.pending.is_empty() {
            return None;
        }
        // Most commands only wait for an outcome. It is enough to check their deadlines every 250 ms.
        let coarse = self.checked_at + Duration::from_millis(250);
        let first = self.unnumbered.front().map(|batch| batch.leader_deadline.min(batch.deadline));
        // `handle_timeout` skips a check within 20 ms of the last one, so an earlier wake-up would be in vain.
        let next = first.map_or(coarse, |first| first.min(coarse)).max(self.checked_at + Duration::from_millis(20));
        let is_paused = self.paused_until > self.checked_at && self.pending.peek_unsent().is_some();
        Some(if is_paused { self.paused_until.min(next) } else { next })
    }

    /// Ends all commands. Unsent ones are certainly not committed, and sent ones are `Unknown`.
    pub(crate) fn shut_down(&mut self, reason: &Refused) {
        while !self.unnumbered.is_empty() {
            self.refuse_unnumbered(reason.clone());
        }
        for first in self.pending.select(|batch| batch.sent.is_none()) {
            self.resolve(first, |_| Outcome::NotCommitted(reason.clone()));
        }
        self.pending.select(|_| true).into_iter().for_each(|first| self.give_up(first));
        self.forwards.clear();
    }
}

fn outcome_of(id: CommandId, index: Index, outcome: CommandOutcome) -> Outcome {
    match outcome {
        // This special reply says that the command came through a hold that its sender had lost.
        CommandOutcome::Applied(reply) if is_refusal(&reply) => Outcome::NotCommitted(Refused::Lost),
        CommandOutcome::Applied(reply) => Outcome::Committed { id, index, reply },
        CommandOutcome::Unreadable(nodes) => Outcome::NotCommitted(Refused::Unreadable(nodes)),
        // The replicas no longer know whether an earlier copy was applied.
        CommandOutcome::Evicted | CommandOutcome::UnknownSession => Outcome::Unknown { id },
    }
}

#[cfg(test)]
mod tests {
    use super::super::received::{ForwardLookup, ReceivedForwards, UNANSWERED_MAX};
    use super::*;
    use crate::io::RequestId;
    use crate::log::proposal::CommandBuffer;
    use crate::log::storage::Reply;
    use crate::wire::message::Forward;
    use crate::{MachineId, NodeId, Nonce};

    const LEADER: Term = Term(3);
    const SUCCESSOR: Term = Term(4);

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    fn app(request: u64) -> Origin {
        Origin::Application(RequestId(request))
    }

    const KIND: CommandKind = CommandKind { machine: MachineId(2), codec: 1, version: 1 };

    fn command(request: u64, bytes: usize) -> Commands {
        Commands::one(KIND, &vec![request as u8; bytes])
    }

    fn batch(count: u8) -> Commands {
        let mut buffer = CommandBuffer::new(KIND, &[1], 0);
        assert!((2..=count).all(|command| buffer.push(KIND, &[command])));
        buffer.freeze()
    }

    impl Proposals {
        fn applied(&mut self, id: CommandId, index: Index, outcome: CommandOutcome) {
            self.on_outcomes(vec![(id, index, outcome)]);
        }
    }

    fn opened() -> Proposals {
        let mut proposals = Proposals::new(ProposalOptions::default(), GroupId::DEFAULT, 1);
        proposals.opened(SessionId(7));
        proposals
    }

    fn outcomes(proposals: &mut Proposals) -> Vec<(u64, Outcome)> {
        let each = |(Origin::Application(RequestId(first)) | Origin::Locks(first), outcomes)| (first..).zip(outcomes);
        std::iter::from_fn(|| proposals.poll_answer()).flat_map(each).collect()
    }

    fn numbers(runs: &[(u64, Run)]) -> Vec<Vec<u64>> {
        runs.iter().map(|(_, run)| run.entries().filter_map(|e| e.command.map(|c| c.number)).collect()).collect()
    }

    fn id(number: u64) -> CommandId {
        CommandId { session: SessionId(7), number }
    }

    fn applied(numbers: &[u64]) -> Vec<(CommandId, Index, CommandOutcome)> {
        numbers.iter().map(|number| (id(*number), Index(10 + number), CommandOutcome::Applied(Reply::new()))).collect()
    }

    #[test]
    fn a_batch_becomes_a_run_without_a_copy_and_gets_one_answer() {
        let (mut proposals, commands) = (opened(), batch(5));
        let bytes = commands.iter().next().unwrap().as_ptr();
        proposals.submit(at(0), app(1), commands);
        assert_eq!(proposals.runs_for(at(0), LEADER)[0].1.payload().as_ptr(), bytes);
        proposals.on_outcomes(applied(&[1, 2, 3, 4, 5]));
        assert_eq!(proposals.poll_answer().map(|(origin, outcomes)| (origin, outcomes.len())), Some((app(1), 5)));
        assert!(proposals.is_idle() && proposals.pending_bytes == 0);
    }

    #[test]
    fn the_rest_of_a_batch_goes_to_the_next_leader_in_order() {
        let mut proposals = opened();
        proposals.submit(at(0), app(21), batch(5));
        proposals.runs_for(at(0), LEADER);
        proposals.on_outcomes(applied(&[1, 2]));
        proposals.on_term_applied(SUCCESSOR);
        let runs = proposals.runs_for(at(1), SUCCESSOR);
        assert_eq!(numbers(&runs), [vec![3, 4, 5]]);
        assert!(runs[0].1.entries().map(|entry| entry.payload[0]).eq(3..=5));
        proposals.on_outcomes(applied(&[4, 2, 3, 5]));
        let committed = |(request, outcome)| match outcome {
            Outcome::Committed { id, .. } => (request, id.number),
            other => panic!("{other:?}"),
        };
        let ended: Vec<_> = outcomes(&mut proposals).into_iter().map(committed).collect();
        assert_eq!(ended, [(21, 1), (22, 2), (24, 4), (23, 3), (25, 5)]);
    }

    #[test]
    fn each_command_of_an_unknown_batch_can_be_asked_for() {
        let mut proposals = opened();
        proposals.submit(at(0), app(1), batch(3));
        proposals.runs_for(at(0), LEADER);
        proposals.resubmit(at(1), app(4), id(2));
        proposals.handle_timeout(at(5_000));
        let unknown =
            [(4, 2), (1, 1), (2, 2), (3, 3)].map(|(request, number)| (request, Outcome::Unknown { id: id(number) }));
        assert_eq!(outcomes(&mut proposals), unknown);
        proposals.on_outcomes(applied(&[1, 2, 3]));
        proposals.resubmit(at(5_001), app(5), id(2));
        let committed = Outcome::Committed { id: id(2), index: Index(12), reply: Reply::new() };
        assert_eq!(outcomes(&mut proposals), [(5, committed)]);
    }

    #[test]
    fn a_shorter_timeout_holds_for_waiting_commands() {
        let mut proposals = opened();
        proposals.set_timeout(at(0), Duration::from_secs(30), Duration::from_secs(24));
        proposals.submit(at(0), app(1), command(1, 1));
        proposals.runs_for(at(0), LEADER);
        proposals.set_timeout(at(10_000), Duration::from_secs(5), Duration::from_secs(4));
        proposals.handle_timeout(at(14_900));
        assert_eq!(outcomes(&mut proposals), []);
        proposals.handle_timeout(at(15_000));
        assert_eq!(outcomes(&mut proposals), [(1, Outcome::Unknown { id: id(1) })]);
    }

    #[test]
    fn what_arrives_together_travels_together() {
        let mut proposals = opened();
        for request in 1..=3 {
            proposals.submit(at(0), app(request), command(request, 10));
        }
        proposals.submit(at(0), app(4), command(4, JOINED_BYTES_MAX));
        let runs = proposals.runs_for(at(0), LEADER);
        assert_eq!(numbers(&runs), [vec![1, 2, 3], vec![4]]);
        assert_eq!(runs[0].1.term(), LEADER);
        assert!(proposals.runs_for(at(0), LEADER).is_empty(), "sent once");
    }

    #[test]
    fn a_command_that_was_never_sent_is_not_committed() {
        let mut proposals = opened();
        proposals.submit(at(0), app(1), command(1, 1));
        proposals.handle_timeout(at(2_999));
        assert!(outcomes(&mut proposals).is_empty());
        proposals.handle_timeout(at(3_020));
        assert_eq!(outcomes(&mut proposals), [(1, Outcome::NotCommitted(Refused::NoLeader))]);
    }

    #[test]
    fn a_command_that_was_sent_is_unknown_at_its_deadline_and_can_be_asked_for() {
        let mut proposals = opened();
        proposals.submit(at(0), app(1), command(1, 1));
        proposals.runs_for(at(0), LEADER);
        proposals.handle_timeout(at(5_000));
        assert_eq!(outcomes(&mut proposals), [(1, Outcome::Unknown { id: id(1) })]);
        proposals.resubmit(at(5_100), app(2), id(1));
        assert!(outcomes(&mut proposals).is_empty());
        proposals.applied(id(1), Index(9), CommandOutcome::Applied(Reply::new()));
        let outcome = Outcome::Committed { id: id(1), index: Index(9), reply: Reply::new() };
        assert_eq!(outcomes(&mut proposals), [(2, outcome)]);
    }

    #[test]
    fn a_command_that_was_asked_for_in_vain_is_kept_as_long_again() {
        let mut proposals = opened();
        proposals.submit(at(0), app(1), command(1, 1));
        proposals.runs_for(at(0), LEADER);
        proposals.handle_timeout(at(5_000));
        let unknown = |request| [(request, Outcome::Unknown { id: id(1) })];
        assert_eq!(outcomes(&mut proposals), unknown(1));
        proposals.resubmit(at(100_000), app(2), id(1));
        proposals.handle_timeout(at(105_000));
        assert_eq!(outcomes(&mut proposals), unknown(2));
        // The 120 s after the first unknown outcome are over, but not the 120 s after the second.
        proposals.handle_timeout(at(224_000));
        proposals.applied(id(1), Index(9), CommandOutcome::Applied(Reply::new()));
        proposals.resubmit(at(224_000), app(3), id(1));
        let outcome = Outcome::Committed { id: id(1), index: Index(9), reply: Reply::new() };
        assert_eq!(outcomes(&mut proposals), [(3, outcome)]);
        assert!(proposals.kept.is_empty() && proposals.is_idle());
    }

    #[test]
    fn all_commands_in_flight_can_be_asked_for_after_they_were_unknown_together() {
        let mut proposals = opened();
        let all = 1..=WINDOW;
        all.clone().for_each(|request| proposals.submit(at(0), app(request), command(request, 1)));
        proposals.runs_for(at(0), LEADER);
        proposals.handle_timeout(at(5_000));
        assert_eq!(outcomes(&mut proposals).len(), WINDOW as usize);
        for number in all {
            let (index, reply) = (Index(number), Reply::new());
            proposals.applied(id(number), index, CommandOutcome::Applied(Reply::new()));
            proposals.resubmit(at(6_000), app(number), id(number));
            assert_eq!(outcomes(&mut proposals), [(number, Outcome::Committed { id: id(number), index, reply })]);
        }
    }

    #[test]
    fn a_refusal_by_the_only_leader_asked_leaves_no_doubt() {
        let mut proposals = opened();
        proposals.submit(at(0), app(1), command(1, 1));
        let forward = proposals.runs_for(at(0), LEADER)[0].0;
        proposals.answered(at(0), forward, ForwardOutcome::NotLeading);
        proposals.handle_timeout(at(3_000));
        assert_eq!(outcomes(&mut proposals), [(1, Outcome::NotCommitted(Refused::NoLeader))]);
    }

    #[test]
    fn what_may_be_lost_with_its_link_is_sent_again_as_the_same_forward() {
        let mut proposals = opened();
        for request in 1..=3 {
            proposals.submit(at(0), app(request), command(request, 1));
        }
        let first = proposals.runs_for(at(0), LEADER);
        proposals.applied(id(2), Index(9), CommandOutcome::Applied(Reply::new()));
        proposals.link_lost();
        let second = proposals.runs_for(at(10), LEADER);
        assert_eq!((second[0].0, numbers(&second)), (first[0].0, vec![vec![1, 3]]));
        assert_eq!(proposals.answered_below(), first[0].0);
        // The leader has appended no copy of this forward, and never will.
        proposals.answered(at(10), first[0].0, ForwardOutcome::Overloaded);
        let overloaded = Outcome::NotCommitted(Refused::Overloaded);
        assert_eq!(outcomes(&mut proposals)[1..], [(1, overloaded.clone()), (3, overloaded)]);
        assert_eq!(proposals.answered_below(), first[0].0 + 1);
    }

    /// The next leader's log may hold the command. So this node waits until it has applied an entry of the new term.
    #[test]
    fn a_command_of_an_earlier_leader_is_sent_again_when_it_is_certainly_not_in_the_log() {
        let mut proposals = opened();
        for request in 1..=3 {
            proposals.submit(at(0), app(request), command(request, 1));
        }
        let sent = proposals.runs_for(at(0), LEADER);
        proposals.answered(at(1), sent[0].0, ForwardOutcome::Appended);
        proposals.submit(at(10), app(4), command(4, 1));
        assert_eq!(numbers(&proposals.runs_for(at(10), SUCCESSOR)), [vec![4]], "the leader has changed");
        proposals.applied(id(1), Index(9), CommandOutcome::Applied(Reply::new()));
        proposals.on_term_applied(LEADER);
        assert!(proposals.runs_for(at(20), SUCCESSOR).is_empty());
        proposals.on_term_applied(SUCCESSOR);
        assert_eq!(numbers(&proposals.runs_for(at(20), SUCCESSOR)), [vec![2, 3]]);
        assert_eq!(outcomes(&mut proposals).len(), 1);
        // The term of the second copies is over, and no later leader got a copy. So the commands were not committed.
        proposals.on_term_applied(Term(5));
        proposals.handle_timeout(at(5_000));
        let not_committed = Outcome::NotCommitted(Refused::NoLeader);
        assert_eq!(outcomes(&mut proposals), [(2, not_committed.clone()), (3, not_committed)]);
    }

    /// The node may have led before it restarted, and appended the first copy.
    #[test]
    fn a_node_that_does_not_lead_proves_nothing_of_an_earlier_copy() {
        let mut proposals = opened();
        proposals.submit(at(0), app(1), command(1, 1));
        let forward = proposals.runs_for(at(0), LEADER)[0].0;
        proposals.link_lost();
        assert_eq!(proposals.runs_for(at(10), LEADER).len(), 1);
        proposals.answered(at(10), forward, ForwardOutcome::NotLeading);
        assert!(proposals.runs_for(at(100), SUCCESSOR).is_empty());
        proposals.handle_timeout(at(5_000));
        assert_eq!(outcomes(&mut proposals), [(1, Outcome::Unknown { id: id(1) })]);
    }

    #[test]
    fn a_refusal_concerns_the_commands_of_its_forward_alone() {
        let mut proposals = opened();
        proposals.submit(at(0), app(1), command(1, 1));
        let first = proposals.runs_for(at(0), LEADER);
        proposals.submit(at(0), app(2), command(2, 1));
        assert_eq!(numbers(&proposals.runs_for(at(0), LEADER)), [vec![2]]);
        proposals.answered(at(10), first[0].0, ForwardOutcome::Overloaded);
        assert_eq!(outcomes(&mut proposals), [(1, Outcome::NotCommitted(Refused::Overloaded))]);
        // The leader may have appended the second command.
        proposals.handle_timeout(at(5_000));
        assert_eq!(outcomes(&mut proposals), [(2, Outcome::Unknown { id: id(2) })]);
    }

    #[test]
    fn a_forward_without_an_answer_is_repeated() {
        let mut proposals = opened();
        proposals.submit(at(0), app(1), command(1, 1));
        let first = proposals.runs_for(at(0), LEADER);
        proposals.handle_timeout(at(970));
        assert!(proposals.runs_for(at(970), LEADER).is_empty(), "it may only be slow");
        proposals.handle_timeout(at(1_000));
        assert_eq!(proposals.runs_for(at(1_000), LEADER), first);
        proposals.answered(at(1_100), first[0].0, ForwardOutcome::Appended);
        proposals.handle_timeout(at(2_100));
        assert!(proposals.runs_for(at(2_100), LEADER).is_empty());
    }

    /// A slow disk or a halted state machine delays the outcome. More copies would only add delay.
    #[test]
    fn a_command_in_the_leaders_log_is_not_appended_again() {
        let mut proposals = opened();
        proposals.submit(at(0), app(1), command(1, 1));
        let sent = proposals.runs_for(at(0), LEADER);
        proposals.answered(at(1), sent[0].0, ForwardOutcome::Appended);
        for now in 0..125 {
            proposals.handle_timeout(at(now * 1_000));
            assert!(proposals.runs_for(at(now * 1_000), LEADER).is_empty(), "after {now} s");
        }
    }

    #[test]
    fn a_leader_that_does_not_answer_is_sent_no_more_than_the_window() {
        let mut proposals = opened();
        let bytes = 1_000_000;
        for request in 1..=40 {
            proposals.submit(at(0), app(request), command(request, bytes));
        }
        let sent = proposals.runs_for(at(0), LEADER);
        let max = ProposalOptions::default().forwarded_bytes_max;
        assert!((max..max + bytes).contains(&(sent.len() * bytes)), "{} MB", sent.len());
        assert!(proposals.runs_for(at(0), LEADER).is_empty());
        proposals.answered(at(1), sent[0].0, ForwardOutcome::Appended);
        assert_eq!(proposals.runs_for(at(1), LEADER).len(), 1);
    }

    #[test]
    fn commands_wait_for_their_session_and_keep_their_order() {
        let mut proposals = Proposals::new(ProposalOptions::default(), GroupId::DEFAULT, 1);
        proposals.submit(at(0), app(1), command(1, 1));
        proposals.submit(at(0), app(2), command(2, 1));
        assert!(proposals.wants_session() && proposals.runs_for(at(0), LEADER).is_empty());
        proposals.opened(SessionId(7));
        assert_eq!(numbers(&proposals.runs_for(at(0), LEADER)), [vec![1, 2]]);
    }

    #[test]
    fn limits_answer_at_once() {
        let options = ProposalOptions { command_bytes_max: 8, pending_bytes_max: 10, ..ProposalOptions::default() };
        let mut proposals = Proposals::new(options, GroupId::DEFAULT, 1);
        proposals.submit(at(0), app(1), command(1, 9));
        proposals.submit(at(0), app(2), command(2, 8));
        proposals.submit(at(0), app(3), command(3, 3));
        let too_large = Outcome::NotCommitted(Refused::TooLarge { bytes: 9, bytes_max: 8 });
        let expected = [(1, too_large), (3, Outcome::NotCommitted(Refused::Overloaded))];
        assert_eq!(outcomes(&mut proposals), expected);
    }

    #[test]
    fn replies_that_nobody_waits_for_any_more_take_no_more_memory_than_commands() {
        let options = ProposalOptions { pending_bytes_max: 1_000, ..ProposalOptions::default() };
        let mut proposals = Proposals::new(options, GroupId::DEFAULT, 1);
        proposals.opened(SessionId(7));
        for request in 1..=100 {
            proposals.submit(at(0), app(request), command(request, 1));
        }
        proposals.runs_for(at(0), LEADER);
        proposals.handle_timeout(at(5_000));
        for number in 1..=100 {
            let reply = Reply::from(vec![0; 100]);
            proposals.applied(id(number), Index(number), CommandOutcome::Applied(reply));
        }
        let held: usize = proposals.pending.iter().map(|(_, pending)| pending.bytes()).sum();
        assert!((900..=1_000).contains(&held), "{held} bytes of replies");
        proposals.handle_timeout(at(200_000));
        assert_eq!((proposals.pending_bytes, proposals.kept_bytes), (0, 0));
    }

    /// The replicas keep a limited number of sessions, and close the oldest.
    #[test]
    fn commands_of_a_closed_session_go_on_in_a_new_one() {
        let mut proposals = opened();
        proposals.submit(at(0), app(1), command(1, 1));
        proposals.submit(at(0), app(2), command(2, 1));
        proposals.runs_for(at(0), LEADER);
        proposals.applied(id(1), Index(9), CommandOutcome::UnknownSession);
        proposals.applied(id(2), Index(10), CommandOutcome::UnknownSession);
        assert!(proposals.wants_session() && outcomes(&mut proposals).is_empty());
        proposals.opened(SessionId(20));
        assert_eq!(numbers(&proposals.runs_for(at(0), LEADER)), [vec![3, 4]]);
        for number in [3, 4] {
            let id = CommandId { session: SessionId(20), number };
            proposals.applied(id, Index(18 + number), CommandOutcome::Applied(Reply::new()));
        }
        let ended = outcomes(&mut proposals);
        assert!(ended.iter().all(|(_, outcome)| matches!(outcome, Outcome::Committed { .. })), "{ended:?}");
        assert_eq!((ended.len(), proposals.pending_bytes), (2, 0));
    }

    #[test]
    fn a_forgotten_command_does_not_hold_up_the_window() {
        let mut proposals = opened();
        proposals.submit(at(0), app(1), command(1, 0));
        proposals.runs_for(at(0), LEADER);
        proposals.handle_timeout(at(5_000));
        for number in 2..=WINDOW + 10 {
            proposals.submit(at(5_000), app(number), command(number, 0));
            proposals.runs_for(at(5_000), LEADER);
            proposals.applied(id(number), Index(number), CommandOutcome::Applied(Reply::new()));
        }
        assert!(outcomes(&mut proposals).iter().all(|(_, o)| !matches!(o, Outcome::NotCommitted(_))));
    }

    #[test]
    fn forgotten_commands_do_not_hold_up_the_memory() {
        let options = ProposalOptions { pending_bytes_max: 10, ..ProposalOptions::default() };
        let mut proposals = Proposals::new(options, GroupId::DEFAULT, 1);
        proposals.opened(SessionId(7));
        for request in 1..=3 {
            proposals.submit(at(0), app(request), command(request, 3));
        }
        proposals.runs_for(at(0), LEADER);
        proposals.handle_timeout(at(5_000));
        assert_eq!(outcomes(&mut proposals).len(), 3, "all unknown");
        proposals.resubmit(at(5_000), app(4), id(3));
        // A request waits for command 3 again. So there is no room for 8 bytes, even without commands 1 and 2.
        proposals.submit(at(5_000), app(5), command(5, 8));
        assert_eq!(outcomes(&mut proposals), [(5, Outcome::NotCommitted(Refused::Overloaded))]);
        proposals.submit(at(5_000), app(6), command(6, 4));
        assert!(outcomes(&mut proposals).is_empty(), "the oldest makes room");
        proposals.resubmit(at(5_000), app(7), id(1));
        assert_eq!(outcomes(&mut proposals), [(7, Outcome::Forgotten { id: id(1) })]);
        proposals.applied(id(2), Index(9), CommandOutcome::Applied(Reply::new()));
        proposals.resubmit(at(5_000), app(8), id(2));
        assert_eq!(
            outcomes(&mut proposals),
            [(8, Outcome::Committed { id: id(2), index: Index(9), reply: Reply::new() })]
        );
        for number in [3, 4] {
            proposals.applied(id(number), Index(9 + number), CommandOutcome::Applied(Reply::new()));
        }
        assert_eq!((proposals.pending_bytes, proposals.kept_bytes), (0, 0));
    }

    /// The leader gets only the second copy. A command that this copy left out could not be applied in this term.
    #[test]
    fn a_repeated_forward_carries_every_command_without_an_outcome() {
        let mut proposals = opened();
        proposals.submit(at(0), app(1), command(1, 1));
        proposals.submit(at(0), app(2), command(2, 1));
        proposals.runs_for(at(0), LEADER);
        proposals.link_lost();
        proposals.handle_timeout(at(5_000));
        proposals.resubmit(at(5_000), app(3), id(2));
        let again = proposals.runs_for(at(5_000), LEADER);
        assert_eq!(numbers(&again), [vec![1, 2]]);
    }

    #[test]
    fn commands_that_found_no_leader_leave_nothing_behind() {
        let mut proposals = opened();
        for request in 1..=100 {
            proposals.submit(at(0), app(request), command(request, 1));
        }
        proposals.handle_timeout(at(5_000));
        assert_eq!(outcomes(&mut proposals).len(), 100);
        assert!(proposals.pending.is_empty() && proposals.pending.peek_unsent().is_none(), "{:?}", proposals.pending);
    }

    #[test]
    fn a_leader_does_not_forget_a_forward_that_is_still_repeated() {
        let (mut proposals, mut leader) = (opened(), ReceivedForwards::default());
        let mut take = |proposals: &mut Proposals, now| {
            let mut taken = Vec::new();
            for (number, run) in proposals.runs_for(now, LEADER) {
                let answered_below = proposals.answered_below().min(number);
                let forward = Forward { run: run.clone(), number, answered_below };
                let known = leader.look_up(NodeId(2), Nonce(1), &forward);
                if known == ForwardLookup::New {
                    leader.note(NodeId(2), number, ForwardOutcome::Appended);
                    taken.extend(run.entries().filter_map(|entry| entry.command.map(|command| command.number)));
                }
                if known != ForwardLookup::Expired {
                    proposals.answered(now, number, ForwardOutcome::Appended);
                }
            }
            taken
        };
        proposals.submit(at(0), app(1), command(1, 1));
        proposals.runs_for(at(0), LEADER);
        proposals.link_lost();
        proposals.handle_timeout(at(5_000));
        let mut taken = Vec::new();
        for request in 2..=UNANSWERED_MAX as u64 + 10 {
            proposals.submit(at(5_000), app(request), command(request, 1));
            let now_taken = take(&mut proposals, at(5_000));
            now_taken.iter().for_each(|number| {
                proposals.applied(id(*number), Index(*number), CommandOutcome::Applied(Reply::new()));
            });
            taken.extend(now_taken);
        }
        proposals.resubmit(at(6_000), app(1), id(1));
        taken.extend(take(&mut proposals, at(6_000)));
        assert!(taken.contains(&1), "the command can never be applied in this term");
    }

    /// First, many clients send commands of 100 kB. Then one client sends commands that take more than a second each.
    #[test]
    fn a_slow_link_carries_each_forward_once() {
        for (bytes_per_milli, size, pending_max) in [(1_000, 100_000, 16 << 20), (1_250, 1_300_000, 1)] {
            let mut proposals = opened();
            let (mut link, mut credit, mut sent) = (VecDeque::new(), 0, 0);
            let (mut delivered, mut request) = (BTreeSet::new(), 0);
            for now in 0..30_000 {
                while proposals.pending_bytes < pending_max {
                    request += 1;
                    proposals.submit(at(now), app(request), command(request, size));
                }
                proposals.handle_timeout(at(now));
                for (number, run) in proposals.runs_for(at(now), LEADER) {
                    sent += run.encoded_len();
                    link.push_back((number, run));
                }
                credit = if link.is_empty() { 0 } else { credit + bytes_per_milli };
                while link.front().is_some_and(|(_, run)| run.encoded_len() <= credit) {
                    let (number, run) = link.pop_front().unwrap();
                    credit -= run.encoded_len();
                    proposals.answered(at(now), number, ForwardOutcome::Appended);
                    for number in run.entries().filter_map(|entry| entry.command.map(|command| command.number)) {
                        delivered.insert(number);
                        proposals.applied(id(number), Index(number), CommandOutcome::Applied(Reply::new()));
                    }
                }
                outcomes(&mut proposals);
            }
            let useful = delivered.len() * size;
            assert!(useful * 10 >= 30_000 * bytes_per_milli * 9, "{useful} of {sent} bytes sent, {size} per command");
        }
    }

    #[test]
    fn a_command_beyond_the_window_is_found() {
        let mut proposals = opened();
        proposals.unnumbered_count = WINDOW;
        assert_eq!(proposals.check(), Ok(()));
        proposals.unnumbered_count += 1;
        assert!(proposals.check().is_err());
    }
}
