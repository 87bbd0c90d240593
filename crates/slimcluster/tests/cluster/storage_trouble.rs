//! Nodes whose storage panics or hangs.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::common::{Command, Counter, LONG, status, within};
use slimcluster::discovery::BoxFuture;
use slimcluster::prelude::*;
use slimcluster::storage::{
    Baseline, Fetched, GroupId, KnownPeer, OpenOptions, Opened, Storage, StorageError, StorageReader, StorageWriter,
    Stored, Write,
};
use slimcluster::{ClusterBuilder, Discover, Durability, Index, MemoryNetwork, ProblemKind};
use slimcluster_harness::eventually;

type Hook = Arc<dyn Fn() + Send + Sync>;

/// A storage that calls a hook before each write and fetch.
struct Troubled {
    storage: Wal,
    on_write: Hook,
    on_fetch: Hook,
}

impl Storage for Troubled {
    fn open(&self, options: &OpenOptions) -> Result<Opened, StorageError> {
        let Opened { mut recovered, writer, reader, snapshots } = self.storage.open(options)?;
        // Keep only the last run, so that the node must read the others back.
        recovered.tail.drain(..recovered.tail.len().saturating_sub(1));
        let writer = Box::new(Writer(writer, Arc::clone(&self.on_write)));
        let reader = Arc::new(Reader(reader, Arc::clone(&self.on_fetch)));
        Ok(Opened { recovered, writer, reader, snapshots })
    }

    fn durability(&self) -> Durability {
        self.storage.durability()
    }

    fn describe(&self) -> String {
        self.storage.describe()
    }
}

struct Writer(Box<dyn StorageWriter>, Hook);

impl StorageWriter for Writer {
    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        self.1();
        self.0.write(batch)
    }

    fn full(&self) -> Option<String> {
        self.0.full()
    }

    fn stored(&self) -> Stored {
        self.0.stored()
    }

    fn keep_snapshot(&mut self, baseline: &Baseline) -> Result<(), StorageError> {
        self.0.keep_snapshot(baseline)
    }

    fn free_log(&mut self, baseline: &Baseline) -> Result<bool, StorageError> {
        self.0.free_log(baseline)
    }

    fn remember_peers(&mut self, peers: &[KnownPeer]) -> Result<(), StorageError> {
        self.0.remember_peers(peers)
    }
}

struct Reader(Arc<dyn StorageReader>, Hook);

impl StorageReader for Reader {
    fn fetch(&self, group: GroupId, first: Index, last: Index, bytes_max: usize) -> Result<Fetched, StorageError> {
        self.1();
        self.0.fetch(group, first, last, bytes_max)
    }
}

fn nothing() -> Hook {
    Arc::new(|| ())
}

fn alone(path: &Path, on_write: Hook, on_fetch: Hook) -> ClusterBuilder {
    Cluster::builder("trouble")
        .node_name("n1")
        .transport(MemoryNetwork::new().port(1))
        .consensus(Raft::nodes(1))
        .storage(Troubled { storage: Wal::at(path), on_write, on_fetch })
        .handle_signals(false)
}

async fn write_some(path: &Path) {
    let cluster = alone(path, nothing(), nothing()).start().await.unwrap();
    let counter = cluster.replicate::<Counter>("counter").await.unwrap();
    for value in 1..=5 {
        assert_eq!(within("a submit", counter.submit(Command::Add(1))).await.unwrap(), value);
    }
    within("a shutdown", cluster.shutdown()).await;
}

async fn stops_with(cluster: &Cluster, text: &str) {
    let status = status(cluster, text, |status| matches!(status.stage, Stage::Stopped { .. })).await;
    assert!(status.waiting().is_some_and(|reason| reason.contains(text)), "{status:?}");
}

#[tokio::test]
async fn a_storage_that_panics_stops_consensus_and_is_quoted() {
    let root = tempfile::tempdir().unwrap();
    let writes = alone(root.path(), Arc::new(|| panic!("the shelf fell over")), nothing()).start().await.unwrap();
    stops_with(&writes, "the shelf fell over").await;
    within("a shutdown", writes.shutdown()).await;

    write_some(root.path()).await;
    let reads = alone(root.path(), nothing(), Arc::new(|| panic!("page {} is gone", 7))).start().await.unwrap();
    reads.replicate::<Counter>("counter").await.unwrap();
    stops_with(&reads, "page 7 is gone").await;
    within("a shutdown", reads.shutdown()).await;
}

/// A supervisor starts the process again only if it ends with an error.
#[cfg(feature = "http")]
#[tokio::test]
async fn serving_ends_with_the_reason_when_the_storage_fails() {
    let root = tempfile::tempdir().unwrap();
    let is_broken = Arc::new(AtomicBool::new(false));
    let breaks = Arc::clone(&is_broken);
    let on_write = Arc::new(move || assert!(!breaks.load(Ordering::SeqCst), "the shelf fell over"));
    let cluster = alone(root.path(), on_write, nothing()).start().await.unwrap();
    let counter = cluster.replicate::<Counter>("counter").await.unwrap();
    let server = cluster.clone();
    let serving = tokio::spawn(async move { server.serve("127.0.0.1:0", axum::Router::new()).await });
    assert_eq!(within("a submit", counter.submit(Command::Add(1))).await.unwrap(), 1);

    is_broken.store(true, Ordering::SeqCst);
    assert!(within("a submit", counter.submit(Command::Add(1))).await.is_err());
    let error = within("the end", serving).await.unwrap().unwrap_err();
    assert!(matches!(&error, slimcluster::Error::Failed(reason) if reason.contains("the shelf fell over")), "{error}");
    assert!(cluster.is_stopped());
}

/// Blocks threads in `pass` while the gate is closed.
#[derive(Default)]
struct Gate {
    is_closed: AtomicBool,
    has_met: AtomicBool,
}

impl Gate {
    fn pass(&self) {
        while self.is_closed.load(Ordering::SeqCst) {
            self.has_met.store(true, Ordering::SeqCst);
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn close(&self, is_closed: bool) {
        self.is_closed.store(is_closed, Ordering::SeqCst);
    }

    async fn met(&self) {
        while !self.has_met.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// A name server that does not answer, and blocks threads.
struct Hanging(Arc<Gate>);

impl Discover for Hanging {
    fn discover(&self) -> BoxFuture<'_, Result<Vec<SocketAddr>, String>> {
        for _ in 0..64 {
            let gate = Arc::clone(&self.0);
            tokio::task::spawn_blocking(move || gate.pass());
        }
        Box::pin(std::future::pending())
    }

    fn describe(&self) -> String {
        "a name server that hangs".to_owned()
    }
}

#[tokio::test]
async fn the_log_is_read_while_no_name_resolves() {
    let root = tempfile::tempdir().unwrap();
    write_some(root.path()).await;
    let gate = Arc::new(Gate::default());
    gate.close(true);
    let builder = alone(root.path(), nothing(), nothing()).discovery(Hanging(Arc::clone(&gate)));
    let cluster = builder.start().await.unwrap();
    let counter = cluster.replicate::<Counter>("counter").await.unwrap();
    within("a question", gate.met()).await;
    assert_eq!(within("a read", counter.read(|counter| counter.value)).await.unwrap(), 5);
    gate.close(false);
    within("a shutdown", cluster.shutdown()).await;
}

#[tokio::test]
async fn a_disk_that_stands_still_holds_up_neither_a_shutdown_nor_an_abort() {
    let end = async |aborts| {
        let root = tempfile::tempdir().unwrap();
        let gate = Arc::new(Gate::default());
        let disk = Arc::clone(&gate);
        let cluster = alone(root.path(), Arc::new(move || disk.pass()), nothing()).start().await.unwrap();
        let counter = cluster.replicate::<Counter>("counter").await.unwrap();
        assert_eq!(within("a submit", counter.submit(Command::Add(1))).await.unwrap(), 1);
        gate.close(true);
        let submit = tokio::spawn(async move { counter.submit(Command::Add(1)).await });
        within("a write", gate.met()).await;
        let began = Instant::now();
        within("the end", async { if aborts { cluster.abort().await } else { cluster.shutdown().await } }).await;
        assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
        let reason = cluster.status().waiting().map(str::to_owned).unwrap_or_default();
        assert!(reason.contains("still holds") && reason.contains(root.path().to_str().unwrap()), "{reason}");
        assert!(submit.await.unwrap().is_err());

        let refused = alone(root.path(), nothing(), nothing()).start().await.unwrap_err();
        assert!(refused.to_string().contains("in use"), "{refused}");
        gate.close(false);
        eventually(LONG, "the directory", async || alone(root.path(), nothing(), nothing()).start().await.is_ok())
            .await;
    };
    tokio::join!(end(false), end(true));
}

/// It blocks the thread of the node, as a log does whose output is not read.
struct Blocking(Arc<Gate>);

impl Discover for Blocking {
    fn discover(&self) -> BoxFuture<'_, Result<Vec<SocketAddr>, String>> {
        self.0.pass();
        Box::pin(async { Ok(Vec::new()) })
    }

    fn describe(&self) -> String {
        "a source that blocks".to_owned()
    }
}

#[tokio::test]
async fn a_node_that_stands_still_does_not_look_healthy() {
    let (root, gate) = (tempfile::tempdir().unwrap(), Arc::new(Gate::default()));
    let cluster =
        alone(root.path(), nothing(), nothing()).discovery(Blocking(Arc::clone(&gate))).start().await.unwrap();
    status(&cluster, "health", |status| status.ready && status.problems.is_empty()).await;
    gate.close(true);
    eventually(LONG, "the problem", async || {
        cluster.status().problems.iter().any(|problem| problem.kind == ProblemKind::Stalled)
    })
    .await;
    assert_eq!(cluster.status().tolerates, None);
    gate.close(false);
    status(&cluster, "health again", |status| status.problems.is_empty() && status.tolerates == Some(0)).await;
}

/// Release 0.1.1 kept the spaces of the variable in the name of the cluster.
#[tokio::test]
async fn an_untidy_variable_finds_the_data_of_either_name() {
    for founded in ["shop ", "shop"] {
        let (folder, network) = (tempfile::tempdir().unwrap(), MemoryNetwork::new());
        let start = |builder: ClusterBuilder| builder.transport(network.port(1)).handle_signals(false).start();
        let old =
            start(Cluster::builder(founded).consensus(Raft::nodes(1)).storage(Wal::at(folder.path()))).await.unwrap();
        old.kv().put("k", "v").await.unwrap();
        old.shutdown().await;
        let variables = [("CLUSTER", "shop "), ("NODES", "1"), ("DATA", folder.path().to_str().unwrap())];
        let variable =
            |name: &str| variables.iter().find(|(known, _)| name.ends_with(known)).map(|(_, value)| value.to_string());
        let new = start(Cluster::from_variables(variable).unwrap()).await.unwrap();
        assert_eq!((new.cluster_id(), new.kv().get("k").await.unwrap().is_some()), (founded, true));
    }
}
