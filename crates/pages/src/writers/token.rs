//! The policy for the write token: when this process asks for it, uses it, passes it on, and takes it from a dead
//! holder.
//!
//! The *ledger* is the replicated state that accepts or refuses each command (its *verdict*). The token itself is the
//! first place in the ledger's queue, so it moves only by commands in the log. The times here never affect the safety
//! of a commit: if a process is wrong about the token, the ledger refuses its commit.
//!
//! | This process | Condition | It sends |
//! |---|---|---|
//! | is not in the queue | a connection waits | `Ask`, to join the queue |
//! | holds the token | others wait, and its time slice or its work is over | `Pass` |
//! | holds the token | others wait for a long transaction | `Ask`, as a keepalive |
//! | holds the token | a connection waits, and the last command is old | `Ask`, to check that it still holds |
//! | is in the queue | no connection has needed the token for a while | `Pass`, to leave the queue |
//! | waits | the holder is silent | `Ask`, and then `Take` |
//!
//! # Takeover
//!
//! Each command of the holder raises the ledger's `activity`. A waiter that sees no change for 700 ms suspects the
//! holder. But every holder is silent during an election, so the waiter first sends `Ask`, whose verdict proves that
//! the log works. The holder then has a *last chance* of at least 300 ms. After that, the waiter sends `Take` with the
//! `activity` that it has seen. The ledger refuses the `Take` if the holder has been active meanwhile.

use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::base::timeouts::last_chance;

use crate::WriterId;
use crate::command::{Action, CommitId, Pass};
use crate::ledger::Ledger;
use crate::mutants::mutant;

/// A holder begins transactions for this time, even if other processes wait.
const TIME_SLICE: Duration = Duration::from_millis(10);
/// The slice is extended for transactions that already waited at its start. All processes in the queue share this time.
/// With two waiting processes, the holder therefore stops beginning transactions after 10 to 250 ms.
const ROTATION_MAX: Duration = Duration::from_millis(500);
/// The interval of keepalives while others wait for an open transaction.
const KEEPALIVE_EVERY: Duration = Duration::from_millis(200);
/// A holder begins transactions only this long after it has sent a command. Later, the token may have been taken.
const TRUSTED_FOR: Duration = Duration::from_millis(500);
/// An unused token is given up, so that the next writer gets it in one round, even if this process dies.
const IDLE_MAX: Duration = Duration::from_millis(400);
/// A waiter takes the token from a holder that has been silent for this time.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// The last part of that time, in which the log is known to work. It grows if rounds are slow.
const LAST_CHANCE: Duration = Duration::from_millis(300);
/// The limit while the holder sends a large commit, which keeps the disks busy and is expensive to repeat. It is below
/// the 5 s after which waiting writers fail.
const SILENCE_MAX_WHILE_STAGING: Duration = Duration::from_secs(3);

/// The view that this process has of the write token.
#[derive(Default)]
pub(super) struct WriteToken {
    /// This process.
    pub own: WriterId,
    /// The ledger as of the last batch that the local store has applied.
    pub ledger: Ledger,
    /// The node shuts down, so it holds the token only while it writes.
    pub is_stopping: bool,
    /// This process is the *home*: all nodes forward their writes to it. So it keeps the token while no other one asks.
    pub is_home: bool,
    /// A command that passes the token on is under way.
    pub is_passing: bool,
    /// When the last command that has an outcome was sent. `None` if it has failed without a verdict.
    last_sent: Option<Instant>,
    /// When that outcome was processed.
    last_answered: Instant,
    /// Since when this process has waited in the queue without activity of the holder.
    silent_since: Instant,
    /// When the ledger's `activity` last changed.
    holder_active_at: Instant,
    /// When this node last learned of a new Raft leader.
    leader_changed: Option<Instant>,
    /// When a connection last used or awaited the write lock, or had a pending commit.
    last_needed: Instant,
    /// When the first transaction began after this process got the token.
    slice_began: Option<Instant>,
    /// The transactions since this process last got the token.
    transactions: u64,
    /// Recent writes came one at a time, or on changing nodes. So the next commit passes the token on unasked.
    expects_single_write: bool,
}

/// The needs of the connections of this process.
#[derive(Clone, Copy)]
pub(super) struct LocalDemand {
    /// A connection holds the write lock.
    pub is_writing: bool,
    /// Since when the first waiter for the write lock has waited, if there is one.
    pub waits_since: Option<Instant>,
    /// That waiter has already brought this node up to date for its reads.
    pub has_caught_up: bool,
}

impl LocalDemand {
    fn has_waiters(self) -> bool {
        self.waits_since.is_some()
    }
}

impl WriteToken {
    pub fn new(own: WriterId) -> Self {
        WriteToken { own, ..WriteToken::default() }
    }

    pub fn is_held(&self) -> bool {
        self.ledger.holder() == Some(self.own)
    }

    /// Whether this process holds or awaits the token.
    fn is_in_queue(&self) -> bool {
        self.ledger.queue.contains(&self.own)
    }

    /// Whether any process waits behind the holder.
    pub fn is_awaited(&self) -> bool {
        self.ledger.queue.len() > 1
    }

    /// Whether time alone can change the next action of an idle process: it must leave the queue after `IDLE_MAX`.
    pub fn needs_ticks(&self) -> bool {
        self.is_in_queue() && !self.is_kept_as_home()
    }

    /// Whether a transaction may begin.
    pub fn is_usable(&self, now: Instant, demand: LocalDemand) -> bool {
        // A verdict that has just arrived counts, however old its command is. Otherwise a cluster whose rounds take
        // longer than `TRUSTED_FOR` could never write. An idle home needs no command if its waiter has caught up.
        let is_current = now == self.last_answered || self.is_kept_as_home() && demand.has_caught_up;
        let is_trusted = self.has_sent_within(now, TRUSTED_FOR) || self.last_sent.is_some() && is_current;
        self.is_held() && is_trusted && !self.is_passing && !self.is_slice_over(now, demand)
    }

    /// A connection uses or awaits the write lock, or has a pending commit.
    pub fn on_needed(&mut self, now: Instant) {
        self.last_needed = now;
    }

    pub fn on_transaction(&mut self, now: Instant) {
        self.slice_began.get_or_insert(now);
        self.transactions += 1;
    }

    /// The last transaction has combined the writes of this many callers. Each counts as a transaction.
    pub fn on_shared(&mut self, callers: usize) {
        // `on_transaction` has already counted one of them.
        self.transactions += callers.saturating_sub(1) as u64;
    }

    /// A command of this process has its outcome. `sent` is its time of sending, or `None` after a failure: the process
    /// then writes again only after another command has gone through the log.
    pub fn on_answer(&mut self, now: Instant, sent: Option<Instant>) {
        self.last_sent = sent;
        self.last_answered = now;
    }

    /// Call this when no command is in flight any more.
    pub fn end_passing(&mut self) {
        // If this process still holds the token, or holds it again, its next transaction begins a new time slice.
        if std::mem::take(&mut self.is_passing) {
            self.slice_began = None;
        }
    }

    pub fn on_new_leader(&mut self, now: Instant) {
        self.leader_changed = Some(now);
    }

    /// The local store has applied a batch.
    pub fn on_ledger(&mut self, now: Instant, ledger: &Ledger) {
        if ledger.activity != self.ledger.activity {
            self.holder_active_at = now;
        }
        // Silence counts only while this process is in the queue, because a long transaction causes keepalives only
        // while another process waits.
        if ledger.activity != self.ledger.activity || !self.is_in_queue() {
            self.silent_since = now;
        }
        if ledger.holder() == Some(self.own) && !self.is_held() {
            // This process has just got the token. If it wrote only once last time, it will probably do so again,
            // unless its writes follow each other closely with no other writer in between.
            let CommitId(last_writer, _) = ledger.head;
            let is_series = last_writer == self.own && self.has_sent_within(now, IDLE_MAX);
            self.expects_single_write = self.transactions == 1 && !is_series;
            self.slice_began = None;
            self.transactions = 0;
        }
        self.ledger.clone_from(ledger);
    }

    /// Whether the holder passes the token on with its last pending commit.
    pub fn pass_with_commit(&self, now: Instant, demand: LocalDemand) -> Option<Pass> {
        // The one expected write is done, and no other waits here. Leaving now saves the next writer a round.
        let is_done =
            self.expects_single_write && self.transactions == 1 && !demand.has_waiters() && !self.is_kept_as_home();
        match self.pass(now, demand) {
            // The callers of several commits will probably come back before the token does.
            Some(_) if self.transactions > 1 && !self.is_stopping => Some(Pass::AskAgain),
            pass => pass.or(is_done.then_some(Pass::Leave)),
        }
    }

    /// The next command while no commit is pending.
    pub fn next_action(&self, now: Instant, demand: LocalDemand) -> Option<Action> {
        // These cases follow the table at the head of this file.
        if !self.is_in_queue() {
            return demand.has_waiters().then_some(Action::Ask);
        }
        let is_idle = now.since(self.last_needed) >= IDLE_MAX && !demand.is_writing && !demand.has_waiters();
        if is_idle && !self.is_kept_as_home() {
            return Some(Action::Pass(Pass::Leave));
        }
        if !self.is_held() {
            let step = self.next_takeover_step(now)?;
            let wants_token = demand.has_waiters() && !mutant!(SilentHolderStays);
            return if wants_token { Some(step) } else { None };
        }
        let needs_keepalive = if demand.is_writing {
            self.is_awaited() && !self.has_sent_within(now, KEEPALIVE_EVERY)
        } else {
            demand.has_waiters() && !self.is_usable(now, demand)
        };
        self.pass(now, demand).map(Action::Pass).or(needs_keepalive.then_some(Action::Ask))
    }

    /// The command that is due against a silent holder, if any. See "Takeover" above.
    fn next_takeover_step(&self, now: Instant) -> Option<Action> {
        let suspected = self.suspected_at();
        // No command that was sent since the suspicion has a verdict yet, so the log itself may be stuck.
        if self.last_sent < Some(suspected) {
            return (now >= suspected).then_some(Action::Ask);
        }
        // `last_chance` adds two such round trips, because the holder must apply our command, and commit its answer.
        let round = self.last_answered.since(self.last_sent?);
        let is_silent = now.since(self.last_answered) >= last_chance(LAST_CHANCE, round);
        is_silent.then_some(Action::Take { activity: self.ledger.activity })
    }

    /// When the last chance of the holder begins.
    fn suspected_at(&self) -> Instant {
        if self.ledger.staged.is_some() {
            return self.silent_since + (SILENCE_MAX_WHILE_STAGING - LAST_CHANCE);
        }
        let usual = self.silent_since + (SILENCE_MAX - LAST_CHANCE);
        // A holder that has fallen silent at an election was probably the dead leader, so it is suspected sooner. Its
        // last commands may be applied a moment after the election. It still keeps the token for `TRUSTED_FOR` after
        // its last activity, because a living holder may begin transactions that long.
        let election = self.leader_changed.filter(|changed| self.holder_active_at < *changed + LAST_CHANCE);
        election.map_or(usual, |changed| usual.min(changed.max(self.holder_active_at + (TRUSTED_FOR - LAST_CHANCE))))
    }

    /// Whether this process keeps the token even while it is idle.
    fn is_kept_as_home(&self) -> bool {
        self.is_home && self.is_held() && !self.is_awaited() && !self.is_stopping
    }

    /// Whether the holder should pass the token on now, and whether it queues again.
    fn pass(&self, now: Instant, demand: LocalDemand) -> Option<Pass> {
        match demand {
            LocalDemand { is_writing: true, .. } => None,
            LocalDemand { waits_since: Some(_), .. } => self.is_slice_over(now, demand).then_some(Pass::AskAgain),
            LocalDemand { .. } => (self.is_awaited() || self.is_stopping).then_some(Pass::Leave),
        }
    }

    /// Whether the holder has used up its time slice. The slice ends only while another process waits.
    fn is_slice_over(&self, now: Instant, demand: LocalDemand) -> bool {
        let Some(began) = self.slice_began else { return false };
        if !self.is_awaited() {
            return false;
        }
        let has_waited_since_start = demand.waits_since.is_some_and(|since| since <= began);
        // Each process in the queue gets an equal share of one rotation.
        let longest = TIME_SLICE.max(ROTATION_MAX / self.ledger.queue.len() as u32);
        now.since(began) >= if has_waited_since_start { longest } else { TIME_SLICE }
    }

    /// Whether a command that was sent within `time` has got its verdict.
    fn has_sent_within(&self, now: Instant, time: Duration) -> bool {
        self.last_sent.is_some_and(|sent| now.since(sent) < time)
    }
}
