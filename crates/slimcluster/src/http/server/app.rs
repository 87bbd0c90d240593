//! `Cluster::serve_app`: opens the HTTP port at once, and switches to the application's routes when its setup has built
//! them. Until then, the routes of `starting.rs` respond, so that health checks pass during a long setup.

use std::fmt::Display;
use std::io;

use axum::Router;
use axum::extract::Request;
use futures_util::FutureExt as _;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tower::{ServiceExt as _, service_fn};

use super::serve::bind;
use super::starting::LateRoutes;
use crate::base::spawn::boxed;
use crate::{BoxError, Cluster, Error, ExtensionError, Result};

/// # Serve: with a setup that takes time
impl Cluster {
    /// Runs the setup of your program, and then [serves](Cluster::serve) the routes that it returns. The address is
    /// `SLIMCLUSTER_HTTP` if the node has read that variable, and `default_address` otherwise.
    ///
    /// A setup may wait long for other nodes, for an import or for migrations. Meanwhile the port serves
    /// [`Cluster::ops_router`]: `/livez` answers 200, and `/readyz` 503. Merge that router into your routes to keep it
    /// afterwards. Requests for your own paths wait up to 5 s for the setup if the node has a cluster, and get 503
    /// otherwise. SIGTERM or Ctrl-C drops the setup, and the call returns `Ok`.
    ///
    /// A request that has waited 5 s gets 503 too. The wait helps behind a load balancer that never asks `/readyz`,
    /// such as the free nginx. Probes never wait.
    ///
    /// ```no_run
    /// # async fn example(cluster: slimcluster::Cluster) -> slimcluster::Result<()> {
    /// let setup = async {
    ///     let _turn = cluster.lock("setup").acquire().await?;
    ///     Ok(axum::Router::new().merge(cluster.ops_router()))
    /// };
    /// cluster.serve_app("127.0.0.1:3000", setup).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// Like [`Cluster::serve`], or the error of the setup, for [`Error::downcast_ref`]. The node is stopped, too.
    pub async fn serve_app(
        &self,
        default_address: impl Display,
        setup: impl Future<Output = Result<Router, BoxError>>,
    ) -> Result<()> {
        let address = self.shared().settings().http.clone().unwrap_or_else(|| default_address.to_string());
        let (app, late_routes) = watch::channel(None);
        let mut server = self.spawn_server(address, late_routes);
        let built = tokio::select! {
            built = setup => Some(built),
            () = self.stopping() => None,
        };
        let mut result = Ok(());
        match built {
            // `with_state` prepares the routes once, instead of for each request.
            Some(Ok(routes)) => drop(app.send_replace(Some(routes.with_state(())))),
            // Report an error only outside a shutdown, which makes the setup's calls fail anyway.
            Some(Err(error)) if !self.is_stopping() => {
                result = Err(setup_error(error));
                // The setup has failed. Stop the node, which also ends the server.
                self.shared().request_stop();
            }
            _ => {}
        }
        // Without routes, this ends the wait of the early requests.
        drop(app);
        server.join_next().await.transpose().map_err(io::Error::other)?.transpose()?;
        result
    }

    /// The server has its own task, because some SQL drivers block the setup's task while they run migrations. `app`
    /// gets the application's routes once the setup has built them.
    fn spawn_server(&self, address: String, app: LateRoutes) -> JoinSet<Result<()>> {
        let starting = self.starting_router(Some(app.clone()));
        // Each request goes to the application's routes if they exist by now, and to the starting routes otherwise.
        let answer = move |request: Request| app.borrow().as_ref().unwrap_or(&starting).clone().oneshot(request);
        let routes = Router::new().fallback_service(service_fn(answer));
        let cluster = self.clone();
        let served = async move {
            match bind(&address, cluster.stopping()).await {
                // A stop has ended the wait for the address. `serve_with` then only runs the node's graceful shutdown.
                Err(_) if cluster.is_stopping() => cluster.serve_with(async { io::Result::Ok(()) }).await,
                bound => cluster.serve_if_bound(address, bound, routes).await,
            }
        };
        JoinSet::from_iter([boxed(served)])
    }

    fn is_stopping(&self) -> bool {
        self.stopping().now_or_never().is_some()
    }
}

/// Wraps the error of the setup. `main` prints only the text of its error, so this appends the missing causes to it.
fn setup_error(error: BoxError) -> Error {
    let causes = std::iter::successors(error.source(), |cause| cause.source()).map(ToString::to_string);
    let add = |text: String, cause: String| if text.contains(&cause) { text } else { format!("{text}: {cause}") };
    let text = causes.fold(error.to_string(), add);
    crate::error::extension::with_text(ExtensionError::internal(error), text).into()
}
