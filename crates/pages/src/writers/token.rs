//! When this process asks for the token, uses it and passes it on. These times decide only the speed, never safety.

use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::timeouts::last_chance;

use crate::WriterId;
use crate::command::{Action, Pass};
use crate::ledger::Ledger;
use crate::mutants::mutant;

/// A holder begins transactions for this time, even if others wait.
const SLICE: Duration = Duration::from_millis(10);
/// It goes on for the transactions that have waited from the start. All processes in the queue share this time.
const SLICES_MAX: Duration = Duration::from_millis(500);
/// A holder whose transaction others wait for gives a sign of life after this time.
const SIGN_EVERY: Duration = Duration::from_millis(200);
/// A holder begins transactions only this long after it has sent a command. Later, the token may have been taken.
const TRUSTED_FOR: Duration = Duration::from_millis(500);
/// An unused token is given up, so that the next writer gets it in one round, even if this process dies.
const IDLE_MAX: Duration = Duration::from_millis(400);
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// The last part of that time, in which the log is known to work. It grows if rounds are slow.
const LAST_CHANCE: Duration = Duration::from_millis(300);
/// A large commit keeps the disks busy, and is expensive to repeat. Waiting writers give up after 5 s.
const SILENCE_MAX_WHILE_STAGING: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Token {
    pub own: WriterId,
    pub ledger: Ledger,
    pub is_stopping: bool,
    /// The writes of all nodes come to this process, so it keeps the token while no other one asks.
    pub is_home: bool,
    /// A command that passes the token on is under way.
    pub is_passing: bool,
    /// When the last command of this process was sent. `None` if that command has failed.
    confirmed: Option<Instant>,
    /// When that command was applied.
    answered: Instant,
    /// Since when this process has waited without a sign of the holder.
    silent_since: Instant,
    /// The last sign of the holder.
    active_at: Instant,
    leader_changed: Option<Instant>,
    last_needed: Instant,
    slice_began: Option<Instant>,
    /// The transactions since this process last got the token.
    transactions: u64,
    /// Recent writes came one at a time, or on changing nodes. So the next commit passes the token on unasked.
    is_brief: bool,
}

/// The needs of the connections of this process.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    pub is_writing: bool,
    /// These two describe the next transaction.
    pub waits_since: Option<Instant>,
    pub has_caught_up: bool,
}

impl Demand {
    fn has_waiters(self) -> bool {
        self.waits_since.is_some()
    }
}

impl Token {
    pub fn new(own: WriterId) -> Self {
        Token { own, ..Token::default() }
    }

    pub fn is_held(&self) -> bool {
        self.ledger.holder() == Some(self.own)
    }

    /// Whether this process holds or awaits the token.
    fn is_in_queue(&self) -> bool {
        self.ledger.queue.contains(&self.own)
    }

    pub fn is_awaited(&self) -> bool {
        self.ledger.queue.len() > 1
    }

    /// Whether time alone can change the next action of an idle process.
    pub fn needs_ticks(&self) -> bool {
        self.is_in_queue() && !self.is_kept()
    }

    /// Whether a transaction may begin.
    pub fn is_usable(&self, now: Instant, demand: Demand) -> bool {
        // A cluster whose rounds take longer than the trust lasts must still write.
        let is_current = now == self.answered || self.is_kept() && demand.has_caught_up;
        let is_trusted = self.has_sent_within(now, TRUSTED_FOR) || self.confirmed.is_some() && is_current;
        self.is_held() && is_trusted && !self.is_passing && !self.is_slice_over(now, demand)
    }

    pub fn on_needed(&mut self, now: Instant) {
        self.last_needed = now;
    }

    pub fn on_transaction(&mut self, now: Instant) {
        self.slice_began.get_or_insert(now);
        self.transactions += 1;
    }

    /// The last transaction has done the work of this many callers.
    pub fn on_shared(&mut self, callers: usize) {
        self.transactions += callers.saturating_sub(1) as u64;
    }

    /// A command of this process has ended. `sent` is `None` after a failure: the process then writes again only after
    /// another command has gone through the log.
    pub fn on_answer(&mut self, now: Instant, sent: Option<Instant>) {
        self.confirmed = sent;
        self.answered = now;
    }

    /// No command is under way.
    pub fn end_passing(&mut self) {
        if std::mem::take(&mut self.is_passing) {
            self.slice_began = None;
        }
    }

    pub fn on_new_leader(&mut self, now: Instant) {
        self.leader_changed = Some(now);
    }

    pub fn on_ledger(&mut self, now: Instant, ledger: &Ledger) {
        if ledger.activity != self.ledger.activity {
            self.active_at = now;
        }
        if ledger.activity != self.ledger.activity || !self.is_in_queue() {
            self.silent_since = now;
        }
        if ledger.holder() == Some(self.own) && !self.is_held() {
            let is_series = ledger.head.0 == self.own && self.has_sent_within(now, IDLE_MAX);
            self.is_brief = self.transactions == 1 && !is_series;
            self.slice_began = None;
            self.transactions = 0;
        }
        self.ledger.clone_from(ledger);
    }

    /// Whether the holder passes the token on with its last pending commit.
    pub fn pass_with_commit(&self, now: Instant, demand: Demand) -> Option<Pass> {
        let is_done = self.is_brief && self.transactions == 1 && !demand.has_waiters() && !self.is_kept();
        match self.pass(now, demand) {
            // The callers of several commits will probably come back before the token does.
            Some(_) if self.transactions > 1 && !self.is_stopping => Some(Pass::AskAgain),
            pass => pass.or(is_done.then_some(Pass::Leave)),
        }
    }

    /// The next command while no commit is pending.
    pub fn next_action(&self, now: Instant, demand: Demand) -> Option<Action> {
        if !self.is_in_queue() {
            return demand.has_waiters().then_some(Action::Ask);
        }
        if now.since(self.last_needed) >= IDLE_MAX && !demand.is_writing && !demand.has_waiters() && !self.is_kept() {
            return Some(Action::Pass(Pass::Leave));
        }
        if !self.is_held() {
            return self.against_silence(now).filter(|_| demand.has_waiters() && !mutant!(SilentHolderStays));
        }
        let needs_sign = if demand.is_writing {
            self.is_awaited() && !self.has_sent_within(now, SIGN_EVERY)
        } else {
            demand.has_waiters() && !self.is_usable(now, demand)
        };
        self.pass(now, demand).map(Action::Pass).or(needs_sign.then_some(Action::Ask))
    }

    /// Every holder is silent during an election. So a waiter first shows by a command that the log works.
    fn against_silence(&self, now: Instant) -> Option<Action> {
        let suspected = self.suspected_at();
        if self.confirmed < Some(suspected) {
            return (now >= suspected).then_some(Action::Ask);
        }
        let round = self.answered.since(self.confirmed?);
        let is_silent = now.since(self.answered) >= last_chance(LAST_CHANCE, round);
        is_silent.then_some(Action::Take { activity: self.ledger.activity })
    }

    /// When the last chance of the holder begins.
    fn suspected_at(&self) -> Instant {
        if self.ledger.staged.is_some() {
            return self.silent_since + (SILENCE_MAX_WHILE_STAGING - LAST_CHANCE);
        }
        let usual = self.silent_since + (SILENCE_MAX - LAST_CHANCE);
        // A holder that has fallen silent at an election was probably the leader. Its last commands may be applied a
        // moment later. It keeps the token only until its own trust has ended.
        let election = self.leader_changed.filter(|changed| self.active_at < *changed + LAST_CHANCE);
        election.map_or(usual, |changed| usual.min(changed.max(self.active_at + (TRUSTED_FOR - LAST_CHANCE))))
    }

    fn is_kept(&self) -> bool {
        self.is_home && self.is_held() && !self.is_awaited() && !self.is_stopping
    }

    fn pass(&self, now: Instant, demand: Demand) -> Option<Pass> {
        match demand {
            Demand { is_writing: true, .. } => None,
            Demand { waits_since: Some(_), .. } => self.is_slice_over(now, demand).then_some(Pass::AskAgain),
            Demand { .. } => (self.is_awaited() || self.is_stopping).then_some(Pass::Leave),
        }
    }

    fn is_slice_over(&self, now: Instant, demand: Demand) -> bool {
        let Some(began) = self.slice_began.filter(|_| self.is_awaited()) else { return false };
        let is_owed = demand.waits_since.is_some_and(|since| since <= began);
        let longest = SLICE.max(SLICES_MAX / self.ledger.queue.len() as u32);
        now.since(began) >= if is_owed { longest } else { SLICE }
    }

    fn has_sent_within(&self, now: Instant, time: Duration) -> bool {
        self.confirmed.is_some_and(|sent| now.since(sent) < time)
    }
}
