//! The common parts of both systems. Their pushers and workers run in the process of the benchmark.

use std::sync::Arc;

use super::flow::Flow;
use crate::cluster::Result;
use crate::load::Client;

pub const WORKERS: usize = 4;
/// The most jobs that a worker holds. A claim of the agent gives no more.
pub const BATCH: usize = 128;

/// A failure of a task.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The running servers of one system, with one queue. Dropping this value stops them.
pub trait Broker {
    async fn pushers(&self, count: usize) -> Result<Vec<impl Client>>;

    /// The worker finishes each job at once, and ends only if it fails.
    async fn worker(&self, number: usize, flow: Arc<Flow>) -> Result<impl Future<Output = Failure> + Send + 'static>;

    /// The jobs that wait, as the system itself counts them.
    async fn waiting(&self) -> Result<u64>;
}
