//! The entry points of the library: `Cluster::builder`, `Cluster::from_env` and `ClusterBuilder::start`.
//!
//! The start runs the extensions, validates the settings, and then starts the *driver* (the node's event loop and
//! threads) with the built-in *services* (locks, keys, tasks and messages).

use std::sync::Arc;

use crate::cluster::Cluster;
use crate::discovery::BoxFuture;
use crate::driver;
use crate::error::StartError;
use crate::services::Services;
use crate::settings;
use crate::settings::builder::ClusterBuilder;
use crate::status::ProblemKind;

/// # Start a node
impl Cluster {
    /// Describes a node. Nodes with the same cluster id form one cluster. Nodes with other cluster ids are refused.
    ///
    /// Two clusters that were bootstrapped separately do not merge, even if they share their cluster id and cluster
    /// key, because Raft gives each cluster a unique identity. A new node joins the cluster that its seeds belong to.
    /// If the seeds belong to two clusters, the node waits and reports the two identities. Nodes that run without Raft
    /// have no cluster identity, so they list the members of both clusters.
    pub fn builder(cluster_id: impl Into<String>) -> ClusterBuilder {
        ClusterBuilder::new(cluster_id.into())
    }

    /// Describes a node by environment variables, so that all nodes can run the same program.
    /// [`settings::variables`] lists them. A node needs `SLIMCLUSTER_CLUSTER`, `SLIMCLUSTER_NODES`, `SLIMCLUSTER_DATA`
    /// and `SLIMCLUSTER_SEEDS`. For `SLIMCLUSTER_TRANSPORT=quic`, call `slimcluster_quic::from_env` instead.
    ///
    /// White space and quotes around a value do not count, and an empty value counts as missing. `yes`, `on` and `1`
    /// mean `true`. A path may begin with `~`.
    ///
    /// Under `cargo run`, a debug build needs no variable. It runs as a single node, with its data in `.slimcluster`
    /// beside its `Cargo.toml`. That does not hold in Kubernetes, or if any variable begins with `SLIMCLUSTER_`.
    ///
    /// ```no_run
    /// # use slimcluster::prelude::*;
    /// # async fn example() -> slimcluster::Result<()> {
    /// let cluster = Cluster::from_env()?.start().await?;
    /// cluster.serve_app("127.0.0.1:8081", async { Ok(cluster.ops_router()) }).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error names a wrong variable with its value and the remedy, or all that are missing.
    pub fn from_env() -> Result<ClusterBuilder, StartError> {
        settings::builder_from_env()
    }

    /// Like [`Cluster::from_env`], but the variables come from elsewhere, for example from a command line.
    ///
    /// # Errors
    /// Like [`Cluster::from_env`].
    pub fn from_variables(variable: impl Fn(&'static str) -> Option<String>) -> Result<ClusterBuilder, StartError> {
        settings::builder_from(variable)
    }
}

impl ClusterBuilder {
    /// Starts the node. It forms or joins its cluster in the background, as [`Cluster::status`] shows.
    ///
    /// # Start before the network
    ///
    /// An IP address or a DNS name may become available only after the process has started, as with DHCP, a VPN or a
    /// new DNS record. The node logs what is missing, and behaves as follows:
    ///
    /// * If the DNS record of the advertised host name is missing, the node waits up to 30 s, and then fails to start.
    /// * The same holds for the address or host name to bind, for cluster traffic, HTTP or the etcd API.
    /// * Without a network from which to detect the advertised address, the node waits up to 30 s, and then starts with
    ///   the best address that it has. [`ClusterBuilder::advertise`] says what happens if that address is wrong.
    /// * If the nodes find each other by multicast, and all network interfaces are missing, the node waits up to 30 s.
    ///   It then fails to start, unless the host has at least a bridge interface.
    /// * If one of several interfaces for multicast is missing, the node starts, and uses the interface within 2 s
    ///   after it appears.
    /// * If a seed or its DNS record is missing, the node starts, and keeps retrying the seed.
    ///
    /// A new IPv6 address counts as missing until the operating system has finished checking it for duplicates.
    ///
    /// # Errors
    /// The error names the wrong value and the remedy. Nothing runs.
    pub async fn start(self) -> Result<Cluster, StartError> {
        self.start_boxed().await
    }

    /// The box keeps this body from being compiled again in each calling crate; see `boxed.rs`.
    fn start_boxed(mut self) -> BoxFuture<'static, Result<Cluster, StartError>> {
        Box::pin(async move {
            slimcluster_wal::fsync::warn_with(|warning| crate::log!(WARN, "{warning}"));
            // Each extension calls `start` again for the remaining ones. The outermost call takes this list, so that
            // each extension is attached only once.
            let to_attach = std::mem::take(&mut self.extensions.to_attach);
            let cluster = match self.extensions.to_start.pop_front() {
                Some(extension) => extension.start_node(self).await.map_err(StartError::of_extension)?,
                None => self.start_driver().await?,
            };
            for extension in to_attach {
                let attached = tokio::select! {
                    biased;
                    () = cluster.stopped() => break,
                    attached = async { extension.attach(cluster.unowned()).await } => attached,
                };
                if let Err(error) = attached {
                    cluster.shutdown().await;
                    return Err(StartError::of_extension(error));
                }
            }
            Ok(cluster)
        })
    }

    async fn start_driver(self) -> Result<Cluster, StartError> {
        // This rewords errors, so that they name the variables if the settings came from there.
        let naming = self.naming();
        let (settings, plug_ins) = self.finish().map_err(|error| naming.reword(error))?;
        let services = Arc::<Services>::default();
        let text = || "this program makes no backups, although it has a key for them".to_owned();
        // Report a health problem if the operator expects backups, and no extension makes them.
        services.reported.set(ProblemKind::NoBackups, settings.lacks_backups.then(text));
        #[cfg(feature = "http")]
        let ops_port = settings.ops.map(crate::http::OpsPort::bind).transpose()?;
        let started = driver::start(settings, plug_ins, Arc::clone(&services), |shared| Cluster::new(shared, services));
        let cluster = started.await.map_err(|error| naming.reword(error))?;
        #[cfg(feature = "http")]
        {
            cluster.answer_other_nodes();
            if let Some(Err(error)) = ops_port.map(|port| port.serve(&cluster)) {
                cluster.shutdown().await;
                return Err(StartError::of_extension(error));
            }
        }
        Ok(cluster)
    }
}
