//! Leases of processes. A *presence* is the record in the replicated state that a process is alive until a certain log
//! time. The process renews it regularly. When it expires, the process loses all its locks, its places in the queues of
//! locks, and the keys that are tied to it.
//!
//! The names of the fields are part of the stored format.

use std::time::Duration;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use crate::{Generation, Index, LogTime, NodeId};

/// One process: a node, and the number of its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Owner {
    pub node: NodeId,
    pub generation: Generation,
}

/// The record that a process is alive. It exists while the process has waiters or keys.
#[doc(alias = "lease")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Presence {
    /// The entry that opened this presence. A process that comes back after the end gets a new presence.
    pub opened: Index,
    /// When the presence expires, unless it is renewed.
    pub until: LogTime,
    /// The lock requests of the process, by the numbers that it gave them.
    #[serde(rename = "places")]
    pub waiters: RedBlackTreeMapSync<u64, Waiter>,
    /// The fencing token and the number of each waiter that holds its lock.
    pub granted: RedBlackTreeSetSync<(Index, u64)>,
    /// The numbers of the waiters in `granted` that hold a share: a lock for one of many tasks, which are spread evenly
    /// over the processes.
    #[serde(default)]
    pub shares: RedBlackTreeSetSync<u64>,
    /// The keys that live as long as the process.
    pub keys: RedBlackTreeSetSync<String>,
    /// Set if the presence belongs to a client lock instead of a process.
    #[serde(default, rename = "lease")]
    pub client: Option<ClientLock>,
}

/// The lock of an HTTP client, or its request for one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientLock {
    /// The name that the client has given itself.
    pub owner: String,
    /// The time to live of the lock.
    pub lasts: Duration,
    /// The entry with the latest command of the client.
    pub since: Index,
    /// When the client stops waiting. `None` once it knows that it holds the lock.
    pub waits_until: Option<LogTime>,
}

/// One caller's request for one lock, from its entry into the queue until its release. It may hold the lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Waiter {
    pub lock: String,
    /// The entry that added the waiter. The queue is sorted by it.
    pub turn: Index,
    /// The fencing token, if the waiter holds the lock.
    pub token: Option<Index>,
}

impl Presence {
    pub(super) fn new(opened: Index) -> Self {
        Presence {
            opened,
            until: LogTime(0),
            waiters: Default::default(),
            granted: Default::default(),
            shares: Default::default(),
            keys: Default::default(),
            client: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiters.is_empty() && self.keys.is_empty()
    }
}

/// All presences, by process and by time of expiry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Presences {
    by_owner: RedBlackTreeMapSync<Owner, Presence>,
    by_end: RedBlackTreeSetSync<(LogTime, Owner)>,
}

impl Presences {
    pub(super) fn get(&self, owner: &Owner) -> Option<&Presence> {
        self.by_owner.get(owner)
    }

    pub(super) fn get_mut(&mut self, owner: &Owner) -> Option<&mut Presence> {
        self.by_owner.get_mut(owner)
    }

    /// Replaces the presence of this process.
    pub(super) fn put(&mut self, owner: Owner, presence: Presence) {
        self.remove(&owner);
        self.by_end.insert_mut((presence.until, owner));
        self.by_owner.insert_mut(owner, presence);
    }

    pub(super) fn remove(&mut self, owner: &Owner) -> Option<Presence> {
        let presence = self.by_owner.get(owner).cloned()?;
        self.by_owner.remove_mut(owner);
        self.by_end.remove_mut(&(presence.until, *owner));
        Some(presence)
    }

    /// The presence that expires first.
    pub(super) fn first_end(&self) -> Option<(LogTime, Owner)> {
        self.by_end.first().copied()
    }

    /// The oldest process of `node` that has a presence, if it is older than `generation`.
    pub(super) fn predecessor(&self, Owner { node, generation }: Owner) -> Option<Owner> {
        let first = Owner { node, generation: Generation(0) };
        self.by_owner.range(first..Owner { node, generation }).next().map(|(owner, _)| *owner)
    }
}
