//! `backup`, `restore`, `extract` and `recover` with a database of slimcluster-vfs.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;

use rusqlite::Connection;
use slimcluster::disk::OnDisk;
use slimcluster::testing::TestCluster;
use slimcluster::{Cluster, ClusterBuilder, Raft};
use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::storage::Write;
use slimcluster_core::machine::disk::CODEC_DISK;
use slimcluster_core::machine::{CODEC_FENCED, fenced_prefix};
use slimcluster_core::{Block, GroupId, NodeId, Run, RunHeader, SessionId, WriteSeq};
use slimcluster_harness::eventually;
use slimcluster_vfs::DatabaseFile;
use slimcluster_wal::{FreshIds, MachineFiles, Options, StdDisk, Wal};
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::notes::Notes;
use super::{AGENT, PATIENCE};

const MIB: u64 = 1 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_beside_a_writer_has_each_acknowledged_row() {
    let mut shop = Shop::start(3).await;
    let progress = Arc::new((AtomicI64::new(0), AtomicBool::new(false)));
    let (db, shared) = (shop.connect(0), Arc::clone(&progress));
    let writer = thread::spawn(move || {
        while !shared.1.load(Ordering::SeqCst) {
            insert(&db, 1).unwrap();
            shared.0.fetch_add(1, Ordering::SeqCst);
        }
    });
    eventually(PATIENCE, "some rows", async || progress.0.load(Ordering::SeqCst) >= 10).await;
    let acknowledged = progress.0.load(Ordering::SeqCst);
    shop.back_up(1).await;
    progress.1.store(true, Ordering::SeqCst);
    writer.join().unwrap();

    let saved = shop.extract("backup");
    assert!(saved >= acknowledged, "{saved} of {acknowledged}");
    shop.lose_all().await;
    shop.cli("restore backup 0").unwrap();
    assert_eq!(shop.extract("0"), saved);
    shop.assert_continues(saved).await;
}

/// The fenced commands cannot be decoded, so `extract` fails exactly if it applies one.
#[tokio::test(flavor = "multi_thread")]
async fn extract_applies_a_fenced_command_only_while_its_lock_is_held() {
    let mut shop = Shop::start(1).await;
    let lock = async |name| {
        let guard = shop.nodes.node(0).lock(name).acquire().await.unwrap();
        let fence = shop.nodes[0].1.fenced(&guard).fence().unwrap().unwrap();
        (guard, [fenced_prefix(CODEC_DISK, &fence).unwrap(), b"?".to_vec()].concat())
    };
    let ((released, too_late), (_held, in_time)) = (lock("a").await, lock("b").await);
    // The snapshot has both locks, and only the log has the release.
    shop.back_up(0).await;
    released.release().await.unwrap();
    insert(&shop.connect(0), 3).unwrap();
    shop.stop(0).await;

    let later = |by| move |last: Block| Block { first_number: last.first_number + by, ..last };
    append(&shop.path("0"), later(100), CODEC_FENCED, &too_late);
    assert_eq!(shop.extract("0"), 3);
    let index = append(&shop.path("0"), later(101), CODEC_FENCED, &in_time);
    let said = shop.cli("extract 0 shop extracted").unwrap_err();
    assert!(said.contains(&format!("entry {index} cannot be applied")), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn half_a_large_transaction_is_invisible_in_a_backup_and_continues_from_the_log() {
    let mut shop = Shop::start(3).await;
    let leader = shop.nodes.ready().await.unwrap();
    let (follower, directory) = ((leader + 1) % 3, leader.to_string());
    let (db, state) = (shop.connect(follower), shop.state(&directory));
    insert(&db, 10).unwrap();
    let writer = thread::spawn(move || insert(&db, 30_000));
    eventually(PATIENCE, "a staged chunk", async || named(&state, "blocks-").iter().any(|file| size(file) >= MIB))
        .await;
    shop.nodes.cut(follower).unwrap();
    shop.back_up(leader).await;
    let half = Files::of(&state);
    shop.nodes.heal();
    assert!(size(&shop.path("backup")) > MIB);
    assert_eq!(shop.extract("backup"), 10);

    // The cut may outlast the patience of the writer. The next commit settles the outcome.
    let outcome = writer.join().unwrap();
    insert(&shop.connect(leader), 1).unwrap();
    let all = rows(&shop.connect(leader));
    assert!(all == 30_011 || outcome.is_err() && all == 11, "{all} after {outcome:?}");
    shop.stop(leader).await;
    half.put(&state);
    assert_eq!(shop.extract(&directory), all);

    shop.lose_all().await;
    shop.cli("restore backup 0 --force").unwrap();
    assert_eq!(shop.extract("0"), 10);
    shop.assert_continues(10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_joined_by_an_image_can_be_the_only_survivor() {
    let mut shop = Shop::start_with(3, |node| node.consensus(Raft::nodes(3).snapshot_after(64 << 10))).await;
    let (db, created) = (shop.connect(0), shop.nodes.node(0).status().applied_index);
    while shop.nodes.nodes().any(|node| node.status().log.first.0 <= created.0 + 10) {
        insert(&db, 100).unwrap();
    }
    let count = rows(&db);
    shop.lose(2).await;
    shop.nodes.restart(2).await.unwrap();
    shop.nodes.ready().await.unwrap();
    insert(&shop.connect(2), 1).unwrap();
    assert!(shop.nodes.node(2).status().log.first > created);

    shop.stop(2).await;
    let survivor = Files::of(&shop.path("2"));
    shop.lose_all().await;
    survivor.put(&shop.path("0"));
    assert_eq!(shop.extract("0"), count + 1);
    shop.recovers("agrees with the log");
    shop.assert_continues(count + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_node_is_recovered_unless_its_files_have_a_flaw() {
    let mut shop = Shop::start(3).await;
    insert(&shop.connect(0), 100).unwrap();
    // The main file gets the first rows. The next ones are in the journal, and the snapshot needs them.
    shop.nodes.restart(0).await.unwrap();
    shop.nodes.ready().await.unwrap();
    insert(&shop.connect(0), 10).unwrap();
    shop.back_up(0).await;
    insert(&shop.connect(0), 1).unwrap();
    let killed = Files::of(&shop.path("0"));
    shop.lose_all().await;

    let refuses = |harm: fn(&Path), reason: &str| {
        killed.put(&shop.path("0"));
        harm(&shop.state("0"));
        let before = Files::of(shop.folder.path());
        for line in ["recover 0 --dry-run", "recover 0", "extract 0 shop file"] {
            let said = shop.cli(line).unwrap_err();
            assert!(said.contains(reason) && said.contains("backup"), "{line}: {said}");
        }
        let said = shop.cli("log verify 0").unwrap_err();
        assert!(said.contains(reason) && !said.contains("no damage"), "{said}");
        assert!(Files::of(shop.folder.path()) == before);
    };
    refuses(flip_a_bit, "database.sqlite has wrong bytes");
    refuses(|state| cut_journal(state, |_| 0), "but the snapshot needs entry");
    refuses(|state| fs::remove_file(journal(state)).unwrap(), "is missing");
    refuses(|state| fs::write(state.join("manifest"), "torn").unwrap(), "manifest has no sound record");

    killed.put(&shop.path("0"));
    cut_journal(&shop.state("0"), |bytes| bytes - 1);
    assert!(shop.cli("log verify 0").unwrap().contains("\"shop\" is sound"));
    shop.recovers("agrees with the log");
    shop.assert_continues(111).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_database_is_built_again_from_a_whole_log() {
    let mut shop = Shop::start(3).await;
    insert(&shop.connect(0), 3_000).unwrap();
    shop.connect(0).execute_batch("DELETE FROM t WHERE rowid > 2000; VACUUM").unwrap();
    shop.stop(0).await;
    shop.lose(1).await;
    shop.lose(2).await;
    flip_a_bit(&shop.state("0"));
    assert_eq!(shop.extract("0"), 2_000);
    shop.recovers("is built again from the log");
    shop.assert_continues(2_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_completes_a_cut_journal() {
    let shop = Shop::start(1).await;
    shop.nodes[0].1.submit("before the snapshot".to_owned()).await.unwrap();
    shop.back_up(0).await;
    let synced = size(&journal(&shop.state("0")));
    for _ in 0..10 {
        shop.nodes[0].1.submit("of another machine".to_owned()).await.unwrap();
        insert(&shop.connect(0), 3).unwrap();
    }
    let killed = Files::of(&shop.path("0"));
    for thirds in 0..=3 {
        killed.put(&shop.path("copy"));
        cut_journal(&shop.state("copy"), |bytes| synced + (bytes - synced) * thirds / 3);
        let before = Files::of(&shop.path("copy"));
        assert_eq!(shop.extract("copy"), 30);
        assert!(Files::of(&shop.path("copy")) == before);
    }

    fs::write(shop.path("old-wal"), "frames").unwrap();
    for (line, reason) in [
        ("extract backup shop old", "old-wal exists"),
        ("extract 0 shop file", "in use by a node: stop it, or run `slimcluster backup`"),
        ("extract copy notes file", "no database of the current storage engine"),
        ("extract copy shoe file", "it has notes, shop"),
        ("extract copy shop backup", "exists"),
    ] {
        let said = shop.cli(line).unwrap_err();
        assert!(said.contains(reason), "{said}");
    }
    assert_eq!(named(shop.folder.path(), "").len(), 4);
    shop.cli("extract backup notes file").unwrap();
    assert!(fs::read_to_string(shop.path("file")).unwrap().contains("before the snapshot"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_or_refused_command_is_not_extracted() {
    let shop = Shop::start(1).await;
    insert(&shop.connect(0), 1).unwrap();
    let copy = shop.path("copy");
    Files::of(&shop.path("0")).put(&copy);
    append_nonsense(&copy, |duplicate| duplicate);
    append_nonsense(&copy, |last| Block { session: SessionId(last.session.0 + 1), ..last });
    let last = append_nonsense(&copy, |last| Block { session: SessionId(last.session.0 - 1), ..last });
    assert_eq!(shop.extract("copy"), 1);
    assert!(shop.cli("extract copy shop file").unwrap().contains(&format!("after entry {last}\n")));

    let new = append_nonsense(&copy, |last| Block { first_number: last.first_number + 10, ..last });
    assert!(shop.cli("extract copy shop other").unwrap_err().contains(&format!("entry {new} cannot be applied")));
}

/// Nodes with the table `t`. Their data directories are `0`, `1` and so on.
struct Shop {
    nodes: TestCluster<(DatabaseFile, OnDisk<Notes>)>,
    folder: TempDir,
}

impl Shop {
    async fn start(count: usize) -> Shop {
        Shop::start_with(count, |node| node).await
    }

    async fn start_with(count: usize, more: fn(ClusterBuilder) -> ClusterBuilder) -> Shop {
        let folder = TempDir::new().unwrap();
        let path = folder.path().to_owned();
        let settings = move |n: usize, node| more(node).storage(slimcluster::Wal::at(path.join(n.to_string())));
        let attach = |node: Cluster| async move {
            let db = slimcluster_vfs::attach(&node, "shop").await?;
            Ok((db, node.replicate_on_disk("notes", Notes::default()).await?))
        };
        let shop = Shop { nodes: TestCluster::start_with(count, settings, attach).await.unwrap(), folder };
        // With such pages, the file may end within a block.
        shop.connect(0).execute_batch("PRAGMA page_size = 1024; CREATE TABLE t (a)").unwrap();
        shop
    }

    fn connect(&self, node: usize) -> Connection {
        let db = Connection::open(self.nodes[node].0.uri()).unwrap();
        db.busy_timeout(PATIENCE).unwrap();
        db
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn state(&self, directory: &str) -> PathBuf {
        named(&self.path(directory).join("machines"), "")[0].join("shop")
    }

    async fn stop(&mut self, node: usize) {
        self.nodes.crash(node).await.unwrap();
        let state = self.state(&node.to_string());
        for name in ["shop", "notes"] {
            let files = MachineFiles::new(state.parent().unwrap(), name).unwrap();
            eventually(PATIENCE, "the end of the machine", async || files.lock().is_ok()).await;
        }
    }

    async fn lose(&mut self, node: usize) {
        self.stop(node).await;
        fs::remove_dir_all(self.path(&node.to_string())).unwrap();
    }

    async fn lose_all(&mut self) {
        for node in 0..3 {
            self.lose(node).await;
        }
    }

    fn cli(&self, line: &str) -> Result<String, String> {
        let output = Command::new(AGENT).args(line.split(' ')).current_dir(&self.folder).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(matches!(output.status.code(), Some(0 | 1)), "{said}");
        if output.status.success() { Ok(said) } else { Err(said) }
    }

    /// Writes the file `backup`.
    async fn back_up(&self, node: usize) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (addr, routes) = (listener.local_addr().unwrap(), self.nodes.node(node).admin_router::<()>());
        let server = axum::serve(listener, routes.into_make_service_with_connect_info::<SocketAddr>());
        let server = tokio::spawn(server.into_future());
        self.cli(&format!("backup backup --url http://{addr}")).unwrap();
        server.abort();
    }

    /// The number of rows in the extracted file, which must hold the pages and nothing else.
    #[track_caller]
    fn extract(&self, source: &str) -> i64 {
        self.cli(&format!("extract {source} shop extracted")).unwrap();
        let file = self.path("extracted");
        let db = Connection::open(&file).unwrap();
        let bytes = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size";
        assert_eq!(db.query_row(bytes, (), |row| row.get(0)), Ok(size(&file) as i64));
        let count = rows(&db);
        fs::remove_file(file).unwrap();
        count
    }

    #[track_caller]
    fn recovers(&self, finding: &str) {
        let said = self.cli("recover 0").unwrap();
        assert!(said.contains(&format!("\"shop\" on disk {finding}")), "{said}");
    }

    /// Starts node 0 and then an empty one. Both must have all rows, and take another.
    async fn assert_continues(&mut self, count: i64) {
        for node in 0..2 {
            self.nodes.restart(node).await.unwrap();
            insert(&self.connect(node), 1).unwrap();
        }
        assert_eq!([0, 1].map(|node| rows(&self.connect(node))), [count + 2; 2]);
    }
}

/// Adds rows of 900 bytes in one transaction.
fn insert(db: &Connection, count: usize) -> rusqlite::Result<()> {
    db.execute_batch(&format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {count})
         INSERT INTO t SELECT printf('%0900d', i) FROM n"
    ))
}

#[track_caller]
fn rows(db: &Connection) -> i64 {
    assert_eq!(db.query_row("PRAGMA integrity_check", (), |row| row.get(0)), Ok("ok".to_owned()));
    db.query_row("SELECT count(*) FROM t", (), |row| row.get(0)).unwrap()
}

/// The files below a folder at one moment, as SIGKILL would leave them.
#[derive(PartialEq)]
struct Files(BTreeMap<PathBuf, Vec<u8>>);

impl Files {
    /// A node may write meanwhile. Two equal readings show that it has not.
    fn of(folder: &Path) -> Files {
        loop {
            if let [Some(one), Some(other)] = [Files::read(folder), Files::read(folder)]
                && one == other
            {
                return one;
            }
        }
    }

    fn read(folder: &Path) -> Option<Files> {
        let (mut files, mut paths) = (BTreeMap::new(), named(folder, ""));
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(named(&path, ""));
            } else {
                files.insert(path.strip_prefix(folder).unwrap().to_owned(), fs::read(&path).ok()?);
            }
        }
        Some(Files(files))
    }

    fn put(&self, folder: &Path) {
        if folder.exists() {
            fs::remove_dir_all(folder).unwrap();
        }
        for (name, bytes) in &self.0 {
            fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
            fs::write(folder.join(name), bytes).unwrap();
        }
    }
}

fn named(folder: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(Result::unwrap);
    entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).map(|entry| entry.path()).collect()
}

fn size(file: &Path) -> u64 {
    fs::metadata(file).map_or(0, |metadata| metadata.len())
}

fn journal(state: &Path) -> PathBuf {
    let [journal] = <[PathBuf; 1]>::try_from(named(state, "journal-")).unwrap();
    journal
}

fn cut_journal(state: &Path, keep: impl FnOnce(u64) -> u64) {
    let journal = journal(state);
    fs::File::options().write(true).open(&journal).unwrap().set_len(keep(size(&journal))).unwrap();
}

/// A node does not read this block when it starts.
fn flip_a_bit(state: &Path) {
    let file = state.join("database.sqlite");
    let mut bytes = fs::read(&file).unwrap();
    bytes[50_000] ^= 1;
    fs::write(file, bytes).unwrap();
}

/// Appends a command that cannot be decoded, and returns its index. `id` gets the id of the last command on disk.
fn append_nonsense(directory: &Path, id: fn(Block) -> Block) -> u64 {
    append(directory, id, CODEC_DISK, b"?")
}

fn append(directory: &Path, id: impl Fn(Block) -> Block, codec: u8, command: &[u8]) -> u64 {
    let (disk, unused) = (StdDisk::open(directory).unwrap(), FreshIds { node: NodeId(1), store: StoreId(1) });
    let (mut wal, found) = Wal::open(Arc::new(disk), Options::default(), "test", unused).unwrap();
    let last = found.tail.iter().rfind(|run| run.header().codec == CODEC_DISK).unwrap();
    let (first, chain, log_time) = (found.log.last().index.next(), found.log.chain(), found.log.log_time());
    let header = RunHeader { first, chain, log_time, codec, ..*last.header() };
    let runs = vec![Run::commands(header, vec![id(Block { count: 1, ..last.blocks()[0] })], [command]).unwrap()];
    let (seq, group) = (WriteSeq(1), GroupId::DEFAULT);
    wal.write(&[Write { seq, group, identity: None, hard_state: None, begins_after: None, runs }]).unwrap();
    first.0
}
