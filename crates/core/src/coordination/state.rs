//! The built-in replicated state machine, which holds all locks, keys, rate limits and secrets. This file applies its
//! commands, and expires leases and keys.
//!
//! Each process (an *owner*) has one lease, its *presence*. A *waiter* is one request for one lock, and stays a waiter
//! while it holds the lock. A *share* is a lock for one of many tasks, which are spread evenly over the owners. See
//! `mod.rs` for the whole design.
//!
//! Apply runs on the node's own thread, so each call must be short. Large work, such as the end of a presence with
//! thousands of locks, is queued in the state, and `on_deadline` does it in bounded steps.
//!
//! The names of the fields are part of the stored format.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use rpds::{ListSync, RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use super::client_grants::ClientGrants;
use super::client_locks::CLAIMED_WITHIN;
use super::command::{Command, Condition, Fence, KeyWrite, Lifetime, LockRequest, Reply};
use super::keys::{Entry, KeyEvent, Keys};
use super::locks::{Lock, Seat};
use super::presence::{Owner, Presence, Presences, Waiter};
use super::rates::Rates;
use super::secrets::Hidden;
use super::shards;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::machine::{ApplyContext, Encoding, StateMachine};
use crate::{Index, LogTime};

/// The most waiters in all queues together. With the longest names, they take about 60 MiB.
const WAITERS_MAX: usize = 65_536;
/// One call of `on_deadline` ends at most this many presences, and removes at most this many of their waiters. One
/// entry also grants at most this many permits of a lock. That takes well under 1 ms.
const CLEANUP_BATCH: usize = 64;
/// After each change of the shares, a process checks at most this many of its own for one to give away.
const SHARES_CHECKED_MAX: usize = 256;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Coordination {
    pub(super) presences: Presences,
    pub(super) locks: RedBlackTreeMapSync<String, Lock>,
    /// The number of waiters in all queues.
    #[serde(rename = "places")]
    waiters: usize,
    /// Locks that have both free permits and waiters. One entry grants only [`CLEANUP_BATCH`] permits, and
    /// `on_deadline` grants the rest.
    unsettled: RedBlackTreeSetSync<String>,
    keys: Keys,
    rates: Rates,
    /// Presences that have ended. They can have many waiters and keys, so `on_deadline` removes those step by step.
    ended: ListSync<Presence>,
    /// The last entry that changed the holder or the queue of a share.
    #[serde(default)]
    pub(super) shares_changed: Index,
    /// The last entry that granted a client lock. Nothing reads it, but it is a part of the stored format.
    #[serde(default, rename = "leased")]
    client_granted: Index,
    #[serde(skip)]
    pub(super) client_grants: ClientGrants,
    /// Older releases refuse this field, so only a state of format 7 has it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) secrets: Vec<(String, Hidden)>,
    /// A change marker for the `Observer`, which wakes the users of shards. Each change of a shard's lock replaces this
    /// allocation, and so does a restore. Only its address matters.
    #[serde(skip)]
    pub(super) shards_stamp: Arc<()>,
}

/// A lock and one of its holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    pub lock: String,
    pub owner: Owner,
    /// The name of the holder, if this is a client lock.
    pub client: Option<String>,
    pub token: Index,
    pub until: LogTime,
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
                // An expired presence must not be renewed. Its locks end, and the request opens a new presence.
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
            Command::KeepSecret { name, value } => return self.keep_secret(name, value),
            Command::Compact => return Reply::Written(self.keys.compact()),
            Command::TellTime => return Reply::Time(cx.log_time()),
            Command::EndOlder { owner } => {
                // `predecessor` finds a presence of the same node from an earlier process start.
                while let Some(older) = self.presences.predecessor(owner) {
                    self.end(&older);
                }
            }
        }
        Reply::Done
    }

    fn deadline(&self, _: &ApplyContext) -> Option<LogTime> {
        if !self.ended.is_empty() || !self.unsettled.is_empty() || self.keys.has_old_changes() {
            // Work is left over. A deadline in the past makes `on_deadline` run with the next entry.
            return Some(LogTime(0));
        }
        self.presences.first_end().map(|(end, _)| end).into_iter().chain(self.keys.first_end()).min()
    }

    fn on_deadline(&mut self, cx: &ApplyContext) {
        for step in 0..CLEANUP_BATCH {
            if let Some((_, owner)) = self.presences.first_end().filter(|(end, _)| *end <= cx.log_time()) {
                sometimes(Situation::PresenceExpired);
                self.end(&owner);
            }
            self.keys.expire(cx.index(), cx.log_time());
            self.keys.forget_change();
            // One lock per call is enough, because `grant` may give many permits.
            if step == 0
                && let Some(lock) = self.unsettled.first().cloned()
            {
                self.unsettled.remove_mut(&lock);
                self.grant(cx, &lock);
            }
            self.clean_up(cx);
        }
    }
}

impl Coordination {
    /// The limits of this state: the units of each, and how many there may be.
    pub const LIMITS: [(&str, usize); 3] = [
        ("bytes of keys and values", super::keys::BYTES_MAX),
        ("holders and waiters of locks", WAITERS_MAX),
        ("budgets of rate limits", super::rates::RATES_MAX),
    ];

    /// How much of each of the [`Coordination::LIMITS`] is in use.
    pub(super) fn usage(&self) -> [usize; 3] {
        [self.keys.bytes(), self.waiters, self.rates.count()]
    }

    /// A copy for a reader that needs no rate limits. While a clone shares them, the next check would copy them all.
    pub fn without_rates(&self) -> Self {
        Coordination { rates: Rates::default(), ..self.clone() }
    }

    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Whether the budget of this name is in use.
    pub fn has_budget(&self, name: &str) -> bool {
        self.rates.has(name)
    }

    /// Whether the state has no presence, no expiring key and no unfinished work.
    pub fn is_idle(&self) -> bool {
        let has_deadline = self.presences.first_end().is_some() || self.keys.first_end().is_some();
        !has_deadline && self.ended.is_empty() && self.unsettled.is_empty()
    }

    /// The processes and clients that hold this lock.
    pub fn holders(&self, lock: &str) -> Vec<Held> {
        let found = self.locks.get(lock).into_iter();
        found.flat_map(Lock::holders).filter_map(|seat| self.held(lock, seat)).collect()
    }

    /// The holders of all locks, sorted by the name of the lock.
    pub fn all_held(&self) -> impl Iterator<Item = Held> {
        self.held_with_prefix("")
    }

    pub(super) fn held_with_prefix(&self, prefix: &str) -> impl Iterator<Item = Held> {
        let locks = self.locks.range(prefix.to_owned()..).take_while(move |(name, _)| name.starts_with(prefix));
        locks.flat_map(|(name, lock)| lock.holders().filter_map(|seat| self.held(name, seat)))
    }

    /// Describes the holder in `Seat`, the entry of a waiter in a lock's queue. Returns `None` if its presence has
    /// ended.
    fn held(&self, lock: &str, Seat { owner, opened, waiter, .. }: &Seat) -> Option<Held> {
        let presence = self.presences.get(owner).filter(|presence| presence.opened == *opened)?;
        let client = presence.client.as_ref().map(|client| client.owner.clone());
        let token = presence.waiters.get(waiter)?.token?;
        Some(Held { lock: lock.to_owned(), owner: *owner, client, token, until: presence.until })
    }

    /// Finds a share of `owner` for which a process with at least two shares fewer is waiting.
    pub(super) fn surplus(&self, owner: &Owner) -> Option<u64> {
        let load = self.load(owner);
        if load <= 1 {
            return None;
        }
        let presence = self.presences.get(owner)?;
        // With a difference of one, a move would only swap the loads of the two processes.
        let is_light = |other: &Owner| self.load(other) + 2 <= load && self.presences.get(other).is_some();
        let is_wanted = |number: &&u64| {
            let lock = presence.waiters.get(number).and_then(|waiter| self.locks.get(&waiter.lock));
            lock.is_some_and(|lock| lock.candidates().any(is_light))
        };
        presence.shares.iter().take(SHARES_CHECKED_MAX).find(is_wanted).copied()
    }

    /// The number of shares that `owner` holds.
    fn load(&self, owner: &Owner) -> usize {
        self.presences.get(owner).map_or(0, |presence| presence.shares.size())
    }

    /// Ends the presence if its time is over. `on_deadline` may not have done so, because it runs only when all nodes
    /// have this state machine.
    pub(super) fn end_if_expired(&mut self, cx: &ApplyContext, owner: &Owner) {
        if self.presences.get(owner).is_some_and(|presence| presence.until <= cx.log_time()) {
            self.end(owner);
        }
    }

    /// Queues the waiter `number` of `owner`, unless an earlier copy of the command has done so. Also opens the
    /// presence, or renews it up to `until`.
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

    /// Ends a presence at once. `clean_up` later frees its locks and keys.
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
        // The keys come after all waiters.
        let key = if waiter.is_none() { presence.keys.first().cloned() } else { None };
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

    /// Gives the free permits of a lock to the first waiters in its queue. A waiter whose presence has ended holds up
    /// the queue until `clean_up` removes it.
    fn grant(&mut self, cx: &ApplyContext, name: &str) {
        if name.starts_with(shards::PREFIX) {
            // A new allocation tells the `Observer` that the shards may have changed.
            self.shards_stamp = Arc::default();
        }
        let Coordination { presences, locks, unsettled, .. } = self;
        let Some(lock) = locks.get_mut(name) else { return };
        let is_present = |seat: &Seat| {
            let presence = presences.get(&seat.owner).filter(|presence| presence.opened == seat.opened);
            presence.is_some_and(|presence| presence.until > cx.log_time() || mutant!(ExpiredWaiterServed))
        };
        let load = |owner: &Owner| presences.get(owner).map_or(0, |presence| presence.shares.size());
        // Usually at most one waiter gets a permit. There are more if the nodes of a service disagree about the
        // permits.
        let mut granted = Vec::new();
        while granted.len() < CLEANUP_BATCH
            && let Some(seat) = lock.grant(is_present, load)
        {
            granted.push(seat);
        }
        // The batch is full, so more permits may be free. `on_deadline` continues with this lock.
        if granted.len() == CLEANUP_BATCH {
            unsettled.insert_mut(name.to_owned());
        }
        if lock.is_unused() {
            locks.remove_mut(name);
        }
        for Seat { owner, waiter: number, is_share, .. } in granted {
            let Some(presence) = self.presences.get_mut(&owner) else { continue };
            if let Some(waiter) = presence.waiters.get_mut(&number) {
                // The fencing token. The base keeps it rising, although a disaster recovery reuses log indices.
                let token = Index(cx.recovery_base() + cx.index().0);
                waiter.token = Some(token);
                presence.granted.insert_mut((token, number));
            }
            if is_share {
                presence.shares.insert_mut(number);
                self.shares_changed = cx.index();
            }
            if let Some(lasts) = presence.client.as_ref().map(|client| client.lasts) {
                // The client may be gone, so it has only a short time to claim the lock.
                let until = cx.log_time() + lasts.min(CLAIMED_WITHIN);
                let presence = Presence { until, ..presence.clone() };
                self.presences.put(owner, presence);
                self.client_granted = cx.index();
                self.client_grants.push(owner);
            }
        }
    }
}

/// The keys.
impl Coordination {
    /// Applies all writes or none. The fence (a lock or leadership that the writer must still have), the conditions and
    /// the memory limit are checked first.
    fn write(&mut self, cx: &ApplyContext, writes: Vec<KeyWrite>, fence: Option<Fence>) -> Reply {
        if fence.is_some_and(|fence| !self.holds(cx, &fence)) && !mutant!(FenceIgnored) {
            sometimes(Situation::WriteAfterTheHold);
            return Reply::Lost;
        }
        // `on_deadline` may not have removed an expired key yet, and a condition must not see it.
        for KeyWrite { key, .. } in &writes {
            let until = self.keys.get(key).and_then(|entry| entry.until);
            if until.is_some_and(|until| until <= cx.log_time()) {
                self.remove(cx, key, KeyEvent::Expire);
            }
        }
        let mut added_bytes = 0;
        let mut removed_bytes = 0;
        let mut keys = BTreeSet::new();
        for KeyWrite { key, value, condition, .. } in &writes {
            let before = self.keys.get(key);
            let revision = before.map(|entry| entry.revision);
            let wanted = match condition {
                // Without a condition, the present revision counts as the wanted one.
                None => revision,
                Some(Condition::Absent) => None,
                Some(Condition::Revision(wanted)) => Some(*wanted),
            };
            // A key that appears twice in one command is a conflict, too.
            if wanted != revision || !keys.insert(key) {
                return Reply::Conflict(key.clone(), revision);
            }
            added_bytes += value.as_ref().map_or(0, |value| Keys::bytes_of(key, value));
            removed_bytes += before.map_or(0, |entry| Keys::bytes_of(key, &entry.value));
        }
        if added_bytes > removed_bytes && !self.keys.has_room(added_bytes - removed_bytes) {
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
        let mut until = None;
        let mut tied_to = None;
        match lifetime {
            Lifetime::Unlimited => {}
            Lifetime::Time(time) => until = Some(cx.log_time() + time),
            Lifetime::Process { owner, lasts } => {
                self.end_if_expired(cx, &owner);
                let mut presence = self.presences.get(&owner).cloned().unwrap_or_else(|| Presence::new(cx.index()));
                presence.until = presence.until.max(cx.log_time() + lasts);
                presence.keys.insert_mut(key.to_owned());
                tied_to = Some((owner, presence.opened));
                self.presences.put(owner, presence);
            }
        }
        let revision = self.keys.revision_at(cx.index());
        let before = self.keys.put(key, Entry { value, revision, until, presence: tied_to });
        // If the old value was tied to another presence, the key must no longer end with that one.
        let before = before.and_then(|entry| entry.presence).filter(|before| Some(*before) != tied_to);
        self.untie_key(before, key);
    }

    fn remove(&mut self, cx: &ApplyContext, key: &str, event: KeyEvent) {
        let before = self.keys.remove(cx.index(), key, event);
        self.untie_key(before.and_then(|entry| entry.presence), key);
    }

    /// Removes the key from the presence that it belonged to.
    fn untie_key(&mut self, presence: Option<(Owner, Index)>, key: &str) {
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
