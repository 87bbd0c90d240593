//! Shares: the locks behind shared tasks. All processes that want them hold them in equal numbers, and a drained
//! node gives them away.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use super::lock::{Guard, Lock};
use crate::cluster::Cluster;
use crate::log;
use crate::services::hold::Hold;

/// How long the work may take to end when its node is drained.
const ENDS_WITHIN: Duration = Duration::from_secs(3);
/// How often a drained node looks for tasks that no other node wants.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// The pause after an attempt that the cluster has refused.
const PAUSE: Duration = Duration::from_secs(1);

pub(in crate::services) struct Share {
    lock: Lock,
    cluster: Cluster,
}

/// Dropping this value gives the share to the next process.
pub(in crate::services) struct HeldShare {
    guard: Guard,
    drained: watch::Receiver<bool>,
    /// A drained node has taken this share because no other one wanted it.
    was_drained: bool,
}

impl Cluster {
    pub(in crate::services) fn share(&self, name: String) -> Share {
        Share { lock: self.lock(name).shared_evenly(), cluster: self.clone() }
    }
}

impl Share {
    /// Waits until this process has the share. A drained node does not queue: it looks from time to time.
    pub async fn take(&self) -> HeldShare {
        let mut drained = self.cluster.shared().drained.subscribe();
        loop {
            let was_drained = *drained.borrow();
            let acquired = if was_drained {
                sleep(LOOK_EVERY).await;
                self.lock.try_acquire().await
            } else {
                tokio::select! {
                    () = async { drop(drained.wait_for(|drained| *drained).await) } => continue,
                    acquired = self.lock.acquire() => acquired.map(Some),
                }
            };
            match acquired {
                Ok(Some(guard)) => return HeldShare { guard, drained, was_drained },
                Ok(None) => {}
                Err(error) => {
                    log!(DEBUG, node = self.cluster.node_name(), "{:?} waits: {error}", self.lock);
                    sleep(PAUSE).await;
                }
            }
        }
    }
}

impl HeldShare {
    pub fn hold(&self) -> &Hold {
        &self.guard
    }

    /// Runs `work`. If the node is drained meanwhile, the hold is lost, and `work` has 3 s to end.
    pub async fn keep_during(&self, work: impl Future<Output = ()>) {
        let mut drained = self.drained.clone();
        let end = async {
            drop(drained.wait_for(|drained| *drained && !self.was_drained).await);
            self.guard.grant().warn();
            sleep(ENDS_WITHIN).await;
        };
        tokio::select! {
            () = work => {}
            () = end => {}
        }
    }
}
