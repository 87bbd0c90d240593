//! `TestCluster`, which runs several nodes in one process, and injects faults: crashes, restarts, lost data and network
//! partitions.

use std::ops::Index;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, fs, io, panic};

use tempfile::TempDir;
use tokio::task::JoinSet;

use super::error::TestError;
use super::network::Network;
use super::timeouts::Timeouts;
use crate::base::boxed::SyncBoxFuture;
use crate::base::time::Time;
use crate::discovery::BoxFuture;
use crate::driver::Request;
use crate::error::{BoxError, StartError};
use crate::{Cluster, ClusterBuilder, Raft, Swim, Wal};

/// A generous timeout: only a cluster that cannot work exceeds it, even on a busy host.
pub(super) const TEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The limit is low, because each node has several threads.
const NODES_MAX: usize = 15;
/// A wiped node returns with a new id, and replaces its old id as a voter after this time.
const REPLACE_AFTER: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Several nodes in this process. They have the numbers 0, 1, 2 and so on, and the names `n0`, `n1`, `n2`.
///
/// `test[0]` is the value that the setup has returned for node 0, such as a [`Replicated`](crate::Replicated) or a
/// router. After a crash it is still there, and answers like a stopped node. Dropping the cluster ends all nodes and
/// removes their data.
///
/// A request may take 30 s while its node can reach a majority, because the machine may be busy. On a node without a
/// majority, a write fails as in production: with `NoLeader` (not applied) after at most 4 s, or with `Unknown`
/// (possibly applied) after 5 s. Once a partitioned node has declared the other nodes dead, it rejects operations
/// without waiting, even just after `heal()` or `restart`. Call `ready()` first, to wait until the node has
/// reconnected.
///
/// To test with your own timeout, set [`ClusterBuilder::request_timeout`] in `start_with`. That timeout then applies
/// with and without a majority.
pub struct TestCluster<T> {
    nodes: Vec<(Cluster, T)>,
    factory: NodeFactory<T>,
}

/// Everything that a start of a node needs.
struct NodeFactory<T> {
    count: usize,
    settings: Box<dyn Fn(usize, ClusterBuilder) -> ClusterBuilder + Send + Sync>,
    setup: Arc<dyn Fn(Cluster) -> BoxFuture<'static, Result<T, BoxError>> + Send + Sync>,
    network: Network,
    /// Chooses the request timeout of each node by the current faults.
    timeouts: Arc<Timeouts>,
    /// The clock that all nodes share, and that `advance` moves.
    time: Arc<Time>,
    data: TempDir,
}

impl<T: Send + 'static> TestCluster<T> {
    /// Starts `count` nodes, and waits until they are ready. `setup` does what your `main` does after the start of its
    /// node: it attaches state machines and starts tasks. It runs for each node, and again after each restart.
    ///
    /// # Errors
    /// `count` is not 1 to 15, a setup has failed, or the clock of tokio is paused.
    pub async fn start<F, Fut>(count: usize, setup: F) -> Result<Self, TestError>
    where
        F: Fn(Cluster) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<T, BoxError>> + Send + 'static,
    {
        TestCluster::start_with(count, |_, builder| builder, setup).await
    }

    /// Like [`TestCluster::start`]. `settings` may change the builder of each node, whose number it gets. A node with
    /// another transport cannot be cut off, and one with another storage cannot be wiped.
    ///
    /// # Errors
    /// Like [`TestCluster::start`], or a setting is wrong.
    pub async fn start_with<F, Fut>(
        count: usize,
        settings: impl Fn(usize, ClusterBuilder) -> ClusterBuilder + Send + Sync + 'static,
        setup: F,
    ) -> Result<Self, TestError>
    where
        F: Fn(Cluster) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<T, BoxError>> + Send + 'static,
    {
        if !(1..=NODES_MAX).contains(&count) {
            return Err(StartError::option("count", count, format!("a test cluster has 1 to {NODES_MAX} nodes")).into());
        }
        check_clock()?;
        let network = Network::default();
        let factory = NodeFactory {
            count,
            settings: Box::new(settings),
            setup: Arc::new(move |cluster| Box::pin(setup(cluster))),
            timeouts: Timeouts::new(network.clone()),
            network,
            time: Arc::default(),
            data: tempfile::Builder::new().prefix("slimcluster-test-").tempdir()?,
        };
        // The setups run at the same time, because one may wait for the others.
        let mut starts: JoinSet<_> = (0..count).map(|node| factory.start(node)).collect();
        let mut nodes = Vec::new();
        while let Some(started) = starts.join_next().await {
            nodes.push(started.unwrap_or_else(|error| panic::resume_unwind(error.into_panic()))?);
        }
        nodes.sort_by_key(|(node, _)| *node);
        let test = TestCluster { nodes: nodes.into_iter().map(|(_, started)| started).collect(), factory };
        ready(test.connected()).await?;
        Ok(test)
    }

    /// Starts a node again with its data, and runs its setup. A node that still runs stops in order first, as in a
    /// deployment. The call does not wait for the other nodes: [`TestCluster::ready`] does.
    ///
    /// # Errors
    /// There is no such node, or it did not start, or its setup has failed.
    pub async fn restart(&mut self, node: usize) -> Result<(), TestError> {
        self.checked(node)?.shutdown().await;
        self.nodes[node] = self.factory.start(node).await?.1;
        Ok(())
    }
}

impl<T> TestCluster<T> {
    /// The node of this number.
    ///
    /// # Panics
    /// If there is no such node, like an index of a slice.
    pub fn node(&self, node: usize) -> &Cluster {
        &self.nodes[node].0
    }

    /// All nodes in their order, also those that have stopped.
    pub fn nodes(&self) -> impl Iterator<Item = &Cluster> + Clone {
        self.nodes.iter().map(|(cluster, _)| cluster)
    }

    /// The values that the setups have returned, in the order of the nodes.
    pub fn iter(&self) -> impl Iterator<Item = &T> + Clone {
        self.nodes.iter().map(|(_, value)| value)
    }

    /// Waits until all nodes that run and are not cut off have caught up with one leader. Returns its number.
    ///
    /// On a busy machine, the leader can change without a fault. Ask again each time that you need the leader.
    ///
    /// # Errors
    /// That has not happened within 30 s, for example because a majority is down.
    pub async fn ready(&self) -> Result<usize, TestError> {
        ready(self.connected()).await
    }

    /// Ends a node without a word to the others. Its tasks end, and its data stays. Tasks that the setup has spawned by
    /// itself continue.
    ///
    /// SlimCluster's own servers close within a second. The connections of your own server and axum's WebSocket tasks
    /// stay open, so make them exit when `Cluster::stopping` resolves.
    ///
    /// # Errors
    /// There is no such node.
    pub async fn crash(&mut self, node: usize) -> Result<(), TestError> {
        self.checked(node)?.abort().await;
        Ok(())
    }

    /// Crashes a node and deletes its data. After a restart, it gets everything from the others.
    ///
    /// # Errors
    /// There is no such node, or its directory cannot be removed.
    pub async fn wipe(&mut self, node: usize) -> Result<(), TestError> {
        self.crash(node).await?;
        match fs::remove_dir_all(self.factory.directory(node)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Cuts a node off from all others, until [`TestCluster::heal`]. It continues to run. HTTP is not affected.
    ///
    /// # Errors
    /// There is no such node.
    pub fn cut(&mut self, node: usize) -> Result<(), TestError> {
        self.checked(node)?;
        self.factory.network.cut().insert(port_of(node));
        Ok(())
    }

    /// Connects all nodes again.
    pub fn heal(&mut self) {
        self.factory.network.cut().clear();
    }

    fn checked(&self, node: usize) -> Result<&Cluster, TestError> {
        let found = self.nodes.get(node).map(|(cluster, _)| cluster);
        found.ok_or(TestError::NoSuchNode { node, count: self.nodes.len() })
    }

    /// The nodes that run and are not cut off, with their numbers.
    pub(super) fn connected(&self) -> Vec<(usize, Cluster)> {
        self.running(false)
    }

    /// The nodes that run and are cut off, with their numbers.
    pub(super) fn cut_off(&self) -> Vec<(usize, Cluster)> {
        self.running(true)
    }

    fn running(&self, is_cut: bool) -> Vec<(usize, Cluster)> {
        let cut = self.factory.network.cut();
        let all = self.nodes.iter().map(|(cluster, _)| cluster.clone()).enumerate();
        all.filter(|(node, cluster)| !cluster.is_stopped() && cut.contains(&port_of(*node)) == is_cut).collect()
    }

    pub(super) fn time(&self) -> &Arc<Time> {
        &self.factory.time
    }
}

impl<T> NodeFactory<T> {
    fn start(&self, node: usize) -> impl Future<Output = Result<(usize, (Cluster, T)), TestError>> + use<T> {
        let builder = Cluster::builder("test")
            .node_name(name_of(node))
            .transport(self.network.port(port_of(node)))
            .seeds((0..self.count).map(|node| format!("127.0.0.1:{}", port_of(node))))
            .membership(Swim::local())
            // With a mere number, the nodes would wait a second for further ones.
            .consensus(Raft::initial_names((0..self.count).map(name_of)).replace_after(REPLACE_AFTER))
            .storage(Wal::at(self.directory(node)))
            .varying_request_timeout(self.timeouts.of_port(port_of(node)))
            .handle_signals(false);
        let builder = (self.settings)(node, builder).in_test(Arc::clone(&self.time));
        let setup = Arc::clone(&self.setup);
        let timeouts = Arc::clone(&self.timeouts);
        async move {
            let cluster = builder.start().await?;
            timeouts.on_start(port_of(node), &cluster);
            match setup(cluster.clone()).await {
                Ok(value) => Ok((node, (cluster, value))),
                Err(error) => {
                    cluster.abort().await;
                    Err(TestError::Setup { node, error })
                }
            }
        }
    }

    fn directory(&self, node: usize) -> PathBuf {
        self.data.path().join(name_of(node))
    }
}

fn name_of(node: usize) -> String {
    format!("n{node}")
}

fn port_of(node: usize) -> u16 {
    // The memory network refuses port 0.
    node as u16 + 1
}

/// Fails if tokio's clock is paused. Such a clock does not advance during a blocking sleep.
pub(super) fn check_clock() -> Result<(), TestError> {
    let before = tokio::time::Instant::now();
    std::thread::sleep(Duration::from_micros(10));
    if before.elapsed().is_zero() { Err(TestError::PausedClock) } else { Ok(()) }
}

/// Waits until all these nodes have caught up with one leader, and returns its number.
pub(super) fn ready(nodes: Vec<(usize, Cluster)>) -> SyncBoxFuture<'static, Result<usize, TestError>> {
    Box::pin(async move {
        let check = || {
            let leading = nodes.iter().find(|(_, cluster)| cluster.is_leader());
            for (_, cluster) in &nodes {
                let status = cluster.status();
                let follows =
                    leading.is_some_and(|(_, led)| status.leader.as_ref().is_some_and(|it| it.id == led.node_id()));
                if !follows || !status.ready || status.waiting().is_some() {
                    return Err(format!("{}: {}", cluster.node_name(), status.why_no_leader()));
                }
            }
            leading.map(|(node, _)| *node).ok_or_else(|| "all nodes are down or cut off".to_owned())
        };
        let began = Instant::now();
        loop {
            let leader =
                wait_for(began + TEST_TIMEOUT, check).await.map_err(|reason| TestError::Unavailable { reason })?;
            // The status may be outdated, so confirm it with a linearizable read on each node.
            let mut reads = Ok(());
            for (_, cluster) in &nodes {
                reads = reads.and(cluster.catch_up().await);
            }
            match reads {
                Ok(()) if check() == Ok(leader) => return Ok(leader),
                Err(error) if began.elapsed() >= TEST_TIMEOUT => {
                    return Err(TestError::Unavailable { reason: error.to_string() });
                }
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    })
}

/// Polls `check` until it succeeds, or returns its error at the deadline. It polls because no single notification
/// covers several nodes.
pub(super) async fn wait_for<T, E>(deadline: Instant, check: impl Fn() -> Result<T, E>) -> Result<T, E> {
    while Instant::now() < deadline {
        if let Ok(found) = check() {
            return Ok(found);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    check()
}

impl<T> Index<usize> for TestCluster<T> {
    type Output = T;

    fn index(&self, node: usize) -> &T {
        &self.nodes[node].1
    }
}

/// The nodes must end before their directories are removed. They have threads of their own, so this one may block.
impl<T> Drop for TestCluster<T> {
    fn drop(&mut self) {
        for cluster in self.nodes() {
            // The push fails only if the node has already stopped.
            let _ = cluster.shared().inbox().push(Request::Abort);
        }
        let began = Instant::now();
        while self.nodes.iter().any(|(cluster, _)| !cluster.is_stopped()) && began.elapsed() < TEST_TIMEOUT {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl<T> fmt::Debug for TestCluster<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.nodes()).finish()
    }
}
