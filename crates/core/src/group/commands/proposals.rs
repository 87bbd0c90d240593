//! The commands of this node's application, from submit to outcome.
//!
//! Every command keeps its number in the session of this process, so it may be sent several times and is applied at
//! most once. This node learns the outcome when its own state machine host applies the command.
//!
//! This node sends commands to the leader in messages called forwards. A forward without an answer may be lost, so it
//! is repeated under the same number, and the leader appends it at most once. The next leader gets a copy of a sent
//! command only after this node has applied an entry of the new term. All committed commands of earlier terms come
//! before that entry. So if the command still has no outcome, its earlier copies can never be committed. The log
//! therefore holds each command once, even if a disk or a state machine is slow.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use super::numbered::Numbered;
use super::sent::{Forwarded, SentForwards};
use crate::machine::CommandOutcome;
use crate::mutants::mutant;
use crate::node::io::RequestId;
use crate::node::options::ProposalOptions;
use crate::node::peers::message::ForwardOutcome;
use crate::proposal::{Outcome, Proposal, Refused};
use crate::situations::{Situation, sometimes};
use crate::{Block, CommandId, GroupId, Index, Instant, MachineId, Run, RunHeader, RunKind, SessionId, Term};

/// The most command numbers in flight. Replicas remember this many applied numbers, to apply no command twice.
const WINDOW: usize = 65_536;
/// After a refusal, this node sends no commands for this time.
const PAUSE: Duration = Duration::from_millis(30);
/// The application can ask for an unknown outcome within this time, unless new commands need the room.
const KEPT_FOR: Duration = Duration::from_secs(120);
/// The most bytes of commands in one forward. A larger command is sent alone. Links take up to 4 MiB.
const FORWARD_BYTES_MAX: usize = 512 * 1024;

/// The part that waits for the outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Application(RequestId),
    /// The client of the locks, with its own number for the command.
    Locks(u64),
}

#[derive(Debug)]
struct Pending {
    request: Option<Origin>,
    machine: MachineId,
    codec: u8,
    version: u32,
    command: Bytes,
    leader_deadline: Instant,
    /// When the request gets its outcome at the latest. Without a request: when the command is forgotten.
    deadline: Instant,
    /// Set while a leader may have a copy that can still be applied.
    sent: Option<Sent>,
    done: Option<(Index, CommandOutcome)>,
}

impl Pending {
    fn is_awaited(&self) -> bool {
        self.done.is_none() && self.request.is_some()
    }

    /// The size of the command, or of the reply that replaced it.
    fn bytes(&self) -> usize {
        let reply = if let Some((_, CommandOutcome::Applied(reply))) = &self.done { reply.len() } else { 0 };
        self.command.len() + reply
    }
}

/// The forward that carried a command to a leader. No other forward can still bring the command into the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sent {
    term: Term,
    forward: u64,
}

#[derive(Debug)]
pub(crate) struct Proposals {
    options: ProposalOptions,
    group: GroupId,
    session: Option<SessionId>,
    /// Commands that wait for a session. They have no numbers yet.
    unnumbered: VecDeque<Pending>,
    pending: Numbered<Pending>,
    pending_bytes: usize,
    /// The part of `pending_bytes` for commands without a waiting request.
    kept_bytes: usize,
    /// The deadlines and numbers of the commands in `pending` without a waiting request.
    kept: BTreeSet<(Instant, u64)>,
    /// No command from this number on was sent yet.
    fresh: u64,
    /// Earlier commands that need a new forward: they were refused, or sent in a term that is over.
    unsent: BTreeSet<u64>,
    forwards: SentForwards,
    /// The term of the last entry that this node has applied.
    settled: Term,
    answers: VecDeque<(Origin, Outcome)>,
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
            pending: Numbered::new(1),
            pending_bytes: 0,
            kept_bytes: 0,
            kept: BTreeSet::new(),
            fresh: 1,
            unsent: BTreeSet::new(),
            forwards: SentForwards::new(first_forward),
            settled: Term(0),
            answers: VecDeque::new(),
            checked_at: Instant::ZERO,
            paused_until: Instant::ZERO,
        }
    }

    pub(crate) fn poll_answer(&mut self) -> Option<(Origin, Outcome)> {
        self.answers.pop_front()
    }

    pub(crate) fn wants_session(&self) -> bool {
        self.session.is_none() && !self.unnumbered.is_empty()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.unnumbered.is_empty() && self.pending.iter().all(|(_, pending)| pending.request.is_none())
    }

    pub(crate) fn refuse(&mut self, request: Origin, refused: Refused) {
        self.answer(request, Outcome::NotCommitted(refused));
    }

    pub(crate) fn submit(&mut self, now: Instant, request: Origin, proposal: Proposal) {
        let bytes = proposal.command.len();
        if bytes > self.options.command_bytes_max {
            let bytes_max = self.options.command_bytes_max;
            self.answer(request, Outcome::NotCommitted(Refused::TooLarge { bytes, bytes_max }));
            return;
        }
        while self.is_window_full() && self.pending.get(self.pending.lowest()).is_some_and(|old| old.request.is_none())
        {
            self.give_up(self.pending.lowest());
        }
        self.make_room(bytes);
        if self.pending_bytes + bytes > self.options.pending_bytes_max || self.is_window_full() {
            self.answer(request, Outcome::NotCommitted(Refused::Overloaded));
            return;
        }
        self.pending_bytes += bytes;
        self.unnumbered.push_back(Pending {
            request: Some(request),
            machine: proposal.machine,
            codec: proposal.codec,
            version: proposal.version,
            command: proposal.command,
            leader_deadline: now + self.options.leader_wait,
            deadline: now + self.options.submit_deadline,
            sent: None,
            done: None,
        });
        self.number();
    }

    fn is_window_full(&self) -> bool {
        self.pending.next() - self.pending.lowest() + self.unnumbered.len() as u64 >= WINDOW as u64
    }

    /// Gives up commands that no request waits for, so that they do not block the memory.
    fn make_room(&mut self, bytes: usize) {
        let bytes_max = self.options.pending_bytes_max;
        let waited_for = self.pending_bytes - self.kept_bytes;
        while waited_for + bytes <= bytes_max
            && self.pending_bytes + bytes > bytes_max
            && let Some((_, number)) = self.kept.pop_first()
        {
            self.give_up(number);
        }
    }

    pub(crate) fn resubmit(&mut self, now: Instant, request: Origin, id: CommandId) {
        let deadline = now + self.options.submit_deadline;
        let pending = self.pending.get_mut(id.number).filter(|_| self.session == Some(id.session));
        match pending {
            Some(pending) if pending.request.is_none() => {
                pending.request = Some(request);
                self.kept_bytes -= pending.bytes();
                self.kept.remove(&(pending.deadline, id.number));
                pending.deadline = deadline;
                pending.leader_deadline = deadline;
                if pending.done.is_some() {
                    sometimes(Situation::ResubmitFoundOutcome);
                    self.finish(id.number);
                } else if pending.sent.is_none() {
                    self.unsent.insert(id.number);
                }
            }
            // Another request already waits for the command.
            Some(_) => self.answer(request, Outcome::Unknown { id }),
            None => self.answer(request, Outcome::Forgotten { id }),
        }
    }

    /// Starts a new session. The caller has already passed all earlier outcomes to `applied`.
    pub(crate) fn opened(&mut self, session: SessionId) {
        if self.session.is_some_and(|open| open >= session) {
            return;
        }
        self.leave_session();
        self.session = Some(session);
        self.number();
    }

    /// An entry has closed the session without opening another one. The caller has passed all outcomes to `applied`.
    pub(crate) fn closed(&mut self, session: SessionId) {
        if self.session == Some(session) {
            self.leave_session();
        }
    }

    /// The session is closed, and all its outcomes are known. A command without an outcome can never be applied in it,
    /// so the command moves to the next session.
    fn leave_session(&mut self) {
        for number in self.pending.lowest()..self.pending.next() {
            if self.pending.get(number).is_some_and(Pending::is_awaited) {
                let moved = self.pending.remove(number);
                self.unnumbered.extend(moved.map(|p| Pending { sent: None, leader_deadline: p.deadline, ..p }));
            } else {
                self.give_up(number);
            }
        }
        self.forget_sent();
        self.session = None;
    }

    /// The session was closed in a part of the log that this node has skipped. If a leader got a command, this node can
    /// no longer learn the outcome.
    pub(crate) fn lose_session(&mut self) {
        let sent = self.pending.iter().filter(|(_, pending)| pending.sent.is_some() && pending.done.is_none());
        for number in sent.map(|(number, _)| number).collect::<Vec<_>>() {
            self.give_up(number);
        }
        self.leave_session();
    }

    fn number(&mut self) {
        if self.session.is_none() {
            return;
        }
        while let Some(pending) = self.unnumbered.pop_front() {
            self.pending.push(pending);
        }
    }

    /// Returns the runs for the leader of `term`, each with the number of its forward. Lost forwards come first.
    pub(crate) fn runs_for(&mut self, now: Instant, term: Term) -> Vec<(u64, Run)> {
        let mut runs = Vec::new();
        let Some(session) = self.session.filter(|_| now >= self.paused_until) else {
            return runs;
        };
        for (forward, commands) in self.forwards.lost(term) {
            if !self.has_room() {
                break;
            }
            // The leader appends only one of the copies, so every copy must hold all commands without an outcome.
            let undone = self.pending.range(commands).filter(|(_, pending)| pending.done.is_none());
            let numbers: Vec<u64> = undone.map(|(number, _)| number).collect();
            if let Some(run) = self.make_run(session, term, &numbers) {
                sometimes(Situation::CommandSentAgain);
                self.forwards.send_again(now, forward);
                runs.push((forward, run));
            }
        }
        while self.has_room() && !self.forwards.is_far_ahead() {
            let numbers = self.next_together();
            let Some(run) = self.make_run(session, term, &numbers) else { break };
            let commands = numbers[0]..=numbers[numbers.len() - 1];
            let forward = self.forwards.send(now, term, commands, run.payload_bytes());
            for number in numbers {
                if let Some(pending) = self.pending.get_mut(number) {
                    pending.sent = Some(Sent { term, forward });
                }
            }
            runs.push((forward, run));
        }
        runs
    }

    fn has_room(&self) -> bool {
        self.forwards.bytes() < self.options.forwarded_bytes_max
    }

    /// Takes the next unsent commands that fit into one run.
    fn next_together(&mut self) -> Vec<u64> {
        let mut numbers: Vec<u64> = Vec::new();
        let mut bytes = 0;
        while let Some(number) = self.next_unsent() {
            if let Some(pending) = self.pending.get(number).filter(|pending| pending.is_awaited()) {
                let before = numbers.last().and_then(|last| self.pending.get(*last).filter(|_| last + 1 == number));
                let joins = before.is_some_and(|before| {
                    (before.machine, before.codec, before.version) == (pending.machine, pending.codec, pending.version)
                        && bytes + pending.command.len() <= FORWARD_BYTES_MAX
                });
                if !joins && !numbers.is_empty() {
                    break;
                }
                bytes += pending.command.len();
                numbers.push(number);
            }
            if self.unsent.pop_first().is_none() {
                self.fresh = number + 1;
            }
        }
        numbers
    }

    fn next_unsent(&self) -> Option<u64> {
        let fresh = self.fresh.max(self.pending.lowest());
        self.unsent.first().copied().or((fresh < self.pending.next()).then_some(fresh))
    }

    /// The numbers must rise, and their commands must have the same machine, codec and version.
    fn make_run(&self, session: SessionId, term: Term, numbers: &[u64]) -> Option<Run> {
        let first = self.pending.get(*numbers.first()?)?;
        let header = RunHeader {
            machine: first.machine,
            codec: first.codec,
            command_version: first.version,
            ..RunHeader::unplaced(self.group, RunKind::Command, term)
        };
        // A repeated forward leaves out commands with an outcome, so its numbers may have gaps.
        let blocks = numbers.chunk_by(|before, next| before + 1 == *next).map(|numbers| Block {
            session,
            first_number: numbers[0],
            count: numbers.len() as u32,
            acked_below: self.pending.lowest(),
        });
        let commands =
            numbers.iter().filter_map(|number| self.pending.get(*number)).map(|pending| &pending.command[..]);
        // This never fails, because the blocks count exactly these commands.
        Run::commands(header, blocks.collect(), commands).ok()
    }

    pub(crate) fn answered_below(&self) -> u64 {
        self.forwards.lowest()
    }

    pub(crate) fn next_forward(&mut self) -> u64 {
        self.forwards.next_number()
    }

    /// A refusal proves that the leader has appended no copy of the forward, and never will. But for a repeated
    /// forward, `NotLeading` proves nothing: the node may have appended an earlier copy before it restarted. In that
    /// case, the commands wait for the next term.
    pub(crate) fn answered(&mut self, now: Instant, forward: u64, outcome: ForwardOutcome) {
        let Some(Forwarded { commands, is_repeated, .. }) = self.forwards.answered(now, forward) else { return };
        if outcome == ForwardOutcome::Appended || outcome == ForwardOutcome::NotLeading && is_repeated {
            return;
        }
        self.paused_until = now + PAUSE;
        let hit = if mutant!(RefusalHitsAll) { 0..=u64::MAX } else { commands };
        for number in self.pending.range(hit).map(|(number, _)| number).collect::<Vec<_>>() {
            let Some(pending) = self.pending.get_mut(number).filter(|pending| pending.done.is_none()) else {
                continue;
            };
            if pending.sent.is_none_or(|sent| sent.forward != forward && !mutant!(RefusalHitsAll)) {
                continue;
            }
            pending.sent = None;
            if outcome == ForwardOutcome::Overloaded && pending.request.is_some() {
                self.resolve(number, Outcome::NotCommitted(Refused::Overloaded));
            } else {
                self.unsent.insert(number);
            }
        }
    }

    /// A refusal of the previous leader is no reason to let the next one wait.
    pub(crate) fn resume(&mut self) {
        self.paused_until = Instant::ZERO;
    }

    pub(crate) fn link_lost(&mut self) {
        let lost = self.forwards.lose_all();
        self.break_up(lost);
    }

    /// For mutants only: moves the commands of lost forwards into new forwards.
    fn break_up(&mut self, lost: Vec<u64>) {
        let numbers_anew = mutant!(RetryUnderNewNumber);
        if !(numbers_anew || mutant!(ForwardNumberedAnew)) {
            return;
        }
        for number in lost.into_iter().filter_map(|forward| self.forwards.forget(forward)).flat_map(|f| f.commands) {
            let Some(retried) = self.pending.get_mut(number) else { continue };
            retried.sent = None;
            if numbers_anew && let Some(retried) = self.pending.remove(number) {
                self.pending.push(retried);
            } else {
                self.unsent.insert(number);
            }
        }
    }

    /// This node has applied an entry of `term`, so it knows all outcomes of earlier terms. The copies at earlier
    /// leaders can no longer be applied, so commands without an outcome go to the current leader.
    pub(crate) fn settle(&mut self, term: Term) {
        if term <= self.settled {
            return;
        }
        self.settled = term;
        for (number, pending) in self.pending.iter_mut() {
            if pending.done.is_none() && pending.sent.is_some_and(|sent| sent.term < term) {
                pending.sent = None;
                // There is a leader, so from now on only the command's own deadline counts.
                pending.leader_deadline = pending.deadline;
                self.unsent.insert(number);
            }
        }
        self.forwards.end_terms_before(term);
    }

    pub(crate) fn applied(&mut self, id: CommandId, index: Index, outcome: CommandOutcome) {
        if self.session != Some(id.session) {
            return;
        }
        if outcome == CommandOutcome::UnknownSession {
            // The replicas closed the session to make room for sessions of other nodes.
            return self.leave_session();
        }
        let oldest = || self.pending.iter().find(|(_, pending)| pending.done.is_none()).map(|(number, _)| number);
        let number = if mutant!(OutcomesInOrder) { oldest().unwrap_or(id.number) } else { id.number };
        let Some(pending) = self.pending.get_mut(number).filter(|pending| pending.done.is_none()) else {
            return;
        };
        let before = pending.bytes();
        pending.command = Bytes::new();
        pending.done = Some((index, outcome));
        let after = pending.bytes();
        self.pending_bytes = self.pending_bytes - before + after;
        if pending.request.is_some() {
            self.finish(number);
        } else {
            self.kept_bytes = self.kept_bytes - before + after;
            self.make_room(0);
        }
    }

    /// Gives the outcome to the request that waits for it.
    fn finish(&mut self, number: u64) {
        let Some(id) = self.session.map(|session| CommandId { session, number }) else { return };
        let outcome = match self.pending.get_mut(number).and_then(|pending| pending.done.take()) {
            Some((index, CommandOutcome::Applied(reply))) => {
                self.pending_bytes -= reply.len();
                Outcome::Committed { id, index, reply }
            }
            Some((_, CommandOutcome::Unreadable(nodes))) => Outcome::NotCommitted(Refused::Unreadable(nodes)),
            _ => Outcome::Unknown { id },
        };
        self.resolve(number, outcome);
    }

    fn resolve(&mut self, number: u64, outcome: Outcome) {
        self.unsent.remove(&number);
        if let Some(pending) = self.pending.remove(number) {
            self.pending_bytes -= pending.bytes();
            match pending.request {
                Some(request) => self.answer(request, outcome),
                None => {
                    self.kept_bytes -= pending.bytes();
                    self.kept.remove(&(pending.deadline, number));
                }
            }
        }
    }

    fn give_up(&mut self, number: u64) {
        let Some(session) = self.session else { return };
        self.resolve(number, Outcome::Unknown { id: CommandId { session, number } });
    }

    fn answer(&mut self, request: Origin, outcome: Outcome) {
        self.answers.push_back((request, outcome));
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
        let waited_out = |pending: &Pending| pending.leader_deadline <= now || pending.deadline <= now;
        while self.unnumbered.front().is_some_and(waited_out) {
            if let Some(pending) = self.unnumbered.pop_front() {
                self.pending_bytes -= pending.command.len();
                if let Some(request) = pending.request {
                    self.answer(request, Outcome::NotCommitted(Refused::NoLeader));
                }
            }
        }
        let is_due = |pending: &Pending| {
            let has_waited = pending.sent.is_none() && pending.leader_deadline <= now;
            pending.request.is_some() && (pending.deadline <= now || has_waited)
        };
        let due: Vec<u64> =
            self.pending.iter().filter(|(_, pending)| is_due(pending)).map(|(number, _)| number).collect();
        for number in due {
            self.expire(now, number);
        }
        let pending = &self.pending;
        self.forwards.forget_done(|commands| pending.range(commands).all(|(_, pending)| pending.done.is_some()));
        let lost = self.forwards.lose_silent(now);
        self.break_up(lost);
        while self.kept.first().is_some_and(|(until, _)| *until <= now)
            && let Some((_, number)) = self.kept.pop_first()
        {
            self.give_up(number);
        }
    }

    fn expire(&mut self, now: Instant, number: u64) {
        let (Some(session), Some(pending)) = (self.session, self.pending.get_mut(number)) else { return };
        if pending.sent.is_none() || mutant!(TimeOutIsNotCommitted) {
            sometimes(Situation::NeverSent);
            self.resolve(number, Outcome::NotCommitted(Refused::NoLeader));
        } else if let Some(request) = pending.request.take() {
            self.kept_bytes += pending.bytes();
            pending.deadline = now + KEPT_FOR;
            self.kept.insert((pending.deadline, number));
            self.answer(request, Outcome::Unknown { id: CommandId { session, number } });
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        if self.unnumbered.is_empty() && self.pending.is_empty() {
            return None;
        }
        // Most commands only wait for an outcome. It is enough to check their deadlines every 250 ms.
        let coarse = self.checked_at + Duration::from_millis(250);
        let first = self.unnumbered.front().map(|pending| pending.leader_deadline.min(pending.deadline));
        let next = first.map_or(coarse, |first| first.min(coarse)).max(self.checked_at + Duration::from_millis(20));
        let resume =
            Some(self.paused_until).filter(|_| self.paused_until > self.checked_at && self.next_unsent().is_some());
        Some(resume.map_or(next, |resume| resume.min(next)))
    }

    pub(crate) fn shut_down(&mut self, reason: &Refused) {
        for pending in std::mem::take(&mut self.unnumbered) {
            self.pending_bytes -= pending.command.len();
            if let Some(request) = pending.request {
                self.answer(request, Outcome::NotCommitted(reason.clone()));
            }
        }
        for number in self.pending.lowest()..self.pending.next() {
            if self.pending.get(number).is_some_and(|pending| pending.sent.is_none()) {
                self.resolve(number, Outcome::NotCommitted(reason.clone()));
            } else {
                self.give_up(number);
            }
        }
        self.forget_sent();
    }

    fn forget_sent(&mut self) {
        self.unsent.clear();
        self.forwards.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::super::received::{Known, ReceivedForwards, UNANSWERED_MAX};
    use super::*;
    use crate::node::peers::message::Forward;
    use crate::storage::Reply;
    use crate::{NodeId, Nonce};

    const LEADER: Term = Term(3);
    const SUCCESSOR: Term = Term(4);

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    fn app(request: u64) -> Origin {
        Origin::Application(RequestId(request))
    }

    fn command(request: u64, bytes: usize) -> Proposal {
        Proposal { machine: MachineId(2), codec: 1, version: 1, command: Bytes::from(vec![request as u8; bytes]) }
    }

    fn opened() -> Proposals {
        let mut proposals = Proposals::new(ProposalOptions::default(), GroupId::DEFAULT, 1);
        proposals.opened(SessionId(7));
        proposals
    }

    fn outcomes(proposals: &mut Proposals) -> Vec<(u64, Outcome)> {
        std::iter::from_fn(|| proposals.poll_answer())
            .map(|(Origin::Application(RequestId(request)) | Origin::Locks(request), outcome)| (request, outcome))
            .collect()
    }

    fn numbers(runs: &[(u64, Run)]) -> Vec<Vec<u64>> {
        runs.iter().map(|(_, run)| run.entries().filter_map(|e| e.command.map(|c| c.number)).collect()).collect()
    }

    fn id(number: u64) -> CommandId {
        CommandId { session: SessionId(7), number }
    }

    #[test]
    fn what_arrives_together_travels_together() {
        let mut proposals = opened();
        for request in 1..=3 {
            proposals.submit(at(0), app(request), command(request, 10));
        }
        proposals.submit(at(0), app(4), command(4, FORWARD_BYTES_MAX));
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
        let all = 1..=WINDOW as u64;
        all.clone().for_each(|request| proposals.submit(at(0), app(request), command(request, 1)));
        proposals.runs_for(at(0), LEADER);
        proposals.handle_timeout(at(5_000));
        assert_eq!(outcomes(&mut proposals).len(), WINDOW);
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
        proposals.settle(LEADER);
        assert!(proposals.runs_for(at(20), SUCCESSOR).is_empty());
        proposals.settle(SUCCESSOR);
        assert_eq!(numbers(&proposals.runs_for(at(20), SUCCESSOR)), [vec![2, 3]]);
        assert_eq!(outcomes(&mut proposals).len(), 1);
        // The term of the second copies is over, and no later leader got a copy. So the commands were not committed.
        proposals.settle(Term(5));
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
        for number in 2..=WINDOW as u64 + 10 {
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
        assert!(proposals.pending.is_empty() && proposals.unsent.is_empty(), "{} numbers", proposals.unsent.len());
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
                if known == Known::No {
                    leader.note(NodeId(2), number, ForwardOutcome::Appended);
                    taken.extend(run.entries().filter_map(|entry| entry.command.map(|command| command.number)));
                }
                if known != Known::Expired {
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
}
