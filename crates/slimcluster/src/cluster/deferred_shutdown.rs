//! `Cluster::defer_shutdown`, with which a worker lets a shutdown wait for its running jobs.
//!
//! `driver/stop.rs` has that wait, and the phases after it.

use std::time::Duration;

use crate::Cluster;

/// A worker that a shutdown waits for. Dropping this value says that its jobs have ended.
#[derive(Debug)]
#[must_use = "a shutdown waits only as long as this value exists"]
#[non_exhaustive]
pub struct DeferredShutdown {
    /// This handle does not keep the node running.
    cluster: Cluster,
}

/// # For extensions: work that a shutdown waits for
impl Cluster {
    /// Makes a shutdown wait until the returned value is dropped, for at most the
    /// [`job_grace_period`](crate::ClusterBuilder::job_grace_period). The workers of `slimcluster-queue` use this.
    pub fn defer_shutdown(&self) -> DeferredShutdown {
        self.shared().stop().workers.send_modify(|count| *count += 1);
        DeferredShutdown { cluster: self.unowned() }
    }
}

impl DeferredShutdown {
    /// The longest time that a shutdown waits: the node's
    /// [`job_grace_period`](crate::ClusterBuilder::job_grace_period).
    pub fn grace_period(&self) -> Duration {
        self.cluster.shared().settings().job_grace_period
    }

    /// Waits until the worker must take no new job. Without a grace period, this is [`Cluster::stopping`].
    ///
    /// # Cancel safety
    /// Dropping the future has no effect.
    pub async fn requested(&self) {
        let mut awaits_workers = self.cluster.shared().stop().awaits_workers.subscribe();
        tokio::select! {
            _ = awaits_workers.wait_for(|awaits| *awaits) => {}
            () = self.cluster.stopping() => {}
        }
    }
}

impl Drop for DeferredShutdown {
    fn drop(&mut self) {
        self.cluster.shared().stop().workers.send_modify(|count| *count -= 1);
    }
}
