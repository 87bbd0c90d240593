//! The replicated state machine behind all coordination.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use rpds::{ListSync, RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use super::client_locks::CLAIMED_WITHIN;
use super::keys::{Entry, KeyEvent, Keys, Position};
use super::locks::{Lock, Seat};
use super::presence::{Owner, Presence, Presences, Waiter};
use super::rates::{Booking, Permits, Rates};
use crate::machine::{ApplyContext, BUILT_IN, Encoding, Host, MachineError, StateMachine, Typed};
use crate::mutants::mutant;
use crate::situations::{Situation, sometimes};
use crate::{Index, LogTime, Term};

/// The most waiters in all queues together. With the longest names, they take about 60 MiB.
const WAITERS_MAX: usize = 65_536;
/// The most presences, and the most waiters of ended ones, that one call of `on_deadline` removes. This takes well under
/// 1 ms.
const END_AT_ONCE: usize = 64;
/// A process looks for a share to give away among this many, each time that shares have changed.
const SHARES_LOOKED_AT: usize = 256;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Coordination {
    pub(super) presences: Presences,
    pub(super) locks: RedBlackTreeMapSync<String, Lock>,
    /// The number of waiters in all queues.
    #[serde(rename = "places")]
    waiters: usize,
    /// Locks with free permits for waiters that still wait, because one entry gives only some of them.
    unsettled: RedBlackTreeSetSync<String>,
    keys: Keys,
    rates: Rates,
    /// Presences that have ended. Their waiters and keys go step by step, because they can be many.
    ended: ListSync<Presence>,
    /// The last entry that changed a share or the queue for one.
    #[serde(default)]
    shares_changed: Index,
    /// The last entry that gave a lock to a client of the HTTP API.
    #[serde(default, rename = "leased")]
    client_granted: Index,
}

/// The commands about waiters and presences may be repeated: a second copy changes nothing more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Command {
    /// Takes a waiter in the queue of a lock. Also renews the presence, or opens it.
    Acquire {
        owner: Owner,
        /// The length of the presence.
        lasts: Duration,
        #[serde(rename = "place")]
        waiter: u64,
        #[serde(rename = "wish")]
        request: LockRequest,
    },
    /// Like [`Command::Acquire`], for one of many locks that the processes should hold in equal numbers.
    Share {
        owner: Owner,
        lasts: Duration,
        #[serde(rename = "place")]
        waiter: u64,
        #[serde(rename = "wish")]
        request: LockRequest,
    },
    /// Gives up a waiter, whether it holds the lock or waits for it.
    Release {
        owner: Owner,
        #[serde(rename = "place")]
        waiter: u64,
    },
    /// Does not open a presence.
    Renew { owner: Owner, lasts: Duration },
    /// Changes all these keys or none.
    Write { writes: Vec<KeyWrite>, fence: Option<Fence> },
    /// Takes permits from the budget of this name, which gets `permits` in each `per`.
    Take { rate: String, permits: u32, per: Duration, wanted: u32 },
    /// Books turns in the budget of this name. Release 4a616ad0 cannot read it.
    Book { rate: String, booking: Booking },
    /// Raises the base of the revisions after a recovery. Release 4a616ad0 cannot read it.
    Rebase { base: u64 },
    /// Takes a lock for a client of the HTTP API, or makes its lease longer.
    #[serde(rename = "Lease")]
    AcquireForClient { lock: String, owner: String, lasts: Duration, wait: Duration },
    /// Makes a lease longer, if it still has this token. A client that has waited gets its lock only with this.
    Extend { lock: String, owner: String, token: Index },
    /// Ends a lease, if it still has this token.
    Return { lock: String, owner: String, token: Index },
    /// The client does not wait for the answer to the command of this entry any more. A later one still counts.
    GiveUp { lock: String, owner: String, since: Index },
    /// Asks for the time of the log.
    TellTime,
    /// Ends the presences of all processes of this node that are older than `owner`. Its process has the data directory
    /// of the node, so they are gone.
    EndOlder { owner: Owner },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockRequest {
    pub lock: String,
    /// How many waiters can hold the lock at the same time. 1 for an ordinary lock.
    pub permits: u32,
    /// Whether the waiter may wait. Otherwise it holds the lock at once, or does not exist.
    pub waits: bool,
    /// The lock is one of many, and the processes should hold equally many of these. The command says so.
    #[serde(skip)]
    pub is_share: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyWrite {
    pub key: String,
    /// `None` deletes the key.
    pub value: Option<Bytes>,
    pub condition: Option<Condition>,
    pub lifetime: Lifetime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    Absent,
    /// The key was last written with this revision.
    Revision(Index),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Lifetime {
    Unlimited,
    Time(Duration),
    /// The key ends with the presence of this process. Like [`Command::Acquire`], this renews the presence or opens it.
    Process {
        owner: Owner,
        lasts: Duration,
    },
}

/// The lock or the leadership that the writer must still have when its write is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Fence {
    /// The leadership of this term.
    Leader(Term),
    /// The lock of this waiter, with this token.
    Lock {
        owner: Owner,
        #[serde(rename = "place")]
        waiter: u64,
        token: Index,
    },
    /// The lock of this name, with this token.
    Named { lock: String, token: Index },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Reply {
    Done,
    /// The lock is not free, and the waiter may not wait.
    Busy,
    /// There are too many waiters in all queues, or too many budgets, or the keys and values take too much memory.
    Full,
    /// The keys were written with this revision.
    Written(Index),
    /// A condition does not hold: the key has this revision, or does not exist.
    Conflict(String, Option<Index>),
    /// The writer no longer holds what it needs.
    Lost,
    Permits(Permits),
    /// The lease exists. Without a token, it waits for the lock.
    #[serde(rename = "Leased")]
    ClientLock {
        token: Option<Index>,
        /// The entry of the command.
        since: Index,
        /// No earlier answer has told the client about the lock.
        is_new: bool,
    },
    Time(LogTime),
}

/// A lock that somebody holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    pub lock: String,
    pub owner: Owner,
    /// The name of the owner, if it is no process of this cluster.
    pub client: Option<String>,
    pub token: Index,
    pub until: LogTime,
}

/// The part of the state that concerns one process. Cheap to copy.
#[derive(Clone, Debug, Default)]
pub struct OwnLocks {
    pub presence: Option<Presence>,
    /// An earlier process of this node still has a presence.
    pub has_predecessor: bool,
    /// A share of this process that another one should get, which holds fewer.
    pub surplus: Option<u64>,
    shares_changed: Index,
}

impl StateMachine for Coordination {
    type Command = Command;
    type Reply = Reply;
    const INLINE: bool = true;
    const ENCODING: Encoding<Self> = super::encoding::ENCODING;

    fn frozen(&self) -> Option<Self> {
        Some(self.clone())
    }

    fn apply(&mut self, cx: &ApplyContext, command: Command) -> Reply {
        match command {
            Command::Acquire { owner, lasts, waiter, request } => {
                self.end_if_expired(cx, &owner);
                return self.acquire(cx, owner, cx.log_time() + lasts, waiter, request);
            }
            Command::Share { owner, lasts, waiter, request } => {
                self.end_if_expired(cx, &owner);
                return self.acquire(
                    cx,
                    owner,
                    cx.log_time() + lasts,
                    waiter,
                    LockRequest { is_share: true, ..request },
                );
            }
            Command::Release { owner, waiter } => self.release(cx, owner, waiter),
            Command::Renew { owner, lasts } => {
                self.end_if_expired(cx, &owner);
                if let Some(mut presence) = self.presences.get(&owner).cloned() {
                    presence.until = presence.until.max(cx.log_time() + lasts);
                    self.presences.put(owner, presence);
                }
            }
            Command::Write { writes, fence } => return self.write(cx, writes, fence),
            Command::Take { rate, permits, per, wanted } => {
                let taken = self.rates.take(cx.log_time(), &rate, permits, per, wanted);
                return taken.map_or(Reply::Full, Reply::Permits);
            }
            Command::Book { rate, booking } => {
                return self.rates.book(cx.log_time(), &rate, booking).map_or(Reply::Full, Reply::Permits);
            }
            Command::Rebase { base } => self.keys.rebase(cx.index(), base),
            Command::AcquireForClient { lock, owner, lasts, wait } => {
                return self.acquire_for_client(cx, lock, owner, lasts, wait);
            }
            Command::Extend { lock, owner, token } => return self.extend(cx, &lock, &owner, token),
            Command::Return { lock, owner, token } => return self.release_for_client(cx, &lock, &owner, token),
            Command::GiveUp { lock, owner, since } => self.give_up(cx, &lock, &owner, since),
            Command::TellTime => return Reply::Time(cx.log_time()),
            Command::EndOlder { owner } => {
                while let Some(older) = self.presences.predecessor(owner) {
                    self.end(&older);
                }
            }
        }
        Reply::Done
    }

    fn deadline(&self, _: &ApplyContext) -> Option<LogTime> {
        if !self.ended.is_empty() || !self.unsettled.is_empty() || self.keys.has_old_changes() {
            return Some(LogTime(0));
        }
        self.presences.first_end().map(|(end, _)| end).into_iter().chain(self.keys.first_end()).min()
    }

    fn on_deadline(&mut self, cx: &ApplyContext) {
        for step in 0..END_AT_ONCE {
            if let Some((_, owner)) = self.presences.first_end().filter(|(end, _)| *end <= cx.log_time()) {
                sometimes(Situation::PresenceExpired);
                self.end(&owner);
            }
            self.keys.expire(cx.index(), cx.log_time());
            self.keys.forget_change();
            // Each call gives many permits, so one lock is enough.
            if let Some(lock) = self.unsettled.first().filter(|_| step == 0).cloned() {
                self.unsettled.remove_mut(&lock);
                self.grant(cx, &lock);
            }
            self.clean_up(cx);
        }
    }
}

impl Coordination {
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Whether the budget of this name is in use.
    pub fn has_budget(&self, name: &str) -> bool {
        self.rates.has(name)
    }

    /// Whether nothing in this state ends by itself.
    pub fn is_idle(&self) -> bool {
        let has_deadline = self.presences.first_end().is_some() || self.keys.first_end().is_some();
        !has_deadline && self.ended.is_empty() && self.unsettled.is_empty()
    }

    /// The processes and clients that hold this lock.
    pub fn holders(&self, lock: &str) -> Vec<Held> {
        let found = self.locks.get(lock).into_iter();
        found.flat_map(Lock::holders).filter_map(|seat| self.held(lock, seat)).collect()
    }

    /// All locks that somebody holds, by name.
    pub fn all_held(&self) -> impl Iterator<Item = Held> {
        self.locks.iter().flat_map(|(name, lock)| lock.holders().filter_map(|seat| self.held(name, seat)))
    }

    fn held(&self, lock: &str, Seat { owner, opened, waiter, .. }: &Seat) -> Option<Held> {
        let presence = self.presences.get(owner).filter(|presence| presence.opened == *opened)?;
        let client = presence.client.as_ref().map(|client| client.owner.clone());
        let token = presence.waiters.get(waiter)?.token?;
        Some(Held { lock: lock.to_owned(), owner: *owner, client, token, until: presence.until })
    }

    fn own_locks(&self, owner: Owner, last: &OwnLocks) -> OwnLocks {
        let is_same = self.shares_changed == last.shares_changed;
        OwnLocks {
            presence: self.presences.get(&owner).cloned(),
            has_predecessor: self.presences.predecessor(owner).is_some(),
            surplus: if is_same { last.surplus } else { self.surplus(&owner) },
            shares_changed: self.shares_changed,
        }
    }

    /// A share of this process, if somebody waits for it who holds at least two fewer.
    fn surplus(&self, owner: &Owner) -> Option<u64> {
        let load = self.load(owner);
        let presence = self.presences.get(owner).filter(|_| load > 1)?;
        let is_light = |other: &Owner| self.load(other) + 2 <= load && self.presences.get(other).is_some();
        let is_wanted = |number: &&u64| {
            let lock = presence.waiters.get(number).and_then(|waiter| self.locks.get(&waiter.lock));
            lock.is_some_and(|lock| lock.candidates().any(is_light))
        };
        presence.shares.iter().take(SHARES_LOOKED_AT).find(is_wanted).copied()
    }

    fn load(&self, owner: &Owner) -> usize {
        self.presences.get(owner).map_or(0, |presence| presence.shares.size())
    }

    /// An expired presence may still be here, because deadlines pass only when all nodes have this state machine.
    pub(super) fn end_if_expired(&mut self, cx: &ApplyContext, owner: &Owner) {
        if self.presences.get(owner).is_some_and(|presence| presence.until <= cx.log_time()) {
            self.end(owner);
        }
    }

    pub(super) fn acquire(
        &mut self,
        cx: &ApplyContext,
        owner: Owner,
        until: LogTime,
        number: u64,
        request: LockRequest,
    ) -> Reply {
        let LockRequest { lock: name, permits, waits, is_share } = request;
        let mut presence = self.presences.get(&owner).cloned().unwrap_or_else(|| Presence::new(cx.index()));
        if !presence.waiters.contains_key(&number) {
            let mut lock = self.locks.get(&name).cloned().unwrap_or_default();
            if !waits && !lock.is_free(permits) {
                return Reply::Busy;
            }
            if self.waiters >= WAITERS_MAX {
                return Reply::Full;
            }
            self.waiters += 1;
            lock.join(cx.index(), Seat { owner, opened: presence.opened, waiter: number, permits, is_share });
            self.locks.insert_mut(name.clone(), lock);
            presence.waiters.insert_mut(number, Waiter { lock: name.clone(), turn: cx.index(), token: None });
            if is_share {
                self.shares_changed = cx.index();
            }
        }
        presence.until = presence.until.max(until);
        self.presences.put(owner, presence);
        self.grant(cx, &name);
        Reply::Done
    }

    pub(super) fn release(&mut self, cx: &ApplyContext, owner: Owner, number: u64) {
        let Some(presence) = self.presences.get_mut(&owner) else { return };
        let Some(waiter) = presence.waiters.get(&number).cloned() else { return };
        presence.waiters.remove_mut(&number);
        if let Some(token) = waiter.token {
            presence.granted.remove_mut(&(token, number));
            presence.shares.remove_mut(&number);
        }
        if presence.is_empty() {
            self.presences.remove(&owner);
        }
        self.leave(cx, &waiter);
    }

    fn end(&mut self, owner: &Owner) {
        if let Some(presence) = self.presences.remove(owner) {
            self.ended.push_front_mut(presence);
        }
    }

    /// Removes one waiter or key of an ended presence.
    fn clean_up(&mut self, cx: &ApplyContext) {
        let Some(mut presence) = self.ended.first().cloned() else { return };
        self.ended.drop_first_mut();
        let waiter = presence.waiters.first().map(|(number, waiter)| (*number, waiter.clone()));
        let key = presence.keys.first().filter(|_| waiter.is_none()).cloned();
        if let Some((number, waiter)) = waiter {
            presence.waiters.remove_mut(&number);
            self.leave(cx, &waiter);
        }
        if let Some(key) = key {
            presence.keys.remove_mut(&key);
            // The process may have come back, and written the key again.
            if self.keys.get(&key).and_then(|entry| entry.presence).is_some_and(|(_, opened)| opened == presence.opened)
            {
                self.keys.remove(cx.index(), &key, KeyEvent::Expire);
            }
        }
        if !presence.is_empty() {
            self.ended.push_front_mut(presence);
        }
    }

    /// Takes a waiter out of its queue, and gives the lock to the next one.
    fn leave(&mut self, cx: &ApplyContext, waiter: &Waiter) {
        self.waiters -= 1;
        let left = self.locks.get_mut(&waiter.lock).and_then(|lock| lock.leave(waiter.turn));
        if left.is_some_and(|seat| seat.is_share) {
            self.shares_changed = cx.index();
        }
        self.grant(cx, &waiter.lock);
    }

    /// Gives the free permits of a lock to the next waiters. If a waiter in the queue has lost its presence, it leaves
    /// soon, and the waiters behind it have their turn then.
    fn grant(&mut self, cx: &ApplyContext, name: &str) {
        let Coordination { presences, locks, unsettled, .. } = self;
        let Some(lock) = locks.get_mut(name) else { return };
        let is_present = |seat: &Seat| {
            let presence = presences.get(&seat.owner).filter(|presence| presence.opened == seat.opened);
            presence.is_some_and(|presence| presence.until > cx.log_time() || mutant!(ExpiredWaiterServed))
        };
        let load = |owner: &Owner| presences.get(owner).map_or(0, |presence| presence.shares.size());
        // Usually, this is at most one waiter. There are more if the copies of a service disagree about the permits.
        let mut granted = Vec::new();
        while granted.len() < END_AT_ONCE
            && let Some(seat) = lock.grant(is_present, load)
        {
            granted.push(seat);
        }
        if granted.len() == END_AT_ONCE {
            unsettled.insert_mut(name.to_owned());
        }
        if lock.is_unused() {
            locks.remove_mut(name);
        }
        for Seat { owner, waiter: number, is_share, .. } in granted {
            let Some(presence) = self.presences.get_mut(&owner) else { continue };
            if let Some(waiter) = presence.waiters.get_mut(&number) {
                waiter.token = Some(cx.index());
                presence.granted.insert_mut((cx.index(), number));
            }
            if is_share {
                presence.shares.insert_mut(number);
                self.shares_changed = cx.index();
            }
            if let Some(lasts) = presence.client.as_ref().map(|client| client.lasts) {
                // The client may be gone. If not, it soon says so.
                let until = cx.log_time() + lasts.min(CLAIMED_WITHIN);
                let presence = Presence { until, ..presence.clone() };
                self.presences.put(owner, presence);
                self.client_granted = cx.index();
            }
        }
    }
}

/// The keys.
impl Coordination {
    fn write(&mut self, cx: &ApplyContext, writes: Vec<KeyWrite>, fence: Option<Fence>) -> Reply {
        let holds = match &fence {
            None => true,
            Some(Fence::Leader(term)) => *term == cx.term(),
            Some(Fence::Lock { owner, waiter, token }) => {
                let presence = self.presences.get(owner).filter(|presence| presence.until > cx.log_time());
                presence.and_then(|presence| presence.waiters.get(waiter)?.token) == Some(*token)
            }
            Some(Fence::Named { lock, token }) => {
                self.holders(lock).iter().any(|held| held.token == *token && held.until > cx.log_time())
            }
        };
        if !holds && !mutant!(FenceIgnored) {
            sometimes(Situation::WriteAfterTheHold);
            return Reply::Lost;
        }
        for KeyWrite { key, .. } in &writes {
            let until = self.keys.get(key).and_then(|entry| entry.until);
            if until.is_some_and(|until| until <= cx.log_time()) {
                self.remove(cx, key, KeyEvent::Expire);
            }
        }
        let (mut more, mut less, mut keys) = (0, 0, BTreeSet::new());
        for KeyWrite { key, value, condition, .. } in &writes {
            let before = self.keys.get(key);
            let revision = before.map(|entry| entry.revision);
            let wanted = match condition {
                None => revision,
                Some(Condition::Absent) => None,
                Some(Condition::Revision(wanted)) => Some(*wanted),
            };
            if wanted != revision || !keys.insert(key) {
                return Reply::Conflict(key.clone(), revision);
            }
            more += value.as_ref().map_or(0, |value| Keys::bytes_of(key, value));
            less += before.map_or(0, |entry| Keys::bytes_of(key, &entry.value));
        }
        if more > less && !self.keys.has_room(more - less) {
            return Reply::Full;
        }
        for KeyWrite { key, value, lifetime, .. } in writes {
            match value {
                Some(value) => self.put(cx, &key, value, lifetime),
                None => self.remove(cx, &key, KeyEvent::Delete),
            }
        }
        Reply::Written(self.keys.revision_at(cx.index()))
    }

    fn put(&mut self, cx: &ApplyContext, key: &str, value: Bytes, lifetime: Lifetime) {
        let (mut until, mut with) = (None, None);
        match lifetime {
            Lifetime::Unlimited => {}
            Lifetime::Time(time) => until = Some(cx.log_time() + time),
            Lifetime::Process { owner, lasts } => {
                self.end_if_expired(cx, &owner);
                let mut presence = self.presences.get(&owner).cloned().unwrap_or_else(|| Presence::new(cx.index()));
                presence.until = presence.until.max(cx.log_time() + lasts);
                presence.keys.insert_mut(key.to_owned());
                with = Some((owner, presence.opened));
                self.presences.put(owner, presence);
            }
        }
        let revision = self.keys.revision_at(cx.index());
        let before = self.keys.put(key, Entry { value, revision, until, presence: with });
        let before = before.and_then(|entry| entry.presence).filter(|before| Some(*before) != with);
        self.leave_key(before, key);
    }

    fn remove(&mut self, cx: &ApplyContext, key: &str, event: KeyEvent) {
        let before = self.keys.remove(cx.index(), key, event);
        self.leave_key(before.and_then(|entry| entry.presence), key);
    }

    /// The key no longer lives as long as this presence.
    fn leave_key(&mut self, presence: Option<(Owner, Index)>, key: &str) {
        let Some((owner, opened)) = presence else { return };
        let Some(presence) = self.presences.get_mut(&owner).filter(|presence| presence.opened == opened) else {
            return;
        };
        presence.keys.remove_mut(key);
        if presence.is_empty() {
            self.presences.remove(&owner);
        }
    }
}

/// Tells the [`Holder`](super::Holder) of one process what has changed for it.
pub struct Observer {
    machine: Typed<Coordination>,
    owner: Owner,
    last: OwnLocks,
    keys: (Position, Index),
    client_granted: Index,
}

impl Observer {
    /// Registers the state machine, and watches it for the process `owner`.
    pub fn register(host: &mut Host, owner: Owner) -> Result<Self, MachineError> {
        let machine = Typed::new();
        host.register(BUILT_IN, Box::new(machine.clone()))?;
        Ok(Observer::new(machine, owner))
    }

    pub(super) fn new(machine: Typed<Coordination>, owner: Owner) -> Self {
        Observer { machine, owner, last: OwnLocks::default(), keys: Default::default(), client_granted: Index(0) }
    }

    pub fn machine(&self) -> Typed<Coordination> {
        self.machine.clone()
    }

    pub fn owner(&self) -> Owner {
        self.owner
    }

    pub fn change_owner(&mut self, owner: Owner) {
        self.owner = owner;
    }

    /// The latest change of a key and the log entry that made it, as of the last call of [`Observer::poll_own_locks`].
    pub fn keys(&self) -> (Position, Index) {
        self.keys
    }

    /// The last entry that gave a lock to a client of the HTTP API, as of the last call of [`Observer::poll_own_locks`].
    pub fn client_granted(&self) -> Index {
        self.client_granted
    }

    /// Whether the process has a presence, as of the last call of [`Observer::poll_own_locks`].
    pub fn has_presence(&self) -> bool {
        self.last.presence.is_some()
    }

    /// Returns the new own_locks if it has changed. Call this after each step of the host, and pass the result to the
    /// node before the result of that step.
    pub fn poll_own_locks(&mut self) -> Option<OwnLocks> {
        let read = |state: &Coordination| {
            let own_locks = state.own_locks(self.owner, &self.last);
            let position = state.keys.position();
            (own_locks, (position, Index(position.revision.0.saturating_sub(state.keys.base()))), state.client_granted)
        };
        let own_locks;
        (own_locks, self.keys, self.client_granted) = self.machine.read(read).ok()?;
        let is_new = !own_locks.is_same(&self.last);
        self.last.clone_from(&own_locks);
        is_new.then_some(own_locks)
    }
}

impl OwnLocks {
    /// Whether nothing has changed except the end of the presence.
    fn is_same(&self, before: &OwnLocks) -> bool {
        let is_same = match (&self.presence, &before.presence) {
            (Some(now), Some(before)) => {
                now.opened == before.opened
                    && now.waiters.ptr_eq(&before.waiters)
                    && now.granted.ptr_eq(&before.granted)
                    && now.keys.ptr_eq(&before.keys)
            }
            (now, before) => now.is_none() && before.is_none(),
        };
        is_same && self.has_predecessor == before.has_predecessor && self.surplus == before.surplus
    }
}
