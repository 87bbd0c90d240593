//! Joins the write lock, the token and the pending commits, and decides the next command.

use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::health::SqlWrites;
use slimcluster_core::situations::{Situation, sometimes};

use super::Answers;
use super::in_flight::{End, InFlight};
use super::outgoing::{Outgoing, Planned};
use super::pending::{Load, Pending, Tip};
use super::restraint::Restraint;
use super::token::{Demand, Token};
use super::write_lock::{Claim, LockId, LockTimes, WriteLock};
use crate::answer::Answer;
use crate::changes::Changes;
use crate::command::{Action, CommitId};
use crate::ledger::Ledger;
use crate::mutants::mutant;
use crate::{Figures, Kind, PageError, WriterId};

/// A commit waits this long for the transactions behind it. A round costs as much work as several transactions.
const GATHER_MAX: Duration = Duration::from_millis(2);
/// Callers that were answered together often come back together, within this time.
const RETURN_MAX: Duration = Duration::from_millis(1);
/// This many commits go at once, so that the next transactions run during their round.
const GATHER_COUNT: usize = 24;
/// The precision of all other deadlines.
const TICK: Duration = Duration::from_millis(25);
/// A failure may come at once, so the next command waits.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(50);
/// A waiter blames the cluster instead of another transaction if a command has had no answer for this time.
const UNANSWERED_AFTER: Duration = Duration::from_secs(3);

pub(crate) struct Writers {
    lock: WriteLock,
    token: Token,
    restraint: Restraint,
    pending: Pending,
    in_flight: InFlight,
    /// Numbers commands and commits.
    serial: u64,
    /// The store cannot apply commands.
    pub trouble: Option<PageError>,
    paused_until: Instant,
    /// When the last commits ended, and how many of their callers have not asked for the lock again.
    expected: (Instant, usize),
    sender_wakes_at: Option<Instant>,
    answers: Answers,
}

/// The decision of the ledger about one command.
pub(crate) struct Verdict {
    pub writer: WriterId,
    pub serial: u64,
    pub is_accepted: bool,
}

/// The calls of connections.
impl Writers {
    pub fn request(&mut self, claim: Claim, times: LockTimes) -> (LockId, Answer) {
        self.expected.1 = self.expected.1.saturating_sub(1);
        self.lock.request(claim, times)
    }

    /// The version that the holder reads, and the outcome of its pending commits.
    pub fn read_tip(&mut self, holder: LockId) -> Result<(Tip, Option<Answer>), PageError> {
        self.lock.check(holder).map(|()| (self.latest(), self.pending.add_reader()))
    }

    /// See [`Pages::confirm_reads`](crate::Pages::confirm_reads).
    pub fn watch_reads(&mut self) -> Option<Answer> {
        self.pending.watch_reads()
    }

    pub fn lost_reads(&self) -> u64 {
        self.pending.lost_reads
    }

    pub fn latest(&self) -> Tip {
        self.pending.tip.clone()
    }

    pub fn confirm(&mut self, holder: LockId, times: LockTimes) -> bool {
        self.lock.confirm(holder, times.hold_max)
    }

    pub fn commit(
        &mut self,
        now: Instant,
        holder: LockId,
        changes: Arc<Changes>,
        kind: Kind,
        keeps_lock: bool,
    ) -> Result<(CommitId, Answer), PageError> {
        let held = self.lock.check(holder);
        if keeps_lock && held.is_ok() {
            self.lock.keep();
            self.token.on_transaction(now);
        } else {
            self.lock.release(holder);
        }
        held.inspect_err(|_| self.pending.failures += 1)?;
        self.serial += 1;
        self.token.on_shared(changes.mark.map_or(1, |mark| mark.callers));
        let is_unchanged = changes.count() == 0 && changes.bytes == self.pending.tip.bytes;
        let id = if is_unchanged { self.pending.tip.id } else { CommitId(self.token.own, self.serial) };
        mutant!(EmptyCommitSkipsLog => if is_unchanged { return Ok((id, Answer::given(Ok(())))) });
        Ok((id, self.pending.push(now, id, changes, kind)))
    }

    pub fn shorten_hold(&mut self, holder: LockId) {
        self.lock.shorten_hold(holder);
    }

    pub fn allow_hold(&mut self, holder: LockId, further: Duration, in_all: Duration) {
        self.lock.allow_hold(holder, further, in_all);
    }

    pub fn release(&mut self, holder: LockId) {
        self.lock.release(holder);
    }
}

/// The calls of the host and the store.
impl Writers {
    pub fn new(own: WriterId, command_blocks_max: usize) -> Self {
        let token = Token::new(own);
        let pending = Pending::new(command_blocks_max);
        Writers {
            lock: Default::default(),
            token,
            restraint: Default::default(),
            pending,
            in_flight: Default::default(),
            serial: Default::default(),
            trouble: Default::default(),
            paused_until: Default::default(),
            expected: Default::default(),
            sender_wakes_at: Default::default(),
            answers: Default::default(),
        }
    }

    pub fn send(&mut self, now: Instant) -> Option<Outgoing> {
        if !self.has_command(now) {
            return None;
        }
        let for_token = || Some((Planned::Token(self.token.next_action(now, self.demand())?), Load::Nothing));
        let sent = self.in_flight.transactions();
        let (mut planned, load) = self.pending.next(sent).or_else(for_token)?;
        self.token.is_passing = match (&mut planned, load) {
            (Planned::Commit(group), Load::Transactions(count)) if sent + count == self.pending.count() => {
                group.pass = self.token.pass_with_commit(now, self.demand());
                group.pass.is_some()
            }
            (planned, _) => matches!(planned, Planned::Token(Action::Pass(_))),
        };
        self.serial += 1;
        let may_be_followed = matches!(&planned, Planned::Commit(group) if group.may_be_followed());
        self.in_flight.push(now, self.serial, load, may_be_followed);
        Some(Outgoing { writer: self.token.own, serial: self.serial, planned })
    }

    pub fn on_applied(&mut self, now: Instant, ledger: &Ledger, verdicts: &[Verdict]) {
        self.restraint.on_ledger(now, self.token.own, &self.token.ledger, ledger);
        self.token.on_ledger(now, ledger);
        let own = self.token.own;
        for verdict in verdicts.iter().filter(|verdict| verdict.writer == own) {
            self.in_flight.on_end(verdict.serial, if verdict.is_accepted { End::Accepted } else { End::Refused });
        }
        self.take_ends(now);
        // A commit under way keeps its callers until its verdict. An image may have brought it already.
        let awaits_verdict = !matches!(self.in_flight.load(), Load::Nothing);
        if self.is_displaced() && awaits_verdict {
            self.lock.revoke(PageError::Displaced);
        } else if self.is_displaced() {
            self.discard(Load::Nothing, &PageError::Displaced);
        }
    }

    pub fn on_failure(&mut self, now: Instant, serial: u64, error: &PageError) {
        self.in_flight.on_end(serial, End::Failed(error.clone()));
        self.take_ends(now);
    }

    /// The store cannot apply commands, or can again. It would not see the verdict of a command under way in time.
    pub fn on_trouble(&mut self, now: Instant, trouble: Option<PageError>) {
        if let Some(trouble) = &trouble {
            let load = std::mem::take(&mut self.in_flight).load();
            self.token.on_answer(now, None);
            self.token.end_passing();
            match load {
                Load::Transactions(_) => self.discard(load, &PageError::Unknown(trouble.to_string())),
                _ => self.discard(load, trouble),
            }
        }
        self.trouble = trouble;
    }

    pub fn allow(&mut self, writes: SqlWrites) {
        self.restraint.writes = writes;
    }

    pub fn set_home(&mut self, is_home: bool) {
        self.token.is_home = is_home;
    }

    pub fn on_new_leader(&mut self, now: Instant) {
        self.token.on_new_leader(now);
    }

    pub fn on_stopping(&mut self) {
        self.token.is_stopping = true;
    }

    pub fn on_stopped(&mut self, now: Instant) {
        self.on_trouble(now, Some(PageError::stopped()));
    }

    /// Draws the consequences of the last call and of the time. Returns the callers to wake.
    pub fn advance(&mut self, now: Instant) -> Answers {
        if self.is_busy() || !self.answers.is_empty() {
            self.token.on_needed(now);
        }
        mutant!(SlowHolderStays skips self.lock.revoke_if_slow(now, self.token.is_awaited()));
        let is_unanswered = self.in_flight.oldest().is_some_and(|sent| now.since(sent) >= UNANSWERED_AFTER);
        let is_restrained = self.restraint.applies(now) && !mutant!(SlowWriterAdmitted);
        self.restraint.has_refused &= is_restrained;
        self.lock.refuse(&mut self.answers, |waiter| match waiter.claim {
            _ if self.trouble.is_some() => self.trouble.clone(),
            // This transaction goes on as a reader.
            Claim::Guess if is_restrained && !waiter.times.is_essential => Some(PageError::Busy),
            _ if is_restrained && !waiter.times.is_essential => {
                sometimes(Situation::SlowWriterRefused);
                self.restraint.has_refused = true;
                Some(PageError::slow_copy())
            }
            Claim::After(read) if read != self.pending.tip.id && !mutant!(OutdatedViewWritten) => {
                Some(PageError::Outdated)
            }
            _ if now < waiter.times.deadline => None,
            _ if is_unanswered => Some(PageError::Unavailable("no majority has answered in time".to_owned())),
            _ => Some(PageError::Busy),
        });
        if self.can_grant(now) {
            self.token.on_transaction(now);
            self.lock.grant(now, self.token.is_awaited(), &mut self.answers);
        }
        std::mem::take(&mut self.answers)
    }

    pub fn poll_timeout(&mut self, now: Instant) -> Option<Instant> {
        self.sender_wakes_at = self.timeout(now);
        self.sender_wakes_at
    }

    pub fn needs_sender(&self, now: Instant) -> bool {
        let is_early = |timeout| self.sender_wakes_at.is_none_or(|planned| timeout < planned);
        self.has_command(now) || self.timeout(now).is_some_and(is_early)
    }

    pub fn figures(&self) -> Figures {
        Figures {
            bytes: self.token.ledger.bytes,
            has_token: self.token.is_held(),
            is_refusing: self.restraint.has_refused,
            is_lock_held: self.lock.is_held(),
            is_lock_awaited: self.lock.is_awaited(),
            waiting_writers: self.lock.waiting() as u64,
            commits: self.pending.commits,
            failed_commits: self.pending.failures,
        }
    }
}

impl Writers {
    fn can_grant(&self, now: Instant) -> bool {
        let has_version = match self.lock.next_waiter().map(|waiter| waiter.claim) {
            None => false,
            Some(Claim::Pending | Claim::Unchecked | Claim::After(_)) => self.pending.has_room(),
            Some(Claim::Settled | Claim::Guess) => self.pending.count() == 0,
        };
        has_version && !self.lock.is_held() && !self.is_displaced() && self.token.is_usable(now, self.demand())
    }

    fn has_command(&self, now: Instant) -> bool {
        if self.trouble.is_some() || now < self.paused_until {
            return false;
        }
        match self.gathered_at(now) {
            Some(gathered) => now >= gathered,
            None => self.in_flight.is_empty() && self.token.next_action(now, self.demand()).is_some(),
        }
    }

    /// When the next pending commits should go to the log.
    fn gathered_at(&self, now: Instant) -> Option<Instant> {
        let room = self.in_flight.has_room_at().filter(|_| self.in_flight.is_empty() || !self.is_displaced())?;
        let sent = self.in_flight.transactions();
        let queued = self.pending.next_since(sent)?;
        let (answered, callers) = self.expected;
        let may_grow = self.pending.count() - sent < GATHER_COUNT && !self.lock.is_kept();
        let gathered = if may_grow && self.lock.is_held() {
            queued.max(answered) + GATHER_MAX
        } else if may_grow && callers > 0 && self.lock.waiting() == 0 && self.token.is_usable(now, self.demand()) {
            answered + RETURN_MAX
        } else {
            queued
        };
        // The commit that passes the token on keeps no distance, because the next holder waits for it.
        Some(if self.token.is_awaited() && !self.lock.is_held() { gathered } else { gathered.max(room) })
    }

    fn timeout(&self, now: Instant) -> Option<Instant> {
        let gathered = self.gathered_at(now);
        let tick = (self.is_busy() || self.token.needs_ticks() || now < self.paused_until).then_some(now + TICK);
        gathered.filter(|gathered| now < *gathered).into_iter().chain(tick).min()
    }

    fn take_ends(&mut self, now: Instant) {
        while let Some((sent, end)) = self.in_flight.poll_end(now) {
            self.token.on_answer(now, Some(sent.at).filter(|_| !matches!(end, End::Failed(_))));
            match (end, sent.load) {
                (End::Accepted, load) => {
                    self.pending.on_accepted(load, &mut self.answers);
                    if let Load::Transactions(count) = load {
                        self.expected = (now, count);
                    }
                }
                (End::Early, _) | (End::Refused, Load::Nothing) => {}
                (End::Refused, load) => self.discard(load, &PageError::Displaced),
                (End::Failed(error), load) => self.give_up(now, load, &error),
            }
        }
        if self.in_flight.is_empty() {
            self.token.end_passing();
        }
    }

    fn give_up(&mut self, now: Instant, load: Load, error: &PageError) {
        let kept = mutant!(LostCommitsKept).then(|| self.latest());
        self.discard(load, error);
        mutant!(LostCommitsKept => self.pending.tip = kept.unwrap_or_default());
        if *error != PageError::Displaced {
            self.paused_until = now + PAUSE_AFTER_FAILURE;
            self.lock.refuse(&mut self.answers, |_| Some(error.for_unsent()));
        }
    }

    /// Gives up all pending commits, and the transaction that builds on them.
    fn discard(&mut self, load: Load, error: &PageError) {
        self.pending.fail(load, error, &mut self.answers);
        self.lock.revoke(error.for_unsent());
        let Ledger { head, bytes, .. } = self.token.ledger;
        self.pending.base = head;
        self.pending.tip = Tip::at(head, bytes);
    }

    /// Whether the ledger would refuse the pending commits.
    fn is_displaced(&self) -> bool {
        !self.token.is_held() || self.token.ledger.head != self.pending.base
    }

    fn is_busy(&self) -> bool {
        self.lock.is_held() || self.lock.waiting() > 0 || self.pending.count() > 0
    }

    fn demand(&self) -> Demand {
        let next = self.lock.next_waiter();
        Demand {
            is_writing: self.lock.is_held(),
            waits_since: next.map(|waiter| waiter.times.since),
            has_caught_up: next.is_some_and(|waiter| waiter.claim != Claim::Unchecked),
        }
    }
}
