//! The part of one process in coordination: what it wants, what it holds, and for how long.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::presence::Owner;
use super::state::{Command, LockRequest, OwnLocks, Reply};
use crate::mutants::mutant;
use crate::situations::{Situation, sometimes};
use crate::{Index, Instant};

/// How long the application may take to give back its locks when the node stops.
const ENDS_WITHIN: Duration = Duration::from_secs(3);
/// A process that holds too many shares waits for this time, because processes come and go during a deployment.
const SETTLES: Duration = Duration::from_secs(10);
/// After a refusal, everything is compared again after this time.
const TRY_AGAIN: Duration = Duration::from_millis(100);

/// LockEvent for the application about its waiters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockEvent {
    /// The waiter holds its lock, until the time of [`LockEvent::Held`] or this one, whichever is later.
    Granted { waiter: u64, token: Index, until: Instant },
    /// All waiters that hold a lock hold it until this time.
    Held { until: Instant },
    /// The node is stopping, so the application must soon give back what it holds.
    Ending,
    /// The application must soon give back this waiter, because another process holds fewer shares.
    GiveBack { waiter: u64 },
    /// The waiter no longer holds its lock, and never will again.
    Lost { waiter: u64 },
    /// The lock is busy, or all queues are full. The waiter does not exist.
    Refused { waiter: u64, why: Reply },
    /// The waiter was given up, and the lock is free for others.
    Released { waiter: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waits,
    Holds,
    /// The application has given up the waiter, and the log does not know that yet.
    Leaves,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    at: Instant,
    /// Whether the command renews the presence.
    renews: bool,
    /// The waiter that the command is about, if it is not about the whole presence.
    waiter: Option<u64>,
}

#[derive(Debug)]
pub struct Holder {
    owner: Owner,
    /// The length of the presence.
    lasts: Duration,
    /// For clocks with coarse ticks.
    margin: Duration,
    waiters: BTreeMap<u64, (LockRequest, Stage)>,
    /// The commands without an outcome.
    sent: BTreeMap<u64, Sent>,
    last_sent: u64,
    /// The waiters with a command in `sent`. Each has at most one, so commands cannot overtake each other.
    busy: BTreeSet<u64>,
    /// The state of this process in the log.
    own_locks: OwnLocks,
    /// When the latest command was sent that has renewed the presence.
    confirmed: Option<Instant>,
    /// The latest token that was passed on.
    granted: Index,
    /// How many waiters hold a lock.
    held: usize,
    /// When to renew the presence, and to compare everything with the log.
    next_check: Instant,
    ends_by: Option<Instant>,
    /// Since when this process has held too many shares.
    surplus_since: Option<Instant>,
    /// The share that the application must give back, and when it loses it.
    moving: Option<(u64, Instant)>,
    /// The node is stopping, and has told the log that the presence ends.
    has_said_so: bool,
    commands: VecDeque<(u64, Command)>,
    events: VecDeque<LockEvent>,
}

impl Holder {
    /// `election_timeout_max` is the longest time in which a follower waits for its leader.
    pub fn new(owner: Owner, election_timeout_max: Duration) -> Self {
        Holder {
            owner,
            lasts: Holder::lasts(election_timeout_max),
            margin: election_timeout_max / 8,
            waiters: BTreeMap::new(),
            sent: BTreeMap::new(),
            last_sent: 0,
            busy: BTreeSet::new(),
            own_locks: OwnLocks::default(),
            confirmed: None,
            granted: Index(0),
            held: 0,
            next_check: Instant::ZERO,
            ends_by: None,
            surplus_since: None,
            moving: None,
            has_said_so: false,
            commands: VecDeque::new(),
            events: VecDeque::new(),
        }
    }

    /// The length of a presence.
    pub fn lasts(election_timeout_max: Duration) -> Duration {
        election_timeout_max * 15
    }

    /// The node has a new id. The locks of the old one are lost.
    pub fn change_owner(&mut self, owner: Owner) {
        self.lose(|_, stage| stage == Stage::Holds);
        (self.owner, self.confirmed) = (owner, None);
    }

    /// Takes the next command for the log, with its number for [`Holder::on_committed`] and [`Holder::on_refused`].
    pub fn poll_command(&mut self) -> Option<(u64, Command)> {
        self.commands.pop_front()
    }

    pub fn poll_event(&mut self) -> Option<LockEvent> {
        self.events.pop_front()
    }

    pub fn poll_timeout(&self) -> Option<Instant> {
        let has_work = self.has_presence() || self.own_locks.has_predecessor;
        let check = has_work.then_some(self.next_check);
        let end = self.ends_by.filter(|_| !self.waiters.is_empty());
        [check, self.until().filter(|_| self.holds()), end, self.next_move()].into_iter().flatten().min()
    }

    /// When to ask the application for a share, or to take it away.
    fn next_move(&self) -> Option<Instant> {
        let surplus = self.own_locks.surplus.filter(|waiter| self.holds_waiter(*waiter) && self.ends_by.is_none());
        match self.moving {
            Some((_, by)) => Some(by),
            // Not all processes at the same time, because some moves make others needless.
            None => self.surplus_since.filter(|_| surplus.is_some()).map(|since| since + SETTLES + self.stagger()),
        }
    }

    fn stagger(&self) -> Duration {
        Duration::from_millis((self.owner.node.0 % 4_096) as u64)
    }

    /// Gives shares to processes that hold fewer, one after the other.
    fn share(&mut self, now: Instant) {
        if self.moving.is_some_and(|(waiter, _)| !self.holds_waiter(waiter)) {
            self.moving = None;
        }
        if self.next_move().is_none_or(|at| at > now) {
            return;
        }
        if let Some((waiter, _)) = self.moving.take() {
            self.lose(|lost, _| lost == waiter);
            self.compare(now, waiter);
        } else if let Some(waiter) = self.own_locks.surplus {
            sometimes(Situation::ShareMoved);
            self.moving = Some((waiter, now + ENDS_WITHIN));
            self.events.push_back(LockEvent::GiveBack { waiter });
        }
    }

    /// Wants a lock. The application numbers its waiters, and never uses a number again.
    pub fn acquire(&mut self, now: Instant, waiter: u64, request: LockRequest) {
        let was_idle = !self.has_presence();
        self.waiters.insert(waiter, (request, Stage::Waits));
        self.compare(now, waiter);
        if was_idle {
            // This command renews the presence, and so everything that an earlier waiter has left behind.
            self.next_check = now + self.lasts / 4;
            self.compare_all(now);
        }
    }

    /// Gives up a waiter, whether it holds the lock or waits for it.
    pub fn release(&mut self, now: Instant, waiter: u64) {
        match self.waiters.get_mut(&waiter) {
            Some((_, stage)) => {
                self.held -= usize::from(*stage == Stage::Holds);
                *stage = Stage::Leaves;
            }
            None => self.events.push_back(LockEvent::Released { waiter }),
        }
        self.compare(now, waiter);
        self.share(now);
    }

    /// Handles what the log now says about this process. The host must pass it on before the outcomes of commands that
    /// were applied at the same time.
    pub fn on_own_locks(&mut self, now: Instant, own_locks: OwnLocks) {
        self.give_up(now);
        let opened = |own_locks: &OwnLocks| own_locks.presence.as_ref().map(|presence| presence.opened);
        let is_new_life = opened(&own_locks) != opened(&self.own_locks);
        let was_present = self.has_presence();
        let has_predecessor = own_locks.has_predecessor && !self.own_locks.has_predecessor;
        self.own_locks = own_locks;
        self.surplus_since = self.own_locks.surplus.and(self.surplus_since.or(Some(now)));
        if has_predecessor {
            self.next_check = now + self.lasts / 4;
            self.end_older(now, self.owner);
        }
        if self.has_presence() && !was_present {
            self.next_check = now + self.lasts / 4;
        }
        if is_new_life {
            self.compare_all(now);
        }
        self.pass_on_grants(now);
        self.share(now);
    }

    /// A command was applied at `index`.
    pub fn on_committed(&mut self, now: Instant, command: u64, index: Index, reply: Reply) {
        self.give_up(now);
        let Some(Sent { at, renews, waiter }) = self.sent.remove(&command) else { return };
        // If the presence is younger than the command, the command has renewed an earlier one, which has ended.
        let is_present = self.own_locks.presence.as_ref().is_some_and(|presence| presence.opened <= index);
        if renews && is_present && reply == Reply::Done {
            let at = if mutant!(RenewalCountedFromCommit) { now } else { at };
            self.confirmed = self.confirmed.max(Some(at));
            let until = self.until().filter(|_| self.holds());
            self.events.extend(until.map(|until| LockEvent::Held { until }));
        }
        if let Some(waiter) = waiter {
            self.busy.remove(&waiter);
            if reply != Reply::Done
                && let Some((_, stage)) = self.waiters.remove(&waiter)
            {
                // A repeated command can be refused after the waiter has got its lock and lost it again.
                self.held -= usize::from(stage == Stage::Holds);
                let event = if stage == Stage::Holds {
                    LockEvent::Lost { waiter }
                } else {
                    LockEvent::Refused { waiter, why: reply }
                };
                self.events.push_back(event);
            }
            self.compare(now, waiter);
        }
        self.pass_on_grants(now);
    }

    /// A command was not applied and never will be. `is_final`: nor will any other one. Returns the waiter that the
    /// application should no longer wait for.
    pub fn on_refused(&mut self, now: Instant, command: u64, is_final: bool) -> Option<u64> {
        let Sent { waiter, .. } = self.sent.remove(&command)?;
        self.next_check = self.next_check.min(now + TRY_AGAIN);
        let waiter = waiter?;
        self.busy.remove(&waiter);
        let gives_up = match self.waiters.get(&waiter)?.1 {
            // An earlier copy of the command may have been applied.
            Stage::Waits => !self.is_logged(waiter),
            Stage::Holds => false,
            Stage::Leaves => is_final,
        };
        if gives_up {
            self.waiters.remove(&waiter);
        }
        gives_up.then_some(waiter)
    }

    /// A command may have been applied, or may still be.
    pub fn on_unknown(&mut self, now: Instant, command: u64) {
        if let Some(Sent { waiter: Some(waiter), .. }) = self.sent.remove(&command) {
            self.busy.remove(&waiter);
            self.compare(now, waiter);
        }
    }

    pub fn handle_timeout(&mut self, now: Instant) {
        self.give_up(now);
        self.share(now);
        if now < self.next_check {
            return;
        }
        self.next_check = now + self.lasts / 4;
        if self.own_locks.has_predecessor {
            self.end_older(now, self.owner);
        }
        let is_leaving = !self.waiters.is_empty() && self.waiters.values().all(|(_, stage)| *stage == Stage::Leaves);
        if self.has_presence() && !is_leaving && self.own_locks.presence.is_some() {
            self.send(now, None, true, Command::Renew { owner: self.owner, lasts: self.lasts });
        }
        self.compare_all(now);
    }

    /// The node is stopping. Returns the waiters that still wait; they are given up.
    pub fn stop(&mut self, now: Instant) -> Vec<u64> {
        self.ends_by = Some(now + ENDS_WITHIN);
        if self.holds() {
            self.events.push_back(LockEvent::Ending);
        }
        let waiting = self.waiters.iter().filter(|(_, (_, stage))| *stage == Stage::Waits);
        let waiting: Vec<u64> = waiting.map(|(waiter, _)| *waiter).collect();
        // The log may already have a waiter, or a command for it is on the way.
        waiting.iter().for_each(|waiter| self.release(now, *waiter));
        waiting
    }

    /// Whether the application of a stopping node holds nothing any more. After 3 s, it loses what it still holds.
    pub fn has_ended(&mut self, now: Instant) -> bool {
        if self.ends_by.is_some_and(|by| by <= now) {
            self.lose(|_, _| true);
        }
        let has_ended = self.waiters.is_empty();
        if has_ended && !std::mem::replace(&mut self.has_said_so, true) && self.own_locks.presence.is_some() {
            let Owner { node, generation } = self.owner;
            self.end_older(now, Owner { node, generation: generation.next() });
        }
        has_ended
    }

    /// Whether the process needs its presence: for a lock, or for a key that lives as long as the process.
    fn has_presence(&self) -> bool {
        let has_keys = self.own_locks.presence.as_ref().is_some_and(|presence| !presence.keys.is_empty());
        !self.waiters.is_empty() || has_keys && !self.has_said_so
    }

    /// Until when the application may use what the log has given to this process.
    fn until(&self) -> Option<Instant> {
        let share = if mutant!(HeldUntilTheEnd) { self.lasts } else { self.lasts * 2 / 3 - self.margin };
        self.confirmed.map(|confirmed| confirmed + share)
    }

    fn holds(&self) -> bool {
        self.held > 0
    }

    /// Gives up all locks if the last renewal is too old. That is final, because the application may have seen it.
    fn give_up(&mut self, now: Instant) {
        if self.until().is_some_and(|until| until <= now) && self.holds() {
            sometimes(Situation::LocksGivenUp);
            self.lose(|_, stage| stage == Stage::Holds);
        }
    }

    fn lose(&mut self, is_lost: impl Fn(u64, Stage) -> bool) {
        let Holder { events, held, .. } = self;
        self.waiters.retain(|waiter, (_, stage)| {
            let is_lost = is_lost(*waiter, *stage);
            *held -= usize::from(is_lost && *stage == Stage::Holds);
            events.extend(is_lost.then_some(LockEvent::Lost { waiter: *waiter }));
            !is_lost
        });
    }

    /// Tells the application which waiters hold their locks now. It must wait if the last renewal is too old.
    fn pass_on_grants(&mut self, now: Instant) {
        let (Some(until), Some(presence)) = (self.until().filter(|until| *until > now), &self.own_locks.presence)
        else {
            return;
        };
        for (token, waiter) in presence.granted.range((self.granted.next(), 0)..) {
            self.granted = *token;
            if let Some((_, stage @ Stage::Waits)) = self.waiters.get_mut(waiter) {
                *stage = Stage::Holds;
                self.held += 1;
                self.events.push_back(LockEvent::Granted { waiter: *waiter, token: *token, until });
            }
        }
    }

    fn compare_all(&mut self, now: Instant) {
        let logged = self.own_locks.presence.iter().flat_map(|presence| presence.waiters.keys());
        let waiters: BTreeSet<u64> = self.waiters.keys().chain(logged).copied().collect();
        waiters.into_iter().for_each(|waiter| self.compare(now, waiter));
    }

    /// Compares what the application wants with what the log says about this waiter.
    fn compare(&mut self, now: Instant, waiter: u64) {
        if self.busy.contains(&waiter) {
            return;
        }
        let is_logged = self.is_logged(waiter);
        let (owner, lasts) = (self.owner, self.lasts);
        match (self.waiters.get(&waiter), is_logged) {
            (Some((request, Stage::Waits)), false) => {
                let request = request.clone();
                let command = match request.is_share {
                    true => Command::Share { owner, lasts, waiter, request },
                    false => Command::Acquire { owner, lasts, waiter, request },
                };
                self.send(now, Some(waiter), true, command);
            }
            (None | Some((_, Stage::Leaves)), true) => {
                self.send(now, Some(waiter), false, Command::Release { owner, waiter });
            }
            (Some((_, Stage::Leaves)), false) => {
                self.waiters.remove(&waiter);
                self.events.push_back(LockEvent::Released { waiter });
            }
            (Some((_, Stage::Holds)), false) => {
                self.held -= 1;
                self.waiters.remove(&waiter);
                self.events.push_back(LockEvent::Lost { waiter });
            }
            (Some((_, Stage::Waits | Stage::Holds)), true) | (None, false) => {}
        }
    }

    fn holds_waiter(&self, waiter: u64) -> bool {
        self.waiters.get(&waiter).is_some_and(|(_, stage)| *stage == Stage::Holds)
    }

    fn is_logged(&self, waiter: u64) -> bool {
        self.own_locks.presence.as_ref().is_some_and(|presence| presence.waiters.contains_key(&waiter))
    }

    fn end_older(&mut self, now: Instant, owner: Owner) {
        self.send(now, None, false, Command::EndOlder { owner });
    }

    fn send(&mut self, now: Instant, waiter: Option<u64>, renews: bool, command: Command) {
        self.last_sent += 1;
        self.sent.insert(self.last_sent, Sent { at: now, renews, waiter });
        self.busy.extend(waiter);
        self.commands.push_back((self.last_sent, command));
    }
}
