//! Client locks: locks for clients of the HTTP API, which are not processes of this cluster.
//!
//! A client names itself, and says how long its lock lasts without a renewal. Each client lock has its own *presence*
//! (a lease in the log) with one *waiter* (a request in the lock's queue). So queues, fencing tokens and expiry work as
//! they do for processes.
//!
//! A client that had to wait may have disconnected by the time of the grant. So it first gets the lock only for a short
//! time. A second command *claims* the lock, and starts its full time to live (rule 45).

use std::time::Duration;

use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::client_grants::{GrantPosition, Woken};
use super::command::{Command, LockRequest, Reply};
use super::locks::Seat;
use super::presence::{ClientLock, Owner, Presence};
use super::state::Coordination;
use crate::machine::ApplyContext;
use crate::{Generation, Index, LogTime, NodeId};

/// The number of the only waiter.
const WAITER: u64 = 0;

/// Derives an owner from the names of lock and client. It equals no node, because the ids of nodes are random.
pub fn client_id(lock: &str, owner: &str) -> Owner {
    let id = xxh3_128_with_seed(owner.as_bytes(), xxh3_64(lock.as_bytes()));
    Owner { node: NodeId(id), generation: Generation(0) }
}

/// A client that has waited must claim its lock within this time after the grant.
pub(super) const CLAIMED_WITHIN: Duration = Duration::from_secs(10);
/// A node repeats the command of a waiting client this often.
pub const WAIT_RENEWED_EVERY: Duration = Duration::from_secs(3);
/// One command keeps a client in the queue for at most this time. It is a little longer than [`WAIT_RENEWED_EVERY`]. So
/// the waits of all clients of a dead node end together (rule 45).
pub const WAIT_AT_ONCE: Duration = Duration::from_millis(3_500);

impl Coordination {
    /// Queues the client `owner` for `lock`, or renews its place. `lasts` is the time to live of the lock, and `wait`
    /// is how long the client stays in the queue.
    pub(super) fn acquire_for_client(
        &mut self,
        cx: &ApplyContext,
        lock: String,
        owner: String,
        lasts: Duration,
        wait: Duration,
    ) -> Reply {
        let id = client_id(&lock, &owner);
        // An expired presence may still be stored. End it first, so that the client does not revive its old lock.
        self.end_if_expired(cx, &id);
        let request = LockRequest { lock, permits: 1, waits: !wait.is_zero(), is_share: false };
        // The presence begins with the short time for a claim. It is extended below.
        let reply = self.acquire(cx, id, cx.log_time() + lasts.min(CLAIMED_WITHIN), WAITER, request);
        // The lock is busy and the client does not wait, or the queues are full.
        if reply != Reply::Done {
            return reply;
        }
        let Some(presence) = self.presences.get(&id).cloned() else { return reply };
        // The client holds the lock: it was free, or was granted earlier.
        if token_of(&presence).is_some() {
            // `confirm` reports the grant as new if `waits_until` is set. So set it for a client that got the lock at
            // once.
            let waits_until = presence.client.as_ref().map_or(Some(cx.log_time()), |client| client.waits_until);
            return self.confirm(cx, id, presence, ClientLock { owner, lasts, since: cx.index(), waits_until });
        }
        let until = cx.log_time() + wait;
        let since = cx.index();
        let mut client = presence.client.clone();
        // A short wait does not end a longer one of the same client.
        if client.as_ref().is_none_or(|client| client.waits_until < Some(until)) {
            client = Some(ClientLock { owner, lasts, since, waits_until: Some(until) });
        }
        // The presence outlasts the wait, so that a grant at the last moment can still be claimed.
        let until = presence.until.max(until + CLAIMED_WITHIN);
        self.presences.put(id, Presence { until, client, ..presence });
        Reply::ClientLock { token: None, since, is_new: false }
    }

    /// Renews or claims the lock, if the client still holds it with this fencing token.
    pub(super) fn extend(&mut self, cx: &ApplyContext, lock: &str, owner: &str, token: Index) -> Reply {
        let id = client_id(lock, owner);
        let presence = self.held_by_client(cx, &id, token).cloned();
        let client = presence.as_ref().and_then(|presence| presence.client.clone());
        match (presence, client) {
            (Some(presence), Some(client)) => {
                self.confirm(cx, id, presence, ClientLock { since: cx.index(), ..client })
            }
            _ => Reply::Lost,
        }
    }

    /// Starts the full time of the lock, because the reply tells the client that it holds it.
    fn confirm(&mut self, cx: &ApplyContext, id: Owner, presence: Presence, client: ClientLock) -> Reply {
        let token = token_of(&presence);
        let since = client.since;
        let is_new = client.waits_until.is_some();
        // A renewal never shortens the lock.
        let until = presence.until.max(cx.log_time() + client.lasts);
        let client = Some(ClientLock { waits_until: None, ..client });
        self.presences.put(id, Presence { until, client, ..presence });
        Reply::ClientLock { token, since, is_new }
    }

    pub(super) fn release_for_client(&mut self, cx: &ApplyContext, lock: &str, owner: &str, token: Index) -> Reply {
        let id = client_id(lock, owner);
        if self.held_by_client(cx, &id, token).is_none() {
            return Reply::Lost;
        }
        self.release(cx, id, WAITER);
        Reply::Done
    }

    /// Removes a client that has disconnected, unless it has sent another command since the entry `since`.
    pub(super) fn give_up(&mut self, cx: &ApplyContext, lock: &str, owner: &str, since: Index) {
        let id = client_id(lock, owner);
        let client = self.presences.get(&id).and_then(|presence| presence.client.as_ref());
        if client.is_some_and(|client| client.since == since) {
            self.release(cx, id, WAITER);
        }
    }

    /// Returns the command with which the waiting client `owner` evicts the holder of `lock`, if that holder had
    /// stopped waiting long before it got the lock. Only the first client that still waits gets the command, so that it
    /// enters the log once.
    pub fn eviction_by(&self, lock: &str, owner: &str) -> Option<Command> {
        self.eviction(lock).filter(|(evictor, _)| *evictor == client_id(lock, owner)).map(|(_, command)| command)
    }

    /// The clients that must act on the grants after `seen`: each new holder, and a client that may evict it.
    pub(super) fn woken_clients(&self, seen: &mut GrantPosition) -> Woken {
        let Some(holders) = self.client_grants.take_since(seen) else { return Woken::All };
        let evictor = |holder| Some(self.eviction(&self.presences.get(&holder)?.waiters.get(&WAITER)?.lock)?.0);
        Woken::These(holders.flat_map(|holder| [Some(holder), evictor(holder)]).flatten().collect())
    }

    /// Also returns the client that may submit the command.
    fn eviction(&self, lock: &str) -> Option<(Owner, Command)> {
        let queue = self.locks.get(lock)?;
        let holder = self.presences.get(&queue.holders().next()?.owner)?;
        let ClientLock { owner: gone, lasts, since, .. } = holder.client.as_ref()?;
        // An unclaimed lock ends a fixed time after its grant, so `holder.until` shows when that was. A wait is over if
        // it ended more than one renewal period before the grant.
        let is_over = |until: LogTime| until + WAIT_RENEWED_EVERY + CLAIMED_WITHIN.min(*lasts) < holder.until;
        // A `Seat` is one waiter's entry in the lock's queue.
        let has_gone = |seat: &&Seat| {
            let client = self.presences.get(&seat.owner).and_then(|presence| presence.client.as_ref());
            client.is_none_or(|client| client.waits_until.is_some_and(is_over))
        };
        if !queue.holders().all(|seat| has_gone(&seat)) {
            return None;
        }
        let next = queue.waiting().find(|seat| !has_gone(seat))?;
        Some((next.owner, Command::GiveUp { lock: lock.to_owned(), owner: gone.clone(), since: *since }))
    }

    /// The token of a client that holds this lock.
    pub fn token_of(&self, lock: &str, owner: &str) -> Option<Index> {
        self.presences.get(&client_id(lock, owner)).and_then(token_of)
    }

    fn held_by_client(&self, cx: &ApplyContext, id: &Owner, token: Index) -> Option<&Presence> {
        self.presences.get(id).filter(|found| found.until > cx.log_time() && token_of(found) == Some(token))
    }
}

fn token_of(presence: &Presence) -> Option<Index> {
    presence.waiters.get(&WAITER)?.token
}
