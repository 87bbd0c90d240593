//! The state machine of the write path: it grants the write lock, chooses the next command, and handles its outcome.
//!
//! The *ledger* is the replicated state that gives each command its *verdict*, and its *head* is the last commit. A
//! *round* is the time from sending a command to its verdict. `writers/mod.rs` has the other terms, and tells how a
//! commit survives a failover. Each call from outside changes the state, and is followed by [`Writers::advance`], which
//! returns the callers to wake.
//!
//! # Group commit
//!
//! A command costs messages and an fsync on every node. So a commit waits briefly for further commits that can share
//! its command. `BatchWindow` and `RETURN_MAX` bound this wait, and `batch_due_at` computes its end.

use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::base::situations::{Situation, sometimes, sometimes_if};
use slimcluster_core::health::SqlWrites;

use super::Answers;
use super::in_flight::{CommandOutcome, InFlight};
use super::outgoing::{Outgoing, PlannedCommand};
use super::pending::{Payload, PendingCommits, Tip};
use super::throttle::SlowWriterThrottle;
use super::token::{LocalDemand, WriteToken};
use super::write_lock::{BaseVersion, LockId, LockTimes, WriteLock};
use crate::answer::Answer;
use crate::changes::Changes;
use crate::command::{Action, CommitId};
use crate::ledger::Ledger;
use crate::mutants::mutant;
use crate::{Figures, Kind, PageError, WriterId};

/// How long a commit waits for the transactions behind it. A command costs as much work as several transactions.
struct BatchWindow {
    time: Duration,
    /// This many commits go at once, so that the next transactions run while the command is replicated.
    commits: usize,
}

const USUAL_WINDOW: BatchWindow = BatchWindow { time: Duration::from_millis(2), commits: 24 };
/// The window while at least `LONG_QUEUE` writers wait for the lock. They keep the lock busy in any case, so a larger
/// batch only saves work. With fewer writers, all of them would soon wait for the batch, and the lock would be idle.
const LONG_QUEUE_WINDOW: BatchWindow = BatchWindow { time: Duration::from_millis(8), commits: 32 };
const LONG_QUEUE: usize = 12;
/// Callers that were answered together often come back together, within this time.
const RETURN_MAX: Duration = Duration::from_millis(1);
/// How often timeouts are checked, apart from the end of the batch window.
const TICK: Duration = Duration::from_millis(25);
/// The backoff after a failed command. A submission can fail at once, and would otherwise be repeated in a busy loop.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(50);
/// A waiter that times out gets `Unavailable` instead of `Busy` if a command has had no outcome for this time.
const UNANSWERED_AFTER: Duration = Duration::from_secs(3);

/// The write state of one database in one process.
pub(crate) struct Writers {
    lock: WriteLock,
    token: WriteToken,
    throttle: SlowWriterThrottle,
    pending: PendingCommits,
    in_flight: InFlight,
    /// The last number that was given to a command or a commit of this process.
    serial: u64,
    /// Why the local store cannot apply commands. Writes fail with this error meanwhile.
    pub store_error: Option<PageError>,
    /// No command is sent before this time.
    paused_until: Instant,
    last_group: AcknowledgedGroup,
    /// The time that `poll_timeout` has last given to the host's sender task.
    sender_wakes_at: Option<Instant>,
    /// The results that the next `advance` hands out.
    answers: Answers,
}

/// The last accepted group of commits. Its callers will probably commit again soon, so the next group waits for them.
#[derive(Clone, Copy, Default)]
struct AcknowledgedGroup {
    at: Instant,
    /// How many of its callers have not asked for the write lock again.
    absent_callers: usize,
}

/// The decision of the ledger about one command.
pub(crate) struct Verdict {
    pub writer: WriterId,
    pub serial: u64,
    pub is_accepted: bool,
}

/// The calls of connections.
impl Writers {
    /// Queues for the write lock. The answer arrives when the lock is granted or refused.
    pub fn request(&mut self, base: BaseVersion, times: LockTimes) -> (LockId, Answer) {
        // Callers have no identity, so any request counts as the return of one caller of the last group.
        self.last_group.absent_callers = self.last_group.absent_callers.saturating_sub(1);
        self.lock.request(base, times)
    }

    /// Returns the version that the holder of the write lock reads. If that includes pending commits, it also returns
    /// their future outcome.
    pub fn read_tip(&mut self, holder: LockId) -> Result<(Tip, Option<Answer>), PageError> {
        self.lock.check(holder).map(|()| (self.latest(), self.pending.add_reader()))
    }

    /// Fails with the reason why `holder` has lost the write lock.
    pub fn check(&self, holder: LockId) -> Result<(), PageError> {
        self.lock.check(holder)
    }

    /// See [`Pages::confirm_reads`](crate::Pages::confirm_reads).
    pub fn watch_reads(&mut self) -> Option<Answer> {
        self.pending.watch_reads()
    }

    /// How often this process has lost a commit that another transaction had read.
    pub fn lost_reads(&self) -> u64 {
        self.pending.lost_reads
    }

    /// The file after all pending commits.
    pub fn latest(&self) -> Tip {
        self.pending.tip.clone()
    }

    /// The holder begins to write. Returns false if it has lost the write lock.
    pub fn confirm(&mut self, holder: LockId, times: LockTimes) -> bool {
        self.lock.confirm(holder, times.hold_max)
    }

    /// Makes `changes` a pending commit. Returns the id of the new version, and the future outcome of the commit. Fails
    /// if `holder` has lost the write lock. With `keeps_lock`, the holder may write again without waiting.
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
            // The holder's next transaction needs no grant, so it counts towards the token's time slice here.
            self.lock.keep();
            self.token.on_transaction(now);
        } else {
            self.lock.release(holder);
        }
        held.inspect_err(|_| self.pending.failures += 1)?;
        self.serial += 1;
        // A commit with a mark may combine the writes of several callers.
        self.token.on_shared(changes.mark.map_or(1, |mark| mark.callers));
        // A commit without changes keeps the id of its predecessor. It still goes through the log, because only the
        // verdict proves that the transaction has read the latest version.
        let is_unchanged = changes.count() == 0 && changes.bytes == self.pending.tip.bytes;
        let id = if is_unchanged { self.pending.tip.id } else { CommitId(self.token.own, self.serial) };
        mutant!(EmptyCommitSkipsLog => if is_unchanged { return Ok((id, Answer::given(Ok(())))) });
        Ok((id, self.pending.push(now, id, changes, kind)))
    }

    /// The holder waits for the pending commits, so they must not wait for it.
    pub fn await_pending(&mut self, holder: LockId) {
        sometimes(Situation::PendingCommitAwaited);
        self.lock.settle(holder);
    }

    /// Lowers the time for which a holder that has kept the lock after its commit may hold up others.
    pub fn shorten_hold(&mut self, holder: LockId) {
        self.lock.shorten_hold(holder);
    }

    /// Lets a writing holder hold up others for `further` from now on, but at most for `in_all`.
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
        let token = WriteToken::new(own);
        let pending = PendingCommits::new(command_blocks_max);
        Writers {
            lock: Default::default(),
            token,
            throttle: Default::default(),
            pending,
            in_flight: Default::default(),
            serial: Default::default(),
            store_error: Default::default(),
            paused_until: Default::default(),
            last_group: Default::default(),
            sender_wakes_at: Default::default(),
            answers: Default::default(),
        }
    }

    /// Returns the next command if one is due, and records it as in flight. Commits come before commands for the token.
    pub fn send(&mut self, now: Instant) -> Option<Outgoing> {
        if !self.has_command(now) {
            return None;
        }
        let token_command =
            || Some((PlannedCommand::Token(self.token.next_action(now, self.demand())?), Payload::Nothing));
        let sent = self.in_flight.transactions();
        let (mut planned, payload) = self.pending.next(sent).or_else(token_command)?;
        // The command with the last pending commit can also pass the token on, which saves a round. No transaction
        // begins while such a command is in flight, because the ledger would refuse its commit.
        self.token.is_passing = match (&mut planned, payload) {
            (PlannedCommand::Commit(group), Payload::Transactions(count)) if sent + count == self.pending.count() => {
                group.pass = self.token.pass_with_commit(now, self.demand());
                group.pass.is_some()
            }
            (planned, _) => matches!(planned, PlannedCommand::Token(Action::Pass(_))),
        };
        self.serial += 1;
        let may_be_followed = matches!(&planned, PlannedCommand::Commit(group) if group.may_be_followed());
        self.in_flight.push(now, self.serial, payload, may_be_followed);
        Some(Outgoing { writer: self.token.own, serial: self.serial, planned })
    }

    /// The local store has applied a batch of the log. `verdicts` covers the commands of all nodes in that batch.
    pub fn on_applied(&mut self, now: Instant, ledger: &Ledger, verdicts: &[Verdict]) {
        self.throttle.on_ledger(now, self.token.own, &self.token.ledger, ledger);
        self.token.on_ledger(now, ledger);
        let own = self.token.own;
        for verdict in verdicts.iter().filter(|verdict| verdict.writer == own) {
            self.in_flight.on_outcome(
                verdict.serial,
                if verdict.is_accepted { CommandOutcome::Accepted } else { CommandOutcome::Refused },
            );
        }
        self.process_outcomes(now);
        // Another process has the token, or the head has moved, so the open transaction cannot commit. But a commit in
        // flight must wait for its own outcome: a snapshot may already contain it, and "not committed" would be false.
        let awaits_verdict = !matches!(self.in_flight.payload(), Payload::Nothing);
        if self.is_displaced() && awaits_verdict {
            sometimes_if(ledger.head != self.pending.base, Situation::HeadMovedBesidePending);
            self.lock.revoke(PageError::Displaced);
        } else if self.is_displaced() {
            // This is also how a process without the token follows the head, and so builds on the latest commit later.
            // `Payload::Nothing` says that none of the pending commits was sent.
            self.discard(Payload::Nothing, &PageError::Displaced);
        }
    }

    /// The host has stopped retrying the command `serial`.
    pub fn on_failure(&mut self, now: Instant, serial: u64, error: &PageError) {
        self.in_flight.on_outcome(serial, CommandOutcome::Failed(error.clone()));
        self.process_outcomes(now);
    }

    /// The local store cannot apply commands, or with `None` can again. Verdicts come from that store, so the commits
    /// in flight end as unknown. The other nodes may well accept them.
    pub fn on_store_error(&mut self, now: Instant, store_error: Option<PageError>) {
        if let Some(store_error) = &store_error {
            let payload = std::mem::take(&mut self.in_flight).payload();
            // `None` means no verdict: no transaction begins until another command has gone through the log.
            self.token.on_answer(now, None);
            self.token.end_passing();
            match payload {
                Payload::Transactions(_) => self.discard(payload, &PageError::Unknown(store_error.to_string())),
                _ => self.discard(payload, store_error),
            }
        }
        self.store_error = store_error;
    }

    /// Sets the writes that the health of this node allows.
    pub fn allow(&mut self, writes: SqlWrites) {
        self.throttle.writes = writes;
    }

    /// Says whether all nodes forward their writes to this process, which then keeps the token while it is idle.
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
        self.on_store_error(now, Some(PageError::stopped()));
    }

    /// Enforces the timeouts, refuses the waiters that cannot succeed, and grants the write lock if possible. Returns
    /// the callers to wake.
    pub fn advance(&mut self, now: Instant) -> Answers {
        // This restarts the idle time after which the token is given up. A commit that has just ended counts, too.
        if self.is_busy() || !self.answers.is_empty() {
            self.token.on_needed(now);
        }
        if self.pending.count() == 0 {
            self.lock.on_settled();
        }
        mutant!(SlowHolderStays skips self.lock.revoke_if_slow(now, self.token.is_awaited()));
        let is_unanswered = self.in_flight.oldest().is_some_and(|sent| now.since(sent) >= UNANSWERED_AFTER);
        // A node that its health calls slow refuses ordinary writers; see `writers/throttle.rs`.
        let is_throttled = self.throttle.applies(now) && !mutant!(SlowWriterAdmitted);
        self.throttle.has_refused &= is_throttled;
        // For each waiter, an error ends its wait, and `None` leaves it in the queue.
        self.lock.refuse(&mut self.answers, |waiter| match waiter.base {
            _ if self.store_error.is_some() => self.store_error.clone(),
            // This transaction may never write, so it goes on as a reader.
            BaseVersion::CommittedSpeculative if is_throttled && !waiter.times.is_essential => Some(PageError::Busy),
            _ if is_throttled && !waiter.times.is_essential => {
                sometimes(Situation::SlowWriterRefused);
                self.throttle.has_refused = true;
                Some(PageError::slow_copy())
            }
            // A commit has come since the transaction read. Writing on top of its old reads would lose that update.
            BaseVersion::AlreadyRead(read) if read != self.pending.tip.id && !mutant!(OutdatedViewWritten) => {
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

    /// When the sender task must call again.
    pub fn poll_timeout(&mut self, now: Instant) -> Option<Instant> {
        self.sender_wakes_at = self.timeout(now);
        self.sender_wakes_at
    }

    /// Whether the sender task must be woken: a command is due, or a timeout comes before its planned wake-up.
    pub fn needs_sender(&self, now: Instant) -> bool {
        let is_early = |timeout| self.sender_wakes_at.is_none_or(|planned| timeout < planned);
        self.has_command(now) || self.timeout(now).is_some_and(is_early)
    }

    /// The numbers for the metrics.
    pub fn figures(&self) -> Figures {
        Figures {
            bytes: self.token.ledger.bytes,
            has_token: self.token.is_held(),
            is_refusing: self.throttle.has_refused,
            is_lock_held: self.lock.is_held(),
            is_lock_awaited: self.lock.is_awaited(),
            waiting_writers: self.lock.waiting() as u64,
            pending_commits: self.pending.count() as u64,
            latest: self.pending.tip.id,
            commits: self.pending.commits,
            failed_commits: self.pending.failures,
            staging: self.pending.staging(),
        }
    }
}

impl Writers {
    /// Whether the first waiter may get the write lock now.
    fn can_grant(&self, now: Instant) -> bool {
        let has_version = match self.lock.next_waiter().map(|waiter| waiter.base) {
            None => false,
            Some(BaseVersion::Latest | BaseVersion::LatestUnchecked | BaseVersion::AlreadyRead(_)) => {
                self.pending.has_room()
            }
            Some(BaseVersion::Committed | BaseVersion::CommittedSpeculative) => self.pending.count() == 0,
        };
        has_version && !self.lock.is_held() && !self.is_displaced() && self.token.is_usable(now, self.demand())
    }

    /// Whether a command is due. A command for the token is sent only while no other one is in flight.
    fn has_command(&self, now: Instant) -> bool {
        if self.store_error.is_some() || now < self.paused_until {
            return false;
        }
        match self.batch_due_at(now) {
            Some(due) => now >= due,
            None => self.in_flight.is_empty() && self.token.next_action(now, self.demand()).is_some(),
        }
    }

    /// The end of the batch window: when the next group of commits should be sent. `None` if no commit is unsent, or if
    /// it must wait for the outcome of an earlier command.
    fn batch_due_at(&self, now: Instant) -> Option<Instant> {
        // The ledger would refuse a further commit.
        if !self.in_flight.is_empty() && self.is_displaced() {
            return None;
        }
        // Commands in flight are spaced out over a round trip.
        let earliest_send = self.in_flight.next_send_at()?;
        let sent = self.in_flight.transactions();
        let queued = self.pending.next_queued_at(sent)?;
        let AcknowledgedGroup { at: answered, absent_callers } = self.last_group;
        let window = if self.lock.waiting() >= LONG_QUEUE { LONG_QUEUE_WINDOW } else { USUAL_WINDOW };
        // No further transaction can join the group while the holder of the lock waits for the group.
        let may_grow = self.pending.count() - sent < window.commits && !self.lock.awaits_outcome();
        let due = if may_grow && self.lock.is_held() {
            // A transaction is running, and can join the group.
            queued.max(answered) + window.time
        } else if may_grow && absent_callers > 0 && self.lock.waiting() == 0 && self.token.is_usable(now, self.demand())
        {
            // The callers of the previous group will probably return with new transactions.
            answered + RETURN_MAX
        } else {
            queued
        };
        // Group commit normally leaves an interval between two commands, in which the next group grows. A group that
        // is about to pass the token on skips that interval, because another node is waiting for it. So does a group
        // for which the holder of the lock waits.
        let is_last_before_handover = self.token.is_awaited() && !self.lock.is_held();
        Some(if is_last_before_handover || self.lock.awaits_outcome() { due } else { due.max(earliest_send) })
    }

    fn timeout(&self, now: Instant) -> Option<Instant> {
        let due = self.batch_due_at(now);
        let has_timeouts = self.is_busy() || self.token.needs_ticks() || now < self.paused_until;
        let tick = if has_timeouts { Some(now + TICK) } else { None };
        due.filter(|due| now < *due).into_iter().chain(tick).min()
    }

    /// Handles the commands that have an outcome, in the order of sending.
    fn process_outcomes(&mut self, now: Instant) {
        while let Some((sent, outcome)) = self.in_flight.poll_outcome(now) {
            let has_verdict = !matches!(outcome, CommandOutcome::Failed(_));
            self.token.on_answer(now, if has_verdict { Some(sent.at) } else { None });
            match (outcome, sent.payload) {
                (CommandOutcome::Accepted, payload) => {
                    self.pending.on_accepted(payload, &mut self.answers);
                    if let Payload::Transactions(count) = payload {
                        self.last_group = AcknowledgedGroup { at: now, absent_callers: count };
                    }
                }
                // Reordered commits stay pending, and are sent again. A refused `Take` concerns no commit.
                (CommandOutcome::OutOfOrder, _) | (CommandOutcome::Refused, Payload::Nothing) => {}
                (CommandOutcome::Refused, payload) => self.discard(payload, &PageError::Displaced),
                (CommandOutcome::Failed(error), payload) => self.on_command_failed(now, payload, &error),
            }
        }
        if self.in_flight.is_empty() {
            self.token.end_passing();
        }
    }

    /// A command has ended without a verdict. No later transaction may build on its commits, which may be lost.
    fn on_command_failed(&mut self, now: Instant, payload: Payload, error: &PageError) {
        let kept = mutant!(LostCommitsKept).then(|| self.latest());
        self.discard(payload, error);
        mutant!(LostCommitsKept => self.pending.tip = kept.unwrap_or_default());
        // These two concern that command alone. Other errors mean that the cluster is unavailable, so the waiters fail
        // now, and not only at their deadlines.
        if !matches!(error, PageError::Displaced | PageError::NoRoom { .. }) {
            self.paused_until = now + PAUSE_AFTER_FAILURE;
            self.lock.refuse(&mut self.answers, |_| Some(error.for_unsent()));
        }
    }

    /// Fails all pending commits and the open transaction, and returns to the head. The commits in `payload` were sent,
    /// and get `error` itself. The others are certainly not committed, so they never get an unknown outcome.
    fn discard(&mut self, payload: Payload, error: &PageError) {
        self.pending.fail(payload, error, &mut self.answers);
        self.lock.revoke(error.for_unsent());
        let Ledger { head, bytes, .. } = self.token.ledger;
        self.pending.base = head;
        self.pending.tip = Tip::at(head, bytes);
    }

    /// Whether the ledger would refuse the pending commits: this process lacks the token, or the head has moved.
    fn is_displaced(&self) -> bool {
        !self.token.is_held() || self.token.ledger.head != self.pending.base
    }

    fn is_busy(&self) -> bool {
        self.lock.is_held() || self.lock.waiting() > 0 || self.pending.count() > 0
    }

    fn demand(&self) -> LocalDemand {
        let next = self.lock.next_waiter();
        LocalDemand {
            is_writing: self.lock.is_held(),
            waits_since: next.map(|waiter| waiter.times.since),
            has_caught_up: next.is_some_and(|waiter| waiter.base != BaseVersion::LatestUnchecked),
        }
    }
}
