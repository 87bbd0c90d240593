//! The locks of one process: which ones it wants, which ones it holds, and until when.
//!
//! All locks of a process depend on one lease in the log, its *presence*. Each request for a lock is a *waiter*, also
//! while it holds the lock. The [`Holder`] is a reconciliation loop: it compares the waiters that the application wants
//! with those in the log, and sends commands until both agree. So a lost or repeated command does no harm.
//!
//! ```text
//! acquire ─► Waiting ── granted, and the lease is fresh ─► Holding ── the lease runs out ─► lost
//!               │                                             │
//!               └─────── release ─► Releasing ◄─ release ─────┘
//!                                       └─ the log has removed the waiter ─► released
//! ```
//!
//! Invariants:
//!
//! 1. The holder gives up its locks before the log does. It counts a renewal from the moment at which it *sent* the
//!    command, and uses less than two thirds of the lease. So two holders never overlap, even if clocks drift.
//! 2. A lost lock stays lost, even if a late renewal succeeds, because the application may have seen the loss.
//! 3. A waiter has at most one command in flight, so that its release cannot overtake its request.
//!
//! A *share* is a lock for one of many tasks. A process with too many shares asks its application to give one back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::command::{Command, LockRequest, Reply};
use super::observer::OwnLocks;
use super::presence::Owner;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::base::time::earliest;
use crate::base::timeouts;
use crate::{Index, Instant};

/// How long the application may take to give back its locks when the node stops.
const RELEASE_WITHIN: Duration = Duration::from_secs(3);
/// A process with too many shares waits this long before it gives one away, because processes come and go during a
/// deployment.
const REBALANCE_DELAY: Duration = Duration::from_secs(10);
/// After a refused command, the holder compares all waiters with the log again after this time.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// An event for the application about its waiters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockEvent {
    /// The waiter holds its lock until this time. [`LockEvent::Held`] may extend that.
    Granted { waiter: u64, token: Index, until: Instant },
    /// A renewal has succeeded. All locks of this process are held until this time.
    Held { until: Instant },
    /// The node is stopping, so the application must release its locks soon.
    Ending,
    /// The application must release this share soon, because another process holds fewer.
    GiveBack { waiter: u64 },
    /// The waiter no longer holds its lock, and never will again.
    Lost { waiter: u64 },
    /// The lock is busy, or the queues are full. The waiter has ended.
    Refused { waiter: u64, why: Reply },
    /// The log has removed the waiter, so others can get the lock.
    Released { waiter: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaiterStage {
    Waiting,
    Holding,
    /// The application has released the waiter, but the log still has it.
    Releasing,
}

/// A command that waits for its outcome.
#[derive(Clone, Copy, Debug)]
struct SentCommand {
    at: Instant,
    /// The length of the presence that the command asks for.
    lasts: Duration,
    /// Whether the command renews the presence.
    renews: bool,
    /// `None` if the command concerns the whole presence.
    waiter: Option<u64>,
}

#[doc(alias = "lease holder")]
#[derive(Debug)]
pub struct Holder {
    owner: Owner,
    /// The usual length of the presence. It is renewed after each quarter.
    lasts: Duration,
    /// The length that the next command asks for. It is longer in a slow cluster.
    next_lasts: Duration,
    /// The locks end this much earlier than two thirds of the lease, because some clocks have coarse ticks.
    margin: Duration,
    waiters: BTreeMap<u64, (LockRequest, WaiterStage)>,
    /// The commands that wait for their outcome, by number.
    sent: BTreeMap<u64, SentCommand>,
    last_sent: u64,
    /// The waiters with a command in `sent`. Each has at most one, so commands cannot overtake each other.
    in_flight: BTreeSet<u64>,
    /// The presence and the waiters of this process, as the applied log has them.
    own_locks: OwnLocks,
    /// Until when the application may use its locks. Each confirmed renewal extends this.
    until: Option<Instant>,
    /// The highest fencing token that the application was told about.
    granted: Index,
    /// How many waiters hold a lock.
    held: usize,
    /// When to renew the presence, and to compare all waiters with the log.
    next_check: Instant,
    /// Set while the node stops: when the application loses the locks that it has not released.
    release_deadline: Option<Instant>,
    /// Since when this process has held too many shares.
    surplus_since: Option<Instant>,
    /// The share that the application was asked to release. It loses the share at this time at the latest.
    moving: Option<(u64, Instant)>,
    /// The node is stopping, and has sent the command that ends its presence.
    has_ended_presence: bool,
    commands: VecDeque<(u64, Command)>,
    events: VecDeque<LockEvent>,
}

impl Holder {
    /// `election_timeout_max` is the longest time in which a follower waits for its leader.
    pub fn new(owner: Owner, election_timeout_max: Duration) -> Self {
        Holder {
            owner,
            lasts: Holder::lasts(election_timeout_max),
            next_lasts: Holder::lasts(election_timeout_max),
            margin: election_timeout_max / 8,
            waiters: BTreeMap::new(),
            sent: BTreeMap::new(),
            last_sent: 0,
            in_flight: BTreeSet::new(),
            own_locks: OwnLocks::default(),
            until: None,
            granted: Index(0),
            held: 0,
            next_check: Instant::ZERO,
            release_deadline: None,
            surplus_since: None,
            moving: None,
            has_ended_presence: false,
            commands: VecDeque::new(),
            events: VecDeque::new(),
        }
    }

    /// How long a presence lasts without a renewal: long enough to outlast several elections.
    pub fn lasts(election_timeout_max: Duration) -> Duration {
        election_timeout_max * 15
    }

    /// Lengthens the next leases if commits are slow. `commit` is the time that a command takes now.
    pub fn allow_for(&mut self, commit: Duration) {
        self.next_lasts = timeouts::presence(self.lasts, commit);
    }

    /// The node has a new id. The locks of the old one are lost.
    pub fn change_owner(&mut self, owner: Owner) {
        self.lose(|_, stage| stage == WaiterStage::Holding);
        self.owner = owner;
        self.until = None;
    }

    /// Takes the next command for the log, with its number for [`Holder::on_committed`] and [`Holder::on_refused`].
    pub fn poll_command(&mut self) -> Option<(u64, Command)> {
        self.commands.pop_front()
    }

    pub fn poll_event(&mut self) -> Option<LockEvent> {
        self.events.pop_front()
    }

    pub fn poll_timeout(&self) -> Option<Instant> {
        let has_work = self.needs_presence() || self.own_locks.has_predecessor;
        let check = if has_work { Some(self.next_check) } else { None };
        if self.waiters.is_empty() && self.moving.is_none() {
            return check;
        }
        // The deadlines: for the release of all locks at a stop, and for their loss without a renewal.
        let end = if self.waiters.is_empty() { None } else { self.release_deadline };
        let loss = if self.holds() { self.until } else { None };
        earliest([check, loss, end, self.next_move()])
    }

    /// When to ask the application to give a share back, or to take the share away because it has not done so in time.
    fn next_move(&self) -> Option<Instant> {
        // `surplus` is the share that this process should give back, because it holds more than the others.
        let has_surplus =
            self.own_locks.surplus.is_some_and(|waiter| self.holds_waiter(waiter) && self.release_deadline.is_none());
        match self.moving {
            Some((_, by)) => Some(by),
            // The processes act at different times, because one move can make another one needless.
            None if has_surplus => self.surplus_since.map(|since| since + REBALANCE_DELAY + self.stagger()),
            None => None,
        }
    }

    /// A delay of up to about 4 s that differs between the nodes, because their ids are random.
    fn stagger(&self) -> Duration {
        Duration::from_millis((self.owner.node.0 % 4_096) as u64)
    }

    /// Moves shares to processes that hold fewer, one at a time.
    fn rebalance_shares(&mut self, now: Instant) {
        if self.moving.is_some_and(|(waiter, _)| !self.holds_waiter(waiter)) {
            self.moving = None;
        }
        if self.next_move().is_none_or(|at| at > now) {
            return;
        }
        // The application has not released the share in time, so take it away. Otherwise this is the first request.
        if let Some((waiter, _)) = self.moving.take() {
            self.lose(|lost, _| lost == waiter);
            self.reconcile(now, waiter);
        } else if let Some(waiter) = self.own_locks.surplus {
            sometimes(Situation::ShareMoved);
            self.moving = Some((waiter, now + RELEASE_WITHIN));
            self.events.push_back(LockEvent::GiveBack { waiter });
        }
    }

    /// Asks for a lock. The application numbers its waiters, and never uses a number again.
    pub fn acquire(&mut self, now: Instant, waiter: u64, request: LockRequest) {
        let was_idle = !self.needs_presence();
        self.waiters.insert(waiter, (request, WaiterStage::Waiting));
        self.reconcile(now, waiter);
        if was_idle {
            // The new command renews the presence. That would also keep leftover waiters alive, so release them now.
            self.next_check = now + self.lasts / 4;
            self.reconcile_all(now);
        }
    }

    /// Ends a waiter, whether it holds the lock or still waits.
    pub fn release(&mut self, now: Instant, waiter: u64) {
        match self.waiters.get_mut(&waiter) {
            Some((_, stage)) => {
                self.held -= usize::from(*stage == WaiterStage::Holding);
                *stage = WaiterStage::Releasing;
            }
            None => self.events.push_back(LockEvent::Released { waiter }),
        }
        self.reconcile(now, waiter);
        self.rebalance_shares(now);
    }

    /// Takes the latest state of this process in the log. It must come before the outcomes of the commands that led to
    /// it.
    pub fn on_own_locks(&mut self, now: Instant, own_locks: OwnLocks) {
        self.lose_locks_if_expired(now);
        let presence_id = |own_locks: &OwnLocks| own_locks.presence.as_ref().map(|presence| presence.opened);
        let is_new_presence = presence_id(&own_locks) != presence_id(&self.own_locks);
        // A long renewal says nothing about the next presence, which may be shorter.
        if is_new_presence && self.own_locks.presence.is_some() {
            self.until = None;
        }
        let had_needed_presence = self.needs_presence();
        let has_predecessor = own_locks.has_predecessor && !self.own_locks.has_predecessor;
        self.own_locks = own_locks;
        // Keep the time at which the surplus began, for as long as there is one.
        self.surplus_since = self.own_locks.surplus.and(self.surplus_since.or(Some(now)));
        // An earlier process of this node still has a lease. End it, so that its locks are free before it expires.
        if has_predecessor {
            self.next_check = now + self.lasts / 4;
            self.end_older(now, self.owner);
        }
        if self.needs_presence() && !had_needed_presence {
            self.next_check = now + self.lasts / 4;
        }
        if is_new_presence {
            self.reconcile_all(now);
        }
        self.report_grants(now);
        self.rebalance_shares(now);
    }

    /// A command was applied at `index`.
    pub fn on_committed(&mut self, now: Instant, command: u64, index: Index, reply: Reply) {
        self.lose_locks_if_expired(now);
        let Some(SentCommand { at, lasts, renews, waiter }) = self.sent.remove(&command) else { return };
        // A presence that was opened after the command is a new one. The command has renewed only the one before it.
        let is_present = self.own_locks.presence.as_ref().is_some_and(|presence| presence.opened <= index);
        if renews && is_present && reply == Reply::Done {
            // Count from the sending of the command: the lease in the log began at some unknown later moment (invariant
            // 1).
            let at = if mutant!(RenewalCountedFromCommit) { now } else { at };
            let until = at + if mutant!(HeldUntilTheEnd) { lasts } else { lasts * 2 / 3 - self.margin };
            // Each event extends all holds, so the commands of one batch must make only one.
            if self.until < Some(until) {
                self.until = Some(until);
                if self.holds() {
                    self.events.push_back(LockEvent::Held { until });
                }
            }
        }
        if let Some(waiter) = waiter {
            self.in_flight.remove(&waiter);
            // Any other reply refuses the request, because the lock is busy or the queues are full.
            if reply != Reply::Done
                && let Some((_, stage)) = self.waiters.remove(&waiter)
            {
                // A repeated command can be refused after the waiter has got its lock and lost it again.
                self.held -= usize::from(stage == WaiterStage::Holding);
                let event = if stage == WaiterStage::Holding {
                    LockEvent::Lost { waiter }
                } else {
                    LockEvent::Refused { waiter, why: reply }
                };
                self.events.push_back(event);
            }
            self.reconcile(now, waiter);
        }
        self.report_grants(now);
    }

    /// A command was not applied and never will be. With `is_final`, the same holds for all later commands. Returns the
    /// waiter that has ended because of that.
    pub fn on_refused(&mut self, now: Instant, command: u64, is_final: bool) -> Option<u64> {
        let SentCommand { waiter, .. } = self.sent.remove(&command)?;
        self.next_check = self.next_check.min(now + RETRY_AFTER);
        let waiter = waiter?;
        self.in_flight.remove(&waiter);
        let gives_up = match self.waiters.get(&waiter)?.1 {
            // An earlier copy of the command may have been applied.
            WaiterStage::Waiting => !self.is_logged(waiter),
            WaiterStage::Holding => false,
            WaiterStage::Releasing => is_final,
        };
        if !gives_up {
            return None;
        }
        self.waiters.remove(&waiter);
        Some(waiter)
    }

    /// A command may have been applied, or may still be.
    pub fn on_unknown(&mut self, now: Instant, command: u64) {
        if let Some(SentCommand { waiter: Some(waiter), .. }) = self.sent.remove(&command) {
            self.in_flight.remove(&waiter);
            self.reconcile(now, waiter);
        }
    }

    pub fn handle_timeout(&mut self, now: Instant) {
        self.lose_locks_if_expired(now);
        self.rebalance_shares(now);
        if now < self.next_check {
            return;
        }
        self.next_check = now + self.lasts / 4;
        if self.own_locks.has_predecessor {
            self.end_older(now, self.owner);
        }
        // A process that is releasing all its locks does not renew. So they expire if the releases do not arrive.
        let is_leaving =
            !self.waiters.is_empty() && self.waiters.values().all(|(_, stage)| *stage == WaiterStage::Releasing);
        // In a slow cluster, the first renewal must follow the command that opens the presence, not its outcome.
        let is_opened =
            self.own_locks.presence.is_some() || self.sent.values().any(|sent| sent.renews && sent.waiter.is_some());
        if self.needs_presence() && !is_leaving && is_opened {
            // The renewal belongs to no waiter (`None`), and extends the presence (`true`).
            self.send(now, None, true, Command::Renew { owner: self.owner, lasts: self.next_lasts });
        }
        self.reconcile_all(now);
    }

    /// The node is stopping. Releases the waiters that do not hold their lock yet, and returns them.
    pub fn stop(&mut self, now: Instant) -> Vec<u64> {
        self.release_deadline = Some(now + RELEASE_WITHIN);
        if self.holds() {
            self.events.push_back(LockEvent::Ending);
        }
        let waiting = self.waiters.iter().filter(|(_, (_, stage))| *stage == WaiterStage::Waiting);
        let waiting: Vec<u64> = waiting.map(|(waiter, _)| *waiter).collect();
        // The log may already have these waiters, or a command for them may be under way.
        waiting.iter().for_each(|waiter| self.release(now, *waiter));
        waiting
    }

    /// Whether a stopping node holds no more locks. After 3 s, the application loses those that it still
    /// holds.
    pub fn has_ended(&mut self, now: Instant) -> bool {
        if self.release_deadline.is_some_and(|by| by <= now) {
            self.lose(|_, _| true);
        }
        let has_ended = self.waiters.is_empty();
        if has_ended && !std::mem::replace(&mut self.has_ended_presence, true) && self.own_locks.presence.is_some() {
            // `EndOlder` in the name of the next process start ends this process's own presence, and with it its keys.
            let Owner { node, generation } = self.owner;
            self.end_older(now, Owner { node, generation: generation.next() });
        }
        has_ended
    }

    /// Whether the process needs its presence: for a lock, or for a key that lives as long as the process.
    fn needs_presence(&self) -> bool {
        let has_keys = self.own_locks.presence.as_ref().is_some_and(|presence| !presence.keys.is_empty());
        !self.waiters.is_empty() || has_keys && !self.has_ended_presence
    }

    fn holds(&self) -> bool {
        self.held > 0
    }

    /// Counts all locks as lost if the last renewal is too old. That is final, because the application may have seen
    /// it.
    fn lose_locks_if_expired(&mut self, now: Instant) {
        if self.until.is_some_and(|until| until <= now) && self.holds() {
            sometimes(Situation::LocksGivenUp);
            self.lose(|_, stage| stage == WaiterStage::Holding);
        }
    }

    /// Removes the waiters for which `is_lost` is true, and tells the application.
    fn lose(&mut self, is_lost: impl Fn(u64, WaiterStage) -> bool) {
        let Holder { events, held, .. } = self;
        self.waiters.retain(|waiter, (_, stage)| {
            let is_lost = is_lost(*waiter, *stage);
            *held -= usize::from(is_lost && *stage == WaiterStage::Holding);
            if is_lost {
                events.push_back(LockEvent::Lost { waiter: *waiter });
            }
            !is_lost
        });
    }

    /// Tells the application about new grants. If the last renewal is too old, they wait for the next one.
    fn report_grants(&mut self, now: Instant) {
        let (Some(until), Some(presence)) = (self.until.filter(|until| *until > now), &self.own_locks.presence) else {
            return;
        };
        // The grants are ordered by fencing token. Begin after the last reported one.
        for (token, waiter) in presence.granted.range((self.granted.next(), 0)..) {
            self.granted = *token;
            if let Some((_, stage @ WaiterStage::Waiting)) = self.waiters.get_mut(waiter) {
                *stage = WaiterStage::Holding;
                self.held += 1;
                self.events.push_back(LockEvent::Granted { waiter: *waiter, token: *token, until });
            }
        }
    }

    fn reconcile_all(&mut self, now: Instant) {
        let logged = self.own_locks.presence.iter().flat_map(|presence| presence.waiters.keys());
        let waiters: BTreeSet<u64> = self.waiters.keys().chain(logged).copied().collect();
        waiters.into_iter().for_each(|waiter| self.reconcile(now, waiter));
    }

    /// Sends the command that makes the log agree with the application about this waiter.
    fn reconcile(&mut self, now: Instant, waiter: u64) {
        if self.in_flight.contains(&waiter) {
            return;
        }
        let is_logged = self.is_logged(waiter);
        let owner = self.owner;
        let lasts = self.next_lasts;
        match (self.waiters.get(&waiter), is_logged) {
            (Some((request, WaiterStage::Waiting)), false) => {
                let request = request.clone();
                let command = match request.is_share {
                    true => Command::Share { owner, lasts, waiter, request },
                    false => Command::Acquire { owner, lasts, waiter, request },
                };
                // `true`: a request for a lock also renews the presence.
                self.send(now, Some(waiter), true, command);
            }
            // The log has a waiter that the application no longer wants. A release does not renew the presence.
            (None | Some((_, WaiterStage::Releasing)), true) => {
                self.send(now, Some(waiter), false, Command::Release { owner, waiter });
            }
            (Some((_, WaiterStage::Releasing)), false) => {
                self.waiters.remove(&waiter);
                self.events.push_back(LockEvent::Released { waiter });
            }
            // The log has dropped a waiter that held its lock, for example because the presence has expired.
            (Some((_, WaiterStage::Holding)), false) => {
                self.held -= 1;
                self.waiters.remove(&waiter);
                self.events.push_back(LockEvent::Lost { waiter });
            }
            (Some((_, WaiterStage::Waiting | WaiterStage::Holding)), true) | (None, false) => {}
        }
    }

    fn holds_waiter(&self, waiter: u64) -> bool {
        self.waiters.get(&waiter).is_some_and(|(_, stage)| *stage == WaiterStage::Holding)
    }

    /// Whether the applied log has this waiter.
    fn is_logged(&self, waiter: u64) -> bool {
        self.own_locks.presence.as_ref().is_some_and(|presence| presence.waiters.contains_key(&waiter))
    }

    /// Sends the command that ends the presences of this node's processes before `owner`.
    fn end_older(&mut self, now: Instant, owner: Owner) {
        self.send(now, None, false, Command::EndOlder { owner });
    }

    /// Queues a command for the log. `renews` says that the command extends the presence.
    fn send(&mut self, now: Instant, waiter: Option<u64>, renews: bool, command: Command) {
        self.last_sent += 1;
        self.sent.insert(self.last_sent, SentCommand { at: now, lasts: self.next_lasts, renews, waiter });
        self.in_flight.extend(waiter);
        self.commands.push_back((self.last_sent, command));
    }
}
