//! The calls with which an extension crate learns about its node: the memory limit, the data directory,
//! and the state machines in the cluster.

use std::sync::Arc;

use crate::Cluster;
use crate::memory::{ElasticCache, Limits, cache_size};

/// # For extensions: the resources of the node
impl Cluster {
    /// The [memory limit](crate::ClusterBuilder::memory_limit) in bytes that this node was given or has found. An
    /// extension sizes its caches by it.
    pub fn memory_limit(&self) -> Option<u64> {
        self.shared().memory().usage().map(|usage| usage.usable())
    }

    /// The absolute path of the data directory. `None` if the storage has none, like [`Memory`](crate::Memory).
    pub fn wal_directory(&self) -> Option<&std::path::Path> {
        self.shared().settings().data_directory.as_deref()
    }
}

/// The size of the cache for SQL databases: the [setting](crate::ClusterBuilder::sql_cache), or its default.
pub fn sql_cache_bytes(cluster: &Cluster) -> u64 {
    // The last argument is the memory that really exists, which caps the other two.
    cache_size(cluster.shared().settings().sql_cache, cluster.memory_limit(), Limits::of_system())
}

/// Lets the node shrink this cache before it warns of low memory or refuses data, and lets it grow again
/// afterwards. The node does not keep the cache alive. A repeated call changes nothing.
pub fn add_cache(cluster: &Cluster, cache: &Arc<dyn ElasticCache>) {
    cluster.shared().memory().add_cache(cache);
}

/// The names of the machines that list `variant` in [`variants`](crate::disk::DiskStateMachine::variants) on any
/// node, as far as this node knows. So a crate finds the machines of its kind that this node has not attached yet.
/// [`Cluster::watch_status`] announces each change.
pub fn machines_with(cluster: &Cluster, variant: &str) -> Vec<String> {
    // This program finds its on-disk machines by itself, so attaching one later must not cause the usual warning.
    cluster.shared().late_attach().on_disks_searched();
    cluster.shared().machines_with(variant)
}

/// The limit of this process for open descriptors (`ulimit -n`).
pub fn descriptor_limit() -> u64 {
    crate::os::descriptors::limit()
}

/// The bytes between the last measured use and the memory limit, if there is one.
pub fn free_memory(cluster: &Cluster) -> Option<u64> {
    cluster.shared().memory().usage().map(|usage| usage.usable().saturating_sub(usage.used))
}
