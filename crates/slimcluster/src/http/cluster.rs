//! Leader delegation for [`Cluster`].

use std::sync::Arc;

use axum::extract::Request;
use tokio::sync::watch;

use super::delegate::DelegateToLeader;
use super::leader_view::{LeaderSource, LeaderView};
use crate::driver;
use crate::{Cluster, Status};

impl Cluster {
    /// Returns a tower layer that forwards a request to the leader if `selects` returns true for it.
    ///
    /// Use it for handlers that should run on only one node. Two nodes may still run them at the same time, because a
    /// leader that was cut off may believe that it leads. If something must not happen twice, use
    /// [`Replicated`](crate::Replicated), which works on every node.
    ///
    /// ```
    /// # async fn example(cluster: slimcluster::Cluster) {
    /// use axum::{Router, routing::post};
    ///
    /// let app: Router = Router::new()
    ///     .route("/reports", post(|| async { "made on the leader" }))
    ///     .layer(cluster.delegate_to_leader(|request| request.uri().path().starts_with("/reports")));
    /// # }
    /// ```
    pub fn delegate_to_leader(&self, selects: impl Fn(&Request) -> bool + Send + Sync + 'static) -> DelegateToLeader {
        DelegateToLeader::new(Arc::new(NodeSource(Arc::clone(self.shared()))), selects)
    }
}

/// Holds no [`Cluster`], because a layer must not keep the node running.
struct NodeSource(Arc<driver::Shared>);

impl LeaderSource for NodeSource {
    fn leader_view(&self) -> LeaderView {
        let view = self.0.view.load();
        let Status { uuid, leader, .. } = &view.status;
        let waiting = view.status.waiting().map(str::to_owned);
        LeaderView { cluster: *uuid, own: view.own, leader: leader.clone(), waiting }
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }
}
