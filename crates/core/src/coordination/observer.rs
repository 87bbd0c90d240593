//! Detects changes of the built-in state machine that concern this process.
//!
//! After each step of the apply loop, the [`Observer`] reads the state. It reports the locks of this process
//! ([`OwnLocks`]) if they have changed. It also notes the latest change of keys, client locks and shards, so that the
//! node can wake their waiting callers.
//!
//! A *presence* is the lease of a process in the log, and a *waiter* is one request for one lock. A *share* is a lock
//! for one of many tasks, which the cluster spreads evenly over the processes.

use std::sync::Arc;

use super::client_grants::{GrantPosition, Woken};
use super::keys::Position;
use super::presence::{Owner, Presence};
use super::state::Coordination;
use crate::Index;
use crate::machine::{BUILT_IN, Host, MachineError, Typed};

/// The locks of one process, as the log has them. A copy is cheap.
#[derive(Clone, Debug, Default)]
pub struct OwnLocks {
    pub presence: Option<Presence>,
    /// An earlier process of this node still has a presence.
    pub has_predecessor: bool,
    /// The waiter of a share that should move to a process with fewer shares.
    pub surplus: Option<u64>,
    /// The last entry that changed any share. `surplus` is computed again only when this changes.
    shares_changed: Index,
}

/// Reads the state after each step of the host (the apply loop), and finds what has changed for one process.
pub struct Observer {
    machine: Typed<Coordination>,
    owner: Owner,
    /// The own locks at the previous step.
    last: OwnLocks,
    /// The latest change of a key.
    last_key_change: Position,
    /// The log entry that made that change.
    last_key_entry: Index,
    seen_grants: GrantPosition,
    woken_clients: Woken,
    /// The state replaces this allocation at each change of a shard's lock, so another address shows a change.
    shards_stamp: Arc<()>,
    shard_changes: u64,
    usage: [usize; 3],
}

impl Observer {
    /// Registers the state machine, and observes it for the process `owner`.
    pub fn register(host: &mut Host, owner: Owner) -> Result<Self, MachineError> {
        let machine = Typed::new();
        // The state knows the holders of all locks, so it decides whether a command sent through a hold may be applied.
        host.judge_fences_by(Box::new(machine.clone()));
        host.register(BUILT_IN, Box::new(machine.clone()))?;
        Ok(Observer::new(machine, owner))
    }

    pub(super) fn new(machine: Typed<Coordination>, owner: Owner) -> Self {
        Observer {
            machine,
            owner,
            last: Default::default(),
            last_key_change: Position::default(),
            last_key_entry: Index(0),
            seen_grants: GrantPosition::default(),
            woken_clients: Woken::All,
            shards_stamp: Default::default(),
            shard_changes: 0,
            usage: [0; 3],
        }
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

    /// The latest change of a key, and the log entry that made it.
    pub fn keys(&self) -> (Position, Index) {
        (self.last_key_change, self.last_key_entry)
    }

    /// The waiting clients that the last step concerns.
    pub fn woken_clients(&self) -> &Woken {
        &self.woken_clients
    }

    /// How often this observer has seen the locks of shards change.
    pub fn shard_changes(&self) -> u64 {
        self.shard_changes
    }

    /// How much of each of the [`Coordination::LIMITS`] is in use.
    pub fn usage(&self) -> [usize; 3] {
        self.usage
    }

    pub fn has_presence(&self) -> bool {
        self.last.presence.is_some()
    }

    /// Returns the own locks if they have changed, and updates the results of the other methods. Call this after each
    /// step of the host. The node needs the own locks before the result of that step.
    pub fn poll_own_locks(&mut self) -> Option<OwnLocks> {
        let read = |state: &Coordination| {
            let own_locks = OwnLocks::of(self.owner, state, &self.last);
            if !Arc::ptr_eq(&state.shards_stamp, &self.shards_stamp) {
                self.shards_stamp = Arc::clone(&state.shards_stamp);
                self.shard_changes += 1;
            }
            self.usage = state.usage();
            self.last_key_change = state.keys().position();
            // A revision is the index of its log entry plus a base.
            self.last_key_entry = Index(self.last_key_change.revision.0.saturating_sub(state.keys().base()));
            self.woken_clients = state.woken_clients(&mut self.seen_grants);
            own_locks
        };
        let own_locks = self.machine.read(read).ok()?;
        let is_new = !own_locks.is_same(&self.last);
        self.last.clone_from(&own_locks);
        if is_new { Some(own_locks) } else { None }
    }
}

impl OwnLocks {
    fn of(owner: Owner, state: &Coordination, last: &OwnLocks) -> Self {
        let has_same_shares = state.shares_changed == last.shares_changed;
        OwnLocks {
            presence: state.presences.get(&owner).cloned(),
            has_predecessor: state.presences.predecessor(owner).is_some(),
            surplus: if has_same_shares { last.surplus } else { state.surplus(&owner) },
            shares_changed: state.shares_changed,
        }
    }

    /// Whether both are equal, apart from the time at which the presence ends. The persistent collections are compared
    /// by address, which is cheap.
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
