//! This node's routing table for one set of shards: the owner of each shard, and the shards that this node holds
//! itself. `balancer.rs` keeps it current, so that a lookup needs no read of the replicated state.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use slimcluster_core::Index;
use slimcluster_core::coordination::{Owner, Owners, ShardSet, shard_of};
use slimcluster_core::log::configuration::Configuration;
use tokio::sync::watch;

use super::shard::Shard;
use crate::base::latest::Latest;
use crate::services::locks::Holder;

pub(super) struct Table {
    pub name: String,
    /// The core's rules for this set: its shard count, the names of its locks, and who should own which shard.
    pub set: ShardSet,
    known: Latest<Arc<KnownOwners>>,
    /// For each shard: its handle, while this node holds it.
    own: Box<[watch::Sender<Option<Shard>>]>,
    /// Counts the changes of `known` and `own`.
    pub changes: watch::Sender<u64>,
    /// Changes with `known` alone.
    pub owner_changes: watch::Sender<()>,
}

/// The owners as of the last update.
pub(super) struct KnownOwners {
    /// The owning process and the fencing token of each shard, from the replicated state.
    pub owners: Owners,
    /// The owner of each shard, as the application gets it.
    holders: Vec<Option<Arc<Holder>>>,
}

impl Table {
    pub fn new(name: String, count: u32) -> Self {
        Table {
            set: ShardSet::new(&name, count),
            name,
            known: Latest::new(Arc::new(KnownOwners {
                owners: Owners::none(count),
                holders: vec![None; count as usize],
            })),
            own: (0..count).map(|_| watch::Sender::new(None)).collect(),
            changes: watch::Sender::new(0),
            owner_changes: watch::Sender::new(()),
        }
    }

    pub fn known(&self) -> Arc<KnownOwners> {
        self.known.load()
    }

    pub fn owner_of(&self, key: &[u8]) -> Option<Arc<Holder>> {
        let known = self.known();
        // Use the owners' shard count, and not this node's, so that the key finds its owner even if the counts differ.
        known.holders[shard_of(key, known.owners.count()) as usize].clone()
    }

    pub fn own(&self, shard: u32) -> &watch::Sender<Option<Shard>> {
        &self.own[shard as usize]
    }

    pub fn count_own(&self) -> usize {
        self.own.iter().filter(|own| own.borrow().is_some()).count()
    }

    pub fn set_own(&self, shard: u32, own: Option<Shard>) {
        self.own(shard).send_replace(own);
        self.changes.send_modify(|count| *count += 1);
    }

    pub fn set_owners(&self, owners: Owners, nodes: &Configuration) {
        let holder = |(Owner { node, .. }, token): (Owner, Index)| {
            let node_name = nodes.get(node).map_or_else(|| node.to_string(), |known| known.name.clone());
            Arc::new(Holder { node, node_name, fencing_token: token.0 })
        };
        let holders = (0..owners.count()).map(|shard| owners.of(shard).map(holder)).collect();
        self.known.store(Arc::new(KnownOwners { owners, holders }));
        self.owner_changes.send_replace(());
        self.changes.send_modify(|count| *count += 1);
    }

    /// Waits until `check` returns a value for the current owners.
    pub async fn wait_for<T>(&self, check: impl Fn(&Owners) -> Option<T>) -> T {
        self.check_on_each_change(self.owner_changes.subscribe(), check).await
    }

    /// Like [`Table::wait_for`], for a `check` that also reads the own shards.
    pub async fn wait_for_own<T>(&self, check: impl Fn(&Owners) -> Option<T>) -> T {
        self.check_on_each_change(self.changes.subscribe(), check).await
    }

    async fn check_on_each_change<T, C>(
        &self,
        mut changes: watch::Receiver<C>,
        check: impl Fn(&Owners) -> Option<T>,
    ) -> T {
        loop {
            if let Some(found) = check(&self.known().owners) {
                return found;
            }
            // The sender lives in `self`.
            let _ = changes.changed().await;
        }
    }
}

/// The tables of one node. A table refers to its node through its shards, so strong references would form a cycle.
#[derive(Default)]
pub(in crate::services) struct Tables(Mutex<Vec<Weak<Table>>>);

impl Tables {
    pub(super) fn add(&self, table: &Arc<Table>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(table));
    }

    pub(super) fn all(&self) -> Vec<Arc<Table>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().filter_map(Weak::upgrade).collect()
    }
}
