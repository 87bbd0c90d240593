//! The errors of a test cluster.

use std::time::Duration;

use crate::error::{BoxError, StartError};

/// Why a step of a test has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TestError {
    /// The clock of tokio is paused. Every timer of the test would fire while the nodes work on their own threads. Use
    /// `TestCluster::advance` instead of `start_paused`.
    #[error("tokio's clock is paused, and the nodes need real time: remove start_paused, and call advance(..) instead")]
    PausedClock,
    /// The cluster has no node of this number. The call had no effect.
    #[error("there is no node {node}: the {count} nodes have the numbers from 0 on")]
    NoSuchNode {
        /// The number.
        node: usize,
        /// How many nodes the cluster has.
        count: usize,
    },
    /// A node did not start, for example because of a wrong setting or a wrong number of nodes.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The setup of a node has returned an error. The node is not running.
    #[error("the setup of node {node} has failed: {error}")]
    Setup {
        /// The number of the node.
        node: usize,
        /// The error of the setup.
        error: BoxError,
    },
    /// The cluster does not work, for example because a majority is down or cut off. If `TestCluster::advance` returns
    /// this error, the clock may already have moved.
    #[error("the cluster does not work: {reason}")]
    Unavailable {
        /// The reason, in plain words.
        reason: String,
    },
    /// `TestCluster::advance` would move the clock beyond its limit. The call had no effect.
    #[error("the time cannot advance by {time:?}: all steps together may have {time_max:?}")]
    TooFar {
        /// The step.
        time: Duration,
        /// The limit for the sum of all steps.
        time_max: Duration,
    },
    /// The temporary data directory of a node could not be created or removed. The node is not running.
    #[error("the temporary directory cannot be used: {0}")]
    Io(#[from] std::io::Error),
}
