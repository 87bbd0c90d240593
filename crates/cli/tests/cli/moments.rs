//! The shipped log brings rows, keys, jobs and a machine of the user back to one moment.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use rusqlite::Connection;
use serde::{Deserialize, Serialize};
use slimcluster::prelude::*;
use slimcluster::{ClusterBuilder, MemoryNetwork, Serialization};
use slimcluster_backup::{Backups, Restore};
use slimcluster_harness::eventually;
use slimcluster_queue::{Queue, Queues};
use slimcluster_sqlite::Database;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::backups::{KEY, cli_with};
use super::restores::on_s3;
use super::{PATIENCE, assert_says, s3, shop};

const REACH: Duration = Duration::from_secs(3_600);
const WRITE_EVERY: Duration = Duration::from_millis(50);

#[derive(Default, Serialize, Deserialize)]
struct Tally(u64);

impl StateMachine for Tally {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, _: &ApplyContext, amount: u64) {
        self.0 = self.0.checked_add(amount).expect("a bug on purpose");
    }
}

struct Service {
    cluster: Cluster,
    db: Database,
    queue: Queue<u64>,
    tally: Replicated<Tally>,
}

impl Service {
    async fn start(node: ClusterBuilder) -> Service {
        let cluster = node.start().await.unwrap();
        let tally = cluster.replicate("tally").await.unwrap();
        let queue = Queues::attach(&cluster).await.unwrap().queue("mails").unwrap();
        let db = Database::builder("shop").migration(1, "CREATE TABLE orders (id INTEGER PRIMARY KEY, body)");
        Service { db: db.attach(&cluster).await.unwrap(), cluster, queue, tally }
    }

    /// Takes the four stores in turn.
    async fn write(&self, number: u64) {
        match number % 4 {
            0 => _ = self.db.execute("INSERT INTO orders VALUES (?, randomblob(900))", [number]).await.unwrap(),
            1 => _ = self.cluster.kv().put(&format!("order/{number}"), number.to_string()).await.unwrap(),
            2 => _ = self.queue.push(number).await.unwrap(),
            _ => self.tally.submit(number).await.unwrap(),
        }
    }

    /// The sum of the numbers in each store.
    async fn sums(&self) -> [u64; 4] {
        let keys = self.cluster.kv().list("order/").await.unwrap();
        [
            self.db.query_one("SELECT coalesce(sum(id), 0) FROM orders", ()).await.unwrap(),
            keys.iter().map(|key| key.text().unwrap().parse::<u64>().unwrap()).sum(),
            self.queue.jobs(None, 1_000).await.unwrap().iter().map(|job| job.payload().unwrap()).sum(),
            self.tally.read(|tally| tally.0).await.unwrap(),
        ]
    }

    /// Waits until the target reaches this moment, which it returns.
    async fn shipped(&self, backups: &Backups) -> SystemTime {
        let now = SystemTime::now();
        eventually(4 * PATIENCE, "the log", async || {
            self.cluster.kv().put("later", "").await.unwrap();
            backups.list_log().await.is_ok_and(|log| log.spans.last().is_some_and(|span| span.to > now))
        })
        .await;
        now
    }
}

fn sums_up_to(last: u64) -> [u64; 4] {
    [0, 1, 2, 3].map(|store| (store..=last).step_by(4).sum())
}

fn alone(directory: &Path) -> ClusterBuilder {
    shop::node(&MemoryNetwork::new(), directory, 1, Serialization::Protobuf)
        .consensus(Raft::nodes(1))
        .require_token(false)
}

fn in_folder(folder: &Path) -> Backups {
    fs::create_dir(folder.join("place")).unwrap();
    Backups::new(folder.join("place").to_str().unwrap(), KEY).unwrap().ship_log(REACH)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_moments_equal_the_history_after_kills_elections_and_an_outage_of_s3() {
    let Some(server) = s3::Server::start() else { return };
    let (data, network, is_away) = (tempfile::tempdir().unwrap(), MemoryNetwork::new(), Arc::<AtomicBool>::default());
    let backups = on_s3("s3://backups/shop", server.behind_proxy(0, Arc::clone(&is_away)), "secret").ship_log(REACH);
    let start = |at: usize| {
        Service::start(
            shop::node(&network, data.path(), at as u16 + 1, Serialization::Protobuf)
                .require_token(false)
                .with(backups.clone()),
        )
    };
    let mut nodes: [Service; 3] = tokio::join!(start(0), start(1), start(2)).into();
    nodes[0].db.migrated().await.unwrap();
    nodes[0].shipped(&backups).await;

    let mut moments = Vec::new();
    for number in 1..=400 {
        nodes[0].write(number).await;
        moments.push((number, SystemTime::now()));
        sleep(WRITE_EVERY).await;
        // The leader dates an entry at the beginning of its turn, so the next write needs a later turn.
        nodes[0].cluster.kv().put("between", "").await.unwrap();
        is_away.store((120..260).contains(&number), Ordering::SeqCst);
        if number % 50 == 0 {
            let shipper = nodes[0].cluster.lock("slimcluster/backup/log").holders().await.unwrap().pop();
            let is_victim = |it: &Service| match number % 100 {
                0 => it.cluster.is_leader(),
                _ => shipper.as_ref().is_some_and(|holder| holder.node == it.cluster.node_id()),
            };
            let victim = nodes.iter().position(is_victim).unwrap_or(0);
            nodes[victim].cluster.abort().await;
            nodes[victim] = start(victim).await;
            eventually(PATIENCE, "a leader", async || nodes.iter().all(|it| it.cluster.status().ready)).await;
        }
    }
    nodes[0].shipped(&backups).await;
    let lost_revision = nodes[0].cluster.kv().put("later", "").await.unwrap();
    JoinSet::from_iter(nodes.map(|it| async move { it.cluster.abort().await })).join_all().await;
    let log = backups.verify_log().await.unwrap();
    assert_eq!((log.spans.len(), &log.flaws[..]), (1, &[][..]), "{log:?}");

    moments.sort_by_key(|(number, _)| number.pow(3).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    for some in moments[..100].chunks(4) {
        let checks = some.iter().map(|&(number, time)| {
            let backups = backups.clone();
            async move {
                let data = tempfile::tempdir().unwrap();
                let reached = backups.restore(Restore::to(data.path().join("n1")).at(time).force()).await.unwrap();
                let service = Service::start(alone(data.path())).await;
                assert_eq!(service.sums().await, sums_up_to(number), "{number}: {reached:?}");
                assert!(reached.time <= time && service.cluster.kv().put("new", "").await.unwrap() > lost_revision);
                service.cluster.abort().await;
            }
        });
        JoinSet::from_iter(checks).join_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_automatic_restore_takes_the_last_write_and_no_command_that_halts() {
    let data = tempfile::tempdir().unwrap();
    let backups = in_folder(data.path()).restore_after(Duration::from_secs(4));
    let start = |folder| Service::start(alone(&data.path().join(folder)).with(backups.clone()));
    let first = start("first").await;
    first.shipped(&backups).await;
    for number in 1..=7 {
        first.write(number).await;
    }
    let early = first.shipped(&backups).await;
    first.write(8).await;
    first.shipped(&backups).await;
    let before = first.cluster.status().applied_index;
    first.tally.submit(u64::MAX).await.unwrap_err();
    let shipped = slimcluster::internal::committed_log(&first.cluster, before, 1 << 20).await.unwrap().unwrap();
    assert!(shipped.runs.iter().all(|run| !run.payload().ends_with(&[0xff; 8])));
    first.cluster.shutdown().await;

    let second = start("second").await;
    assert_eq!(second.sums().await, sums_up_to(8));
    second.shipped(&backups).await;
    assert_eq!(backups.verify_log().await.unwrap().spans.len(), 2);
    backups.restore(Restore::to(data.path().join("n1")).at(early).force()).await.unwrap();
    assert_eq!(Service::start(alone(data.path())).await.sums().await, sums_up_to(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_place_shows_in_health_and_holds_no_log() {
    let data = tempfile::tempdir().unwrap();
    let backups = in_folder(data.path());
    let node = alone(data.path()).consensus(Raft::nodes(1).snapshot_after(64 << 10));
    let service = Service::start(node.with(backups.clone())).await;
    let cluster = &service.cluster;
    service.shipped(&backups).await;
    let [place, away] = ["place", "away"].map(|name| data.path().join(name));
    fs::rename(&place, &away).unwrap();
    let unshipped = cluster.status().commit_index;
    while slimcluster::internal::committed_log(cluster, unshipped, 0).await.unwrap().is_some() {
        cluster.kv().put("large", vec![0; 512 << 10]).await.unwrap();
    }
    let in_gap = SystemTime::now();
    let is_late =
        || cluster.status().problems.iter().any(|it| it.name() == "backup_log_late" && it.text.contains("mount"));
    eventually(3 * PATIENCE, "the problem", async || is_late()).await;
    eventually(PATIENCE, "its note", async || cluster.kv().get_local("slimcluster/backup/late-since").is_some()).await;

    fs::rename(&away, &place).unwrap();
    service.shipped(&backups).await;
    eventually(3 * PATIENCE, "health", async || cluster.status().problems.is_empty()).await;
    assert_says(cluster.metrics().to_string(), &format!("slimcluster_backup_log_gaps_total{{backup_log={place:?}}} 1"));
    let refused = backups.restore(Restore::to(data.path().join("new")).at(in_gap).force()).await;
    assert_says(refused.unwrap_err().to_string(), ", and from ");
}

/// The recipe of the book, for a database that is younger than its base.
#[tokio::test(flavor = "multi_thread")]
async fn deleted_rows_come_back_while_the_cluster_runs() {
    let data = tempfile::tempdir().unwrap();
    let backups = in_folder(data.path());
    let service = Service::start(alone(data.path()).with(backups.clone())).await;
    service.shipped(&backups).await;
    let db = Database::builder("late").migration(1, "CREATE TABLE t (id INTEGER PRIMARY KEY)");
    let db = db.attach(&service.cluster).await.unwrap();
    db.execute("INSERT INTO t VALUES (1), (2), (3)", ()).await.unwrap();
    let before = jiff::Timestamp::try_from(service.shipped(&backups).await).unwrap();
    db.execute("UPDATE t SET id = id * 10 WHERE id > 1", ()).await.unwrap();
    service.shipped(&backups).await;

    let url = service.cluster.serve_ops("127.0.0.1:0", service.cluster.admin_router()).await.unwrap();
    let cli = |line: String| cli_with(KEY, data.path(), &line);
    assert_says(cli("extract place late old.db --at 2026-01-01T14:02".into()).unwrap_err(), "LOG FROM");
    assert_says(cli("extract place tally old.db".into()).unwrap_err(), "no state machine on disk");
    cli(format!("extract place late old.db --at {before}")).unwrap();
    let file = Connection::open(data.path().join("old.db")).unwrap();
    assert_eq!(file.query_row("SELECT sum(id) FROM t", [], |row| row.get(0)), Ok(6));
    assert_eq!(cli(format!("sql late --write --import old.db --table t --url {url}")).unwrap(), "rows imported: 2\n");
    assert_eq!(db.query::<u64>("SELECT id FROM t", ()).await.unwrap(), [1, 2, 3, 20, 30]);
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_that_stop_together_ship_their_last_writes_and_a_restore_replaces_old_files() {
    let (data, network) = (tempfile::tempdir().unwrap(), MemoryNetwork::new());
    let backups = in_folder(data.path());
    let start = |at| {
        Service::start(
            shop::node(&network, data.path(), at, Serialization::Protobuf).require_token(false).with(backups.clone()),
        )
    };
    let nodes: [Service; 3] = tokio::join!(start(1), start(2), start(3)).into();
    nodes[0].db.migrated().await.unwrap();
    nodes[0].shipped(&backups).await;
    for number in 1..=8 {
        nodes[number as usize % 3].write(number).await;
    }
    JoinSet::from_iter(nodes.map(|it| async move { it.cluster.shutdown().await })).join_all().await;

    let directory = data.path().join("n1");
    assert_says(cli_with(KEY, data.path(), "restore place n1 --force").unwrap_err(), "--replace");
    slimcluster::internal::StagedRestore::mark(&directory, true).unwrap();
    assert_says(alone(data.path()).start().await.unwrap_err().to_string(), "has not finished");
    cli_with(KEY, data.path(), "restore place n1 --force --replace").unwrap();
    assert!(directory.join("given-up-1/identity").exists());
    assert_eq!(Service::start(alone(data.path())).await.sums().await, sums_up_to(8));
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_return_together_with_their_rowids_and_sequences_and_without_triggers() {
    const SCHEMA: &str = "CREATE TABLE sale (id INTEGER PRIMARY KEY AUTOINCREMENT);
        CREATE TABLE line (name TEXT PRIMARY KEY, sale REFERENCES sale); CREATE TABLE tag (name PRIMARY KEY) WITHOUT ROWID;
        CREATE TABLE stock AS SELECT 9 AS count;
        CREATE TRIGGER sold AFTER INSERT ON line BEGIN UPDATE stock SET count = count - 1; END;
        INSERT INTO sale VALUES (1), (2); DELETE FROM sale WHERE id = 2; INSERT INTO tag VALUES ('new');
        INSERT INTO line (rowid, name, sale) VALUES (1, 'tea', 1), (5, 'milk', 1);";
    const MISTAKE: &str = "DELETE FROM line; INSERT INTO line VALUES ('salt', NULL); DROP TABLE sale; DROP TABLE tag";
    let data = tempfile::tempdir().unwrap();
    Connection::open(data.path().join("old.db")).unwrap().execute_batch(SCHEMA).unwrap();
    let cluster = alone(data.path()).start().await.unwrap();
    let db = Database::builder("shop").migration(1, SCHEMA).migration(2, MISTAKE).attach(&cluster).await.unwrap();
    db.migrated().await.unwrap();
    let url = cluster.serve_ops("127.0.0.1:0", cluster.admin_router()).await.unwrap();
    let import = |rest| cli_with(KEY, data.path(), &format!("sql shop --write --url {url} --import {rest}"));
    assert_eq!(import("old.db --table line --table sale --table tag --no-triggers").unwrap(), "rows imported: 4\n");
    let lines: Vec<String> = db.query("SELECT rowid || name FROM line ORDER BY rowid", ()).await.unwrap();
    assert_eq!(lines, ["1salt", "5milk", "6tea"]);
    let counters = "SELECT count, seq FROM stock, sqlite_sequence WHERE name = 'sale'";
    assert_eq!(db.query::<(u64, u64)>(counters, ()).await.unwrap(), [(6, 2)]);

    fs::write(data.path().join("line.tsv"), "name,sale\nrice,1\n").unwrap();
    import("line.tsv").unwrap();
    assert_eq!(db.query::<(u64, u64)>(counters, ()).await.unwrap(), [(5, 2)]);
}
