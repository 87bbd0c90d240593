//! The state of all services of one node. The application's handles share it with the event loop.

use super::keys::KeyState;
use super::limits::BuiltInLimits;
use super::locks::LockState;
use super::messages::Topics;
use super::owner::ProcessOwner;
use super::rates::Budgets;
use super::replicas::Replicas;
use super::reported::Reported;
use super::shards::Tables;
use super::tasks::TaskState;
use crate::metrics::Sources;

/// No field refers to a [`Cluster`](crate::Cluster), because that cycle would keep a stopped node in memory. There are
/// two exceptions. The application's handlers in `topics` are dropped when the node stops, and the entries of `tables`
/// are removed by their handles.
#[derive(Default)]
pub(crate) struct Services {
    /// The identity under which this process holds locks.
    pub(super) owner: ProcessOwner,
    pub(super) locks: LockState,
    pub(super) keys: KeyState,
    pub(super) tasks: TaskState,
    pub(super) shards: Tables,
    /// The permits that this process has fetched for each rate limit.
    pub(super) budgets: Budgets,
    /// The subscriptions and request handlers for messages between nodes.
    pub(super) topics: Topics,
    /// The usage of the limits on keys, locks and rate limits, for the health problem `near_limit`.
    pub(super) limits: BuiltInLimits,
    /// The comparison of this node's state machines with those of its peers.
    pub(super) replicas: Replicas,
    /// The health problems that services, extensions and the application have reported.
    pub(crate) reported: Reported,
    /// The tables that extensions show in the metrics and the dashboard.
    pub(crate) tables: Sources,
}
