//! Serves the routes for operators (health checks, metrics and the dashboard) on a separate port, the *ops port*.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use axum::{Extension, Router};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::net::{TcpListener, ToSocketAddrs};
use tokio::sync::oneshot;

use crate::base::boxed::SyncBoxFuture;
use crate::driver::{Shared, StopPhase};
use crate::http::server::serve::{bind, serve_until};
use crate::settings::variables::OPS;
use crate::status::OPS_TAG;
use crate::transport::ip::bindable;
use crate::{Cluster, Result, StartError, log};

/// Marks a request that has arrived on this port.
#[derive(Clone, Copy)]
pub(super) struct OnOpsPort;

/// The port that `SLIMCLUSTER_OPS` opens. It belongs to the process, so it outlasts a node that restarts, as after a
/// wait for the backup target. Of several running nodes, the first one serves it.
pub(crate) struct OpsPort {
    address: SocketAddr,
    listener: std::net::TcpListener,
    node: Mutex<Weak<Shared>>,
}

impl OpsPort {
    /// Call this before the node starts, because a node that has joined would have to leave again.
    pub fn bind(address: SocketAddr) -> Result<Arc<OpsPort>, StartError> {
        static BOUND: Mutex<Vec<Arc<OpsPort>>> = Mutex::new(Vec::new());
        let mut bound = BOUND.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(port) = bound.iter().find(|port| port.address == address) {
            return Ok(Arc::clone(port));
        }
        let listener = std::net::TcpListener::bind(bindable(address)).map_err(|error| {
            let remedy = format!("it cannot be bound: {error}; give an address of this host and a port that is free");
            StartError::option(OPS.name, address, remedy)
        })?;
        let port = Arc::new(OpsPort { address, listener, node: Mutex::default() });
        bound.push(Arc::clone(&port));
        Ok(port)
    }

    pub fn serve(&self, cluster: &Cluster) -> Result<()> {
        let mut node = self.node.lock().unwrap_or_else(PoisonError::into_inner);
        if node.upgrade().is_some_and(|running| !running.stop().has_reached(StopPhase::Ended)) {
            return Ok(());
        }
        *node = Arc::downgrade(cluster.shared());
        let listener = self.listener.try_clone()?;
        listener.set_nonblocking(true)?;
        let server = cluster.ops_server(listener.local_addr()?, Router::new())?;
        // The program may have no runtime yet, or one that ends after the start.
        let serve = move || -> io::Result<()> {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                server(TcpListener::from_std(listener)?).await;
                Ok(())
            })
        };
        let serve = move || serve().unwrap_or_else(|error| log!(WARN, "the port of {OPS} is not served: {error}"));
        std::thread::Builder::new().name("ops-port".to_owned()).spawn(serve)?;
        Ok(())
    }
}

/// # Serve: a port for operators
impl Cluster {
    /// Serves [`Cluster::ops_router`] and the routes in `more` at `address`, in the background, until the node has
    /// stopped. Returns the bound address. For `more`, give [`Cluster::admin_router`], or `Router::new()`.
    ///
    /// The status and the metrics need no API token on this port, so keep it from the public. The variable
    /// `SLIMCLUSTER_OPS` opens such a port in any program, without `more`.
    ///
    /// The other members learn the address as [`Member::ops`](crate::Member::ops), which takes up to 64 bytes of the
    /// [tags](crate::ClusterBuilder::tag).
    /// Routes in `more` that hold a `Cluster` keep the node running, as every handle does. Like [`Cluster::serve`],
    /// this call waits for an address that does not exist yet.
    ///
    /// ```no_run
    /// # async fn example(cluster: slimcluster::Cluster, app: axum::Router) -> slimcluster::Result<()> {
    /// cluster.serve_ops("0.0.0.0:9090", cluster.admin_router()).await?;
    /// cluster.serve("0.0.0.0:8081", app).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) if the address cannot be bound, and [`Error::Tag`](crate::Error::Tag) if the
    /// tags have no room for it. Nothing is served, and the node continues.
    pub async fn serve_ops(&self, address: impl ToSocketAddrs + Display, more: Router) -> Result<SocketAddr> {
        let listener = bind(&address, self.stopping()).await.map_err(|error| {
            let remedy = crate::os::descriptors::remedy(&error)
                .unwrap_or("give an address of this host and a port that is free");
            io::Error::new(
                error.kind(),
                format!("the address {address} for operators cannot be bound: {error}; {remedy}"),
            )
        })?;
        let bound = listener.local_addr()?;
        tokio::spawn(self.ops_server(bound, more)?(listener));
        Ok(bound)
    }

    /// Advertises the port, and returns the function that serves it.
    fn ops_server(
        &self,
        bound: SocketAddr,
        more: Router,
    ) -> Result<impl FnOnce(TcpListener) -> BoxFuture<'static, ()> + Send + use<>> {
        let node = self.node_name();
        match reachable(bound, self.self_node().address) {
            Some(advertised) => {
                // Gossip spreads the node's tags to the other members.
                self.tag(OPS_TAG, &advertised.to_string())?;
                log!(INFO, node, "serving operators on {bound}, advertised as {advertised}");
            }
            None => log!(INFO, node, "serving operators on {bound}"),
        }
        // Unlike a merge, a fallback does not panic if `more` has some of the same paths.
        let app = self.unowned().ops_router().fallback_service(more).layer(Extension(OnOpsPort));
        let shared = Arc::clone(self.shared());
        // Serve until the very end, so that health checks get responses during the whole shutdown.
        let ended = async move { shared.stop().reached(StopPhase::Ended).await };
        Ok(|listener| serve_until(listener, app, ended).boxed())
    }

    /// Runs `work`, and serves [`Cluster::ops_router`] at `SLIMCLUSTER_HTTP` meanwhile, if the node has read that
    /// variable. An [`Extension`](crate::Extension) that delays the start needs this, or Kubernetes ends the process.
    /// `/readyz` fails meanwhile, because the routes of the program are missing.
    pub async fn serve_ops_during<T>(&self, work: impl Future<Output = T>) -> T {
        let Some(address) = &self.shared().settings().http else { return work.await };
        let (working, done) = oneshot::channel::<()>();
        let worked = async {
            let _working = working;
            work.await
        };
        tokio::join!(self.serve_ops_until(address, done), worked).1
    }

    fn serve_ops_until<'a>(&'a self, address: &'a str, done: oneshot::Receiver<()>) -> SyncBoxFuture<'a, ()> {
        Box::pin(async move {
            // The future that ends the wait for a missing address is ready at once, so this binds without waiting.
            match bind(&address, async {}).await {
                // `None`: no routes of the program follow here, so requests for other paths get a 503 at once.
                Ok(listener) => serve_until(listener, self.starting_router(None), async { drop(done.await) }).await,
                Err(error) => {
                    log!(INFO, node = self.node_name(), "{address} answers no health checks now: {error}")
                }
            }
        })
    }
}

/// The address at which the peers of a node at `own` reach a listener at `bound`, if they can.
fn reachable(bound: SocketAddr, own: SocketAddr) -> Option<SocketAddr> {
    let ip = if bound.ip().is_unspecified() { own.ip() } else { bound.ip() };
    let is_local_only = ip.is_loopback() && !own.ip().is_loopback();
    let lacks_ipv6 = bound.is_ipv4() && ip.is_ipv6();
    if is_local_only || lacks_ipv6 { None } else { Some(SocketAddr::new(ip, bound.port())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_that_peers_reach_is_advertised() {
        for (bound, own, expected) in [
            ("0.0.0.0:9", "10.0.0.1:1", Some("10.0.0.1:9")),
            ("[::]:9", "[fd00::1]:1", Some("[fd00::1]:9")),
            ("10.1.0.1:9", "10.0.0.1:1", Some("10.1.0.1:9")),
            ("127.0.0.1:9", "127.0.0.1:1", Some("127.0.0.1:9")),
            ("127.0.0.1:9", "10.0.0.1:1", None),
            ("0.0.0.0:9", "[fd00::1]:1", None),
        ] {
            let advertised = reachable(bound.parse().unwrap(), own.parse().unwrap());
            assert_eq!(advertised.map(|address| address.to_string()).as_deref(), expected, "{bound} on {own}");
        }
    }
}
