//! Starts the nodes of a test, and makes their faults.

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
use crate::boxed::SyncBoxFuture;
use crate::discovery::BoxFuture;
use crate::driver::Request;
use crate::error::{BoxError, StartError};
use crate::time::Time;
use crate::{Cluster, ClusterBuilder, Raft, Swim, Wal};

/// Only a cluster that cannot work takes so long, even on a busy machine.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// Each node has five threads.
const NODES_MAX: usize = 15;
/// A wiped node gets the vote of its former self after this time.
const REPLACE_AFTER: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// Several nodes in this process. They have the numbers 0, 1, 2 and so on, and the names `n0`, `n1`, `n2`.
///
/// `test[0]` is the value that the setup has returned for node 0, such as a [`Replicated`](crate::Replicated) or a
/// router. After a crash it is still there, and answers like a stopped node. Dropping the cluster ends all nodes and
/// removes their data.
///
/// A request may take 30 s while its node can reach a majority, because the machine may be busy. On other nodes, it
/// fails after the usual 5 s. [`ClusterBuilder::request_timeout`] replaces both times.
pub struct TestCluster<T> {
    nodes: Vec<(Cluster, T)>,
    plan: Plan<T>,
}

/// Everything that a start of a node needs.
struct Plan<T> {
    count: usize,
    settings: Box<dyn Fn(usize, ClusterBuilder) -> ClusterBuilder + Send + Sync>,
    setup: Arc<dyn Fn(Cluster) -> BoxFuture<'static, Result<T, BoxError>> + Send + Sync>,
    network: Network,
    timeouts: Arc<Timeouts>,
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
        let plan = Plan {
            count,
            settings: Box::new(settings),
            setup: Arc::new(move |cluster| Box::pin(setup(cluster))),
            timeouts: Timeouts::new(network.clone()),
            network,
            time: Arc::default(),
            data: tempfile::Builder::new().prefix("slimcluster-test-").tempdir()?,
        };
        // The setups run at the same time, because one may wait for the others.
        let mut starts: JoinSet<_> = (0..count).map(|node| plan.start(node)).collect();
        let mut nodes = Vec::new();
        while let Some(started) = starts.join_next().await {
            nodes.push(started.unwrap_or_else(|error| panic::resume_unwind(error.into_panic()))?);
        }
        nodes.sort_by_key(|(node, _)| *node);
        let test = TestCluster { nodes: nodes.into_iter().map(|(_, started)| started).collect(), plan };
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
        self.nodes[node] = self.plan.start(node).await?.1;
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
        match fs::remove_dir_all(self.plan.directory(node)) {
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
        self.plan.network.cut().insert(port_of(node));
        Ok(())
    }

    /// Connects all nodes again.
    pub fn heal(&mut self) {
        self.plan.network.cut().clear();
    }

    fn checked(&self, node: usize) -> Result<&Cluster, TestError> {
        let found = self.nodes.get(node).map(|(cluster, _)| cluster);
        found.ok_or(TestError::NoSuchNode { node, count: self.nodes.len() })
    }

    /// The nodes that run and are not cut off, with their numbers.
    pub(super) fn connected(&self) -> Vec<(usize, Cluster)> {
        self.running(false)
    }

    pub(super) fn running(&self, is_cut: bool) -> Vec<(usize, Cluster)> {
        let cut = self.plan.network.cut();
        let all = self.nodes.iter().map(|(cluster, _)| cluster.clone()).enumerate();
        all.filter(|(node, cluster)| !cluster.is_stopped() && cut.contains(&port_of(*node)) == is_cut).collect()
    }

    pub(super) fn time(&self) -> &Arc<Time> {
        &self.plan.time
    }
}

impl<T> Plan<T> {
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
    node as u16 + 1
}

/// A paused clock does not move while the thread works.
pub(super) fn check_clock() -> Result<(), TestError> {
    let before = tokio::time::Instant::now();
    std::thread::sleep(Duration::from_micros(10));
    if before.elapsed().is_zero() { Err(TestError::PausedClock) } else { Ok(()) }
}

pub(super) fn ready(nodes: Vec<(usize, Cluster)>) -> SyncBoxFuture<'static, Result<usize, TestError>> {
    Box::pin(async move {
        let look = || {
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
            let leader = wait_for(began + PATIENCE, look).await.map_err(|reason| TestError::Unavailable { reason })?;
            // A status can be outdated, and a read cannot.
            let mut reads = Ok(());
            for (_, cluster) in &nodes {
                reads = reads.and(cluster.catch_up().await);
            }
            match reads {
                Ok(()) if look() == Ok(leader) => return Ok(leader),
                Err(error) if began.elapsed() >= PATIENCE => {
                    return Err(TestError::Unavailable { reason: error.to_string() });
                }
                _ => tokio::time::sleep(LOOK_EVERY).await,
            }
        }
    })
}

/// Returns the first success of `look`, or its error at the deadline. No single signal covers several nodes.
pub(super) async fn wait_for<T, E>(deadline: Instant, look: impl Fn() -> Result<T, E>) -> Result<T, E> {
    while Instant::now() < deadline {
        if let Ok(found) = look() {
            return Ok(found);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    look()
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
            let _ = cluster.shared().inbox.push(Request::Abort);
        }
        let began = Instant::now();
        while self.nodes.iter().any(|(cluster, _)| !cluster.is_stopped()) && began.elapsed() < PATIENCE {
            std::thread::sleep(LOOK_EVERY);
        }
    }
}

impl<T> fmt::Debug for TestCluster<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.nodes()).finish()
    }
}
