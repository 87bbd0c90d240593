//! Detects diverged replicas by comparing the in-memory state machines of all nodes, and reports states whose snapshot
//! cannot be loaded again.
//!
//! A *sample* has the digests of a node's states at one place in the log. The state machine host of the core decides
//! when to take one, and `slimcluster_core::machine::StateComparison` compares them. This service moves the samples
//! between the nodes.
//!
//! * `exchange` sends each sample to the peers, and shows the differences as health problems.
//! * `on_request` compares all states now, for an operator.
//! * `program` computes a hash that identifies this build.
//! * `snapshot_check` reports a state whose snapshot cannot be loaded again.

mod exchange;
#[cfg(feature = "http")]
mod on_request;
mod program;
mod snapshot_check;

pub(crate) use exchange::difference;
pub(super) use exchange::{Replicas, start};
pub(super) use snapshot_check::on_checked;
