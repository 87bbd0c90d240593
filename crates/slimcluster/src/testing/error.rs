//! The errors of a test cluster.

use std::time::Duration;

use crate::error::{BoxError, StartError};

/// Why a step of a test has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TestError {
    /// The clock of tokio is paused. Every timer of the test would fire while the nodes work on their own threads.
    #[error("tokio's clock is paused, and the nodes need real time: remove start_paused, and call advance(..) instead")]
    PausedClock,
    /// The cluster has no node of this number.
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
    /// The setup of a node has returned an error.
    #[error("the setup of node {node} has failed: {error}")]
    Setup {
        /// The number of the node.
        node: usize,
        /// The error of the setup.
        error: BoxError,
    },
    /// The cluster does not work, for example because a majority is down or cut off.
    #[error("the cluster does not work: {reason}")]
    Unavailable {
        /// The reason, in plain words.
        reason: String,
    },
    /// The time cannot be advanced so far.
    #[error("the time cannot advance by {time:?}: all steps together may have {time_max:?}")]
    TooFar {
        /// The step.
        time: Duration,
        /// The limit for the sum of all steps.
        time_max: Duration,
    },
    /// A data directory could not be made or removed.
    #[error("the temporary directory cannot be used: {0}")]
    Io(#[from] std::io::Error),
}
