//! Opens the data that earlier builds wrote. `tests/archives` has it, for each format and each serialization.
//!
//! An archive holds the directories of three nodes that were killed, and the state as the old build saw it. Archives
//! never change. `compatibility/write-archive` adds one, with the program in `writer.rs`.

mod devices;
pub mod memos;
pub mod notes;
pub mod services;
mod shop;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::Value;
use slimcluster::disk::OnDisk;
use slimcluster::{Change, Cluster, ClusterBuilder, MemoryNetwork, NodeId, Raft, Replicated, Serialization, WallTime};
use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::format::{FORMAT_FENCED, FORMAT_FIRST, FORMAT_MAX, FORMAT_RAISED};
use slimcluster_harness::{eventually, limit_descriptors, ran_in_own_process};
use slimcluster_wal::backup::Backup;
use slimcluster_wal::{FreshIds, StdDisk, make_only_voter};
use tempfile::TempDir;
use tokio::task::JoinSet;

use crate::common::{LONG, within};
use devices::Devices;
use memos::Memos;
use notes::Notes;
use shop::Shop;

type Node = (Cluster, Replicated<Shop>);

/// An unpacked archive.
struct Archive {
    name: String,
    directory: TempDir,
    /// The machines on disk of the nodes that were started, the latest one last.
    notes: Mutex<Vec<OnDisk<Notes>>>,
    memos: Mutex<Vec<OnDisk<Memos>>>,
}

impl Archive {
    fn unpack(file: &Path) -> Archive {
        let directory = TempDir::new().unwrap();
        assert!(Command::new("tar").arg("-xzf").arg(file).arg("-C").arg(directory.path()).status().unwrap().success());
        Archive { name: name_of(file).to_owned(), directory, notes: Mutex::default(), memos: Mutex::default() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn expected(&self, name: &str) -> Option<Value> {
        Some(serde_json::from_slice(&fs::read(self.path(name)).ok()?).unwrap())
    }

    /// The format version of the directory of a node.
    fn version(&self, node: &str) -> u32 {
        self.version_of_file(&format!("{node}/identity"))
    }

    fn version_of_file(&self, name: &str) -> u32 {
        u32::from_le_bytes(fs::read(self.path(name)).unwrap()[8..12].try_into().unwrap())
    }

    fn serialization(&self) -> Serialization {
        if self.name.ends_with("json") { Serialization::Json } else { Serialization::Protobuf }
    }

    async fn start(&self, network: &MemoryNetwork, numbers: &[u16]) -> Vec<Node> {
        let node = |number: &u16| shop::node(network, self.directory.path(), *number, self.serialization());
        self.start_with(numbers.iter().map(node).collect()).await
    }

    async fn start_with(&self, builders: Vec<ClusterBuilder>) -> Vec<Node> {
        let nodes = shop::start(builders).await;
        for (cluster, _) in nodes.iter().filter(|_| self.path("notes.json").exists()) {
            let notes = cluster.replicate_on_disk("notes", Notes::default()).await.unwrap();
            self.notes.lock().unwrap().push(notes);
        }
        for (cluster, _) in nodes.iter().filter(|_| self.path("memos.json").exists()) {
            let memos = cluster.replicate_on_disk("memos", Memos::default()).await.unwrap();
            self.memos.lock().unwrap().push(memos);
        }
        for (cluster, _) in nodes.iter().filter(|_| self.path("devices.json").exists()) {
            cluster.replicate::<Devices>("devices").await.unwrap();
        }
        nodes
    }

    async fn assert_whole(&self, (cluster, shop): &Node) {
        let place = format!("{}, {}", self.name, cluster.node_name());
        assert_eq!(Some(shop::state(shop).await), self.expected("shop.json"), "{place}");
        assert_eq!(cluster.status().damage, None, "{place}");
        if let Some(expected) = self.expected("notes.json") {
            let is_own = |notes: &&OnDisk<Notes>| notes.cluster().node_name() == cluster.node_name();
            let notes = self.notes.lock().unwrap().iter().rfind(is_own).unwrap().clone();
            assert_eq!(serde_json::to_value(&**notes.latest().await.unwrap()).unwrap(), expected, "{place}");
        }
        if let Some(expected) = self.expected("memos.json") {
            let is_own = |memos: &&OnDisk<Memos>| memos.cluster().node_name() == cluster.node_name();
            let memos = self.memos.lock().unwrap().iter().rfind(is_own).unwrap().clone();
            assert_eq!(serde_json::to_value(&**memos.latest().await.unwrap()).unwrap(), expected, "{place}");
        }
        if let Some(expected) = self.expected("devices.json") {
            let devices = cluster.replicate::<Devices>("devices").await.unwrap();
            assert_eq!(devices.read(|it| serde_json::to_value(it).unwrap()).await.unwrap(), expected, "{place}");
        }
        if let Ok(expected) = fs::read(self.path("secret")) {
            assert_eq!(cluster.secret("cookies").await.unwrap().as_bytes(), expected, "{place}");
        }
        if let Some(revision) = self.expected("compacted.json") {
            let mut behind = cluster.kv().watch("").from(revision.as_u64().unwrap() - 1);
            assert_eq!(within("a change", behind.next()).await, Some(Change::Compacted), "{place}");
        }
        let Some(expected) = self.expected("services.json") else { return };
        assert_eq!(services::state(cluster).await, expected, "{place}");
        for round in services::ROUNDS {
            let has_permit = cluster.rate_limit(round, 1, services::MONTH).try_acquire().await;
            assert_eq!(has_permit, Ok(false), "{place}: the permit of {round} is spent");
        }
    }
}

async fn kill(nodes: Vec<Node>) {
    for (cluster, _) in nodes {
        cluster.abort().await;
    }
}

fn name_of(file: &Path) -> &str {
    file.file_name().unwrap().to_str().unwrap().trim_end_matches(".tar.gz")
}

/// Release 0.1.0 had no backups, and a node converts its log.
fn is_of_first_release(name: &str) -> bool {
    name.starts_with("0.1.0-")
}

/// Unpacks the archives with the chosen names, and runs `test` for many at the same time, because it mostly waits. That
/// takes more descriptors than a process with other tests can spare, so the caller must have its own.
async fn for_each<T, F>(is_chosen: fn(&str) -> bool, test: fn(Archive) -> F) -> Vec<T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    const DESCRIPTORS_PER_ARCHIVE: usize = 128;
    let running_max = limit_descriptors(4_096) as usize / DESCRIPTORS_PER_ARCHIVE;
    let mut running = JoinSet::new();
    let mut results = Vec::new();
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/archives")).unwrap();
    for file in files.map(|file| file.unwrap().path()).filter(|file| is_chosen(name_of(file))) {
        running.spawn(test(Archive::unpack(&file)));
        if running.len() >= running_max {
            results.push(running.join_next().await.unwrap().unwrap());
        }
    }
    results.extend(running.join_all().await);
    assert!(results.len() >= 2, "each serialization has an archive");
    results
}

#[tokio::test(flavor = "multi_thread")]
async fn each_format_has_an_archive_and_every_archive_opens_whole_and_goes_on() {
    if ran_in_own_process() {
        return;
    }
    let every = |_: &str| true;
    let found = for_each(every, |archive| async move {
        // Two nodes are a majority. The third comes after they have converted the log, or continued it.
        let (network, version) = (MemoryNetwork::new(), archive.version("n1"));
        let mut nodes = archive.start(&network, &[1, 2]).await;
        archive.assert_whole(&nodes[0]).await;
        nodes.extend(archive.start(&network, &[3]).await);
        for node in &nodes {
            archive.assert_whole(node).await;
        }
        shop::trade(&nodes).await;
        let state = shop::state(&nodes[0].1).await;
        kill(nodes).await;
        let expected = if is_of_first_release(&archive.name) { 2 } else { version };
        assert_eq!(["n1", "n2", "n3"].map(|node| archive.version(node)), [expected; 3], "{}", archive.name);

        let nodes = archive.start(&MemoryNetwork::new(), &[1, 2, 3]).await;
        for (_, shop) in &nodes {
            assert_eq!(shop::state(shop).await, state, "{}", archive.name);
        }
        kill(nodes).await;
        (version, archive.serialization())
    })
    .await;
    for version in 1..=FORMAT_MAX {
        for serialization in [Serialization::Protobuf, Serialization::Json] {
            assert!(
                found.contains(&(version, serialization)),
                "add an archive of version {version}, {serialization:?}"
            );
        }
    }
}

/// A node reads no Postcard command after this snapshot, so the application may change its types.
#[tokio::test(flavor = "multi_thread")]
async fn a_converted_node_saves_its_state_at_once() {
    if ran_in_own_process() {
        return;
    }
    for_each(is_of_first_release, |archive| async move {
        let nodes = archive.start(&MemoryNetwork::new(), &[1, 2, 3]).await;
        let last = archive.expected("shop.json").unwrap()["seen"].as_array().unwrap().last().unwrap()[0].as_u64();
        for (cluster, _) in &nodes {
            // A watch of the status does not wake for the log.
            let cluster = cluster.clone();
            let is_freed = move || std::future::ready(Some(cluster.status().log.first.0) > last);
            eventually(LONG, "a log without old commands", is_freed).await;
        }
        kill(nodes).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_backup_is_restored_whole_with_its_locks_and_schedules() {
    if ran_in_own_process() {
        return;
    }
    let has_backup = |name: &str| !is_of_first_release(name);
    for_each(has_backup, |archive| async move {
        // A backup is a snapshot, so it has no fenced commands.
        let version = if archive.version("n1") == FORMAT_FENCED { FORMAT_FIRST } else { archive.version("n1") };
        fs::remove_dir_all(archive.path("n1")).unwrap();
        let disk = Arc::new(StdDisk::open(archive.path("n1")).unwrap());
        let fresh = FreshIds { node: NodeId(1), store: StoreId(2) };
        let mut wal = Backup::open(&archive.path("backup")).unwrap().restore(disk, fresh).unwrap();
        make_only_voter(&mut wal, NodeId(3), "n1", WallTime(0)).unwrap();
        drop(wal);
        assert_eq!([archive.version_of_file("backup"), archive.version("n1")], [version; 2], "{}", archive.name);
        let network = MemoryNetwork::new();
        let builder = shop::node(&network, archive.directory.path(), 1, archive.serialization());
        let nodes = archive.start_with(vec![builder.consensus(Raft::nodes(1))]).await;
        archive.assert_whole(&nodes[0]).await;

        let cluster = &nodes[0].0;
        let (begun, mut runs) = tokio::sync::mpsc::unbounded_channel();
        let run = move |_| std::future::ready(begun.send(()).map_err(Into::into));
        let _task = cluster.schedule("third", "0 0 29 2 *", run).unwrap();
        within("the run that was interrupted", runs.recv()).await;
        assert!(cluster.lock("first").try_acquire().await.unwrap().is_none(), "{}", archive.name);
        let token = within("a lock of a dead process", cluster.lock("first of a process").acquire()).await.unwrap();
        assert!(token.fencing_token() > archive.expected("services.json").unwrap()["holders"][2][2].as_u64().unwrap());

        // A new node knows only the founders, and none of them is left to give it the state on disk.
        if let Some(expected) = archive.expected("notes.json") {
            fs::remove_dir_all(archive.path("n2")).unwrap();
            let joined = archive.start(&network, &[2]).await;
            let notes = archive.notes.lock().unwrap().last().unwrap().clone();
            assert_eq!(serde_json::to_value(&**notes.latest().await.unwrap()).unwrap(), expected);
            kill(joined).await;
            assert_eq!(
                archive.version("n2"),
                version.max(FORMAT_RAISED),
                "{}: the new base needs this version",
                archive.name
            );
        }
        kill(nodes).await;
    })
    .await;
}

mod notes_keep_their_promises {
    slimcluster::contract::disk_tests!(super::Notes::default, ["a", "b", "c", "d"].map(String::from), |texts| {
        texts.read().unwrap().clone()
    });
}
