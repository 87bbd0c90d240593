//! `Cluster::serve_with`, which runs a server of the application, and shuts it down together with the node.
//!
//! `driver/stop.rs` has the phases of that shutdown.

use std::future::pending;
use std::io;
use std::time::Duration;

use tokio::time::sleep;

use crate::base::boxed::SyncBoxFuture;
use crate::driver::{OwnServer, StopPhase};
use crate::{BoxError, Cluster, Error, Result, log};

/// # Serve: a server of your own
impl Cluster {
    /// Runs a server of your own, and stops the node after it. Let the server end with [`Cluster::stopping`].
    ///
    /// After SIGTERM, Ctrl-C or [`Cluster::shutdown`], a leader first hands its leadership over. Then `stopping()`
    /// resolves, and the server gets 3 s to finish its requests while the node still works. Then the node stops, and
    /// this function returns, all within ten seconds. A
    /// [`job_grace_period`](crate::ClusterBuilder::job_grace_period) comes before them. The node also stops if the
    /// server ends by itself.
    ///
    /// If the node's storage fails, the node shuts down gracefully, as if it had received SIGTERM, and this function
    /// returns the storage error. If the node is removed from the cluster, for example by `slimcluster remove`, it
    /// stops without waiting for the server to finish its requests.
    ///
    /// This function advertises no address. Call [`Cluster::advertise_http`] if other nodes forward requests to the
    /// server.
    ///
    /// ```no_run
    /// # async fn example(cluster: slimcluster::Cluster, app: axum::Router) -> slimcluster::Result<()> {
    /// let listener = tokio::net::TcpListener::bind("127.0.0.1:8081").await?;
    /// cluster.serve_with(axum::serve(listener, app).with_graceful_shutdown(cluster.stopping())).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Io`] with the error of the server. [`Error::Failed`] if the storage or consensus has failed: a
    /// supervisor should start the process again. The node is stopped, too.
    pub async fn serve_with<E: Into<BoxError>>(&self, server: impl IntoFuture<Output = Result<(), E>>) -> Result<()> {
        let shared = self.shared();
        let mut result = Ok(());
        // While this guard lives, a shutdown waits for the server before it stops the node.
        let running = OwnServer::new(shared);
        let served = async {
            result = server.await.map_err(|error| server_error(&*error.into()));
            drop(running);
            // The server has ended by itself, so stop the node. If a stop is already under way, it may still wait for
            // another server, and a second request must not cut that short. `ServersEnd` is the phase in which the
            // servers are asked to end.
            if !shared.stop().has_reached(StopPhase::ServersEnd) {
                shared.request_stop();
            }
            self.stopped().await;
        };
        tokio::select! {
            () = served => {}
            () = self.until_server_must_be_dropped() => {}
        }
        match shared.failure() {
            Some(reason) => Err(Error::Failed(reason.to_string())),
            None => Ok(result?),
        }
    }

    /// Resolves when a server that still runs must be dropped: shortly after the node has stopped, or when the shutdown
    /// has timed out.
    fn until_server_must_be_dropped(&self) -> SyncBoxFuture<'_, ()> {
        Box::pin(async move {
            let stopped = async {
                self.stopped().await;
                sleep(RESPONSE_GRACE_PERIOD).await;
            };
            tokio::select! {
                () = stopped => {}
                () = self.stop_after_failure() => {}
                () = self.stop_timed_out() => {
                    log!(
                        WARN,
                        node = self.node_name(),
                        "the node has not stopped in time"
                    );
                    self.shared().request_stop();
                }
            }
        })
    }

    /// Requests a stop once the storage or consensus has failed. Never returns.
    async fn stop_after_failure(&self) {
        let failed = self.shared().watch_failure().wait_for(Option::is_some).await.map(|reason| reason.clone());
        if let Ok(Some(reason)) = failed {
            log!(ERROR, node = self.node_name(), "stopping: {reason}");
        }
        self.shared().request_stop();
        pending().await
    }

    /// Resolves `STOP_MAX` after a shutdown has begun. `HandsOver` is its first phase.
    async fn stop_timed_out(&self) {
        self.shared().stop().reached(StopPhase::HandsOver).await;
        sleep(STOP_MAX).await;
    }
}

/// Some servers name the reason only in the source of their error.
fn server_error(error: &(dyn std::error::Error + 'static)) -> io::Error {
    let chain = || std::iter::successors(Some(error), |error| error.source());
    let kind = chain().find_map(|error| error.downcast_ref().map(io::Error::kind)).unwrap_or(io::ErrorKind::Other);
    let reasons: Vec<String> = chain().map(ToString::to_string).collect();
    io::Error::new(kind, format!("the server has failed: {}", reasons.join(": ")))
}

/// Supervisors often kill a process ten seconds after SIGTERM.
const STOP_MAX: Duration = Duration::from_millis(9_500);
/// The last answers may take this long after the node has stopped.
const RESPONSE_GRACE_PERIOD: Duration = Duration::from_millis(500);
