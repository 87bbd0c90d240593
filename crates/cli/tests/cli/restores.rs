//! A service with rows, keys and jobs loses its disks, and comes back from its scheduled backups.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use slimcluster::storage::{OpenOptions, Opened, Storage, StorageError, Wal};
use slimcluster::{BoxError, Cluster, Durability, MemoryNetwork, ProblemKind, Raft, Serialization, Swim};
use slimcluster_backup::{Backups, Contents};
use slimcluster_harness::{LOOK_INTERVAL, eventually};
use slimcluster_queue::{Queue, Queues};
use slimcluster_sqlite::Database;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::backups::KEY;
use super::{PATIENCE, assert_says, s3, shop};

const SILENCE: Duration = Duration::from_secs(4);
const SCHEMA: &str =
    "CREATE TABLE orders (id INTEGER PRIMARY KEY); CREATE TABLE photos AS SELECT randomblob(16000000) a";

#[derive(Clone)]
struct Service {
    cluster: Cluster,
    db: Database,
    queue: Queue<u64>,
}

impl Service {
    async fn start_three(backups: &Backups, directory: &Path) -> Vec<Service> {
        let network = MemoryNetwork::new();
        let starts = (1..=3).map(|number| {
            // The restore keeps a node busy for so long that the timing for one host would declare it dead.
            let node = shop::node(&network, directory, number, Serialization::Protobuf).membership(Swim::lan());
            let started = backups.clone().start(node);
            async move {
                let cluster = started.await.unwrap();
                let db = Database::builder("shop").migration(1, SCHEMA).attach(&cluster).await.unwrap();
                Service { queue: Queues::attach(&cluster).await.unwrap().queue("mails").unwrap(), db, cluster }
            }
        });
        let all = timeout(3 * PATIENCE, JoinSet::from_iter(starts).join_all()).await.unwrap();
        eventually(PATIENCE, "three voters", async || {
            let lacking = all.iter().map(|it| it.cluster.status()).find(|status| status.tolerates != Some(1));
            lacking.map_or(Ok(()), |status| Err(format!("{:?}, {:?}", status.next_change, status.problems)))
        })
        .await;
        all
    }

    async fn order(&self, id: u64) -> Result<(), BoxError> {
        self.db.execute("INSERT INTO orders VALUES (?)", [id]).await?;
        self.cluster.kv().put(&format!("order/{id:09}"), id.to_string()).await?;
        Ok(self.queue.push(id).await.map(drop)?)
    }

    /// The ids in the rows, the keys and the jobs.
    async fn orders(&self) -> [Vec<u64>; 3] {
        let keys = self.cluster.kv().list("order/").await.unwrap();
        let mut jobs = self.queue.jobs(None, 1_000).await.unwrap();
        while let more = self.queue.jobs(jobs.last().map(|job| job.id), 1_000).await.unwrap()
            && !more.is_empty()
        {
            jobs.extend(more);
        }
        [
            self.db.query("SELECT id FROM orders", ()).await.unwrap(),
            keys.iter().map(|key| key.text().unwrap().parse().unwrap()).collect(),
            jobs.iter().map(|job| job.payload().unwrap()).collect(),
        ]
    }
}

pub fn on_s3(place: &str, address: SocketAddr, secret: &str) -> Backups {
    let backups = Backups::new(place, KEY).unwrap();
    s3::variables(address, secret).iter().fold(backups, |backups, (name, value)| backups.s3_variable(name, value))
}

/// Waits for a backup that includes a later entry than this one.
async fn backup_after(backups: &Backups, index: u64) -> Contents {
    let found = async {
        loop {
            match backups.list().await.unwrap().pop().map(|newest| newest.contents) {
                Some(Ok(newest)) if newest.index > index => return newest,
                _ => sleep(10 * LOOK_INTERVAL).await,
            }
        }
    };
    timeout(3 * PATIENCE, found).await.expect("a backup")
}

#[tokio::test(flavor = "multi_thread")]
async fn all_disks_are_lost_under_load_and_the_last_backup_comes_back_once() {
    let [place, data] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let server = s3::Server::start();
    let backups = match &server {
        Some(server) => on_s3("s3://backups/shop", server.address, "secret"),
        None => Backups::new(place.path().to_str().unwrap(), KEY).unwrap(),
    };
    let backups = backups.schedule("* * * * * *").keep(2).restore_after(SILENCE);
    let nodes = Service::start_three(&backups, data.path()).await;
    // The migration is large, and a call waits only 5 s for it.
    timeout(3 * PATIENCE, nodes[0].db.migrated()).await.unwrap().unwrap();
    let done = Arc::new(AtomicU64::new(0));
    let (writer, counted) = (nodes[0].clone(), Arc::clone(&done));
    let load = tokio::spawn(async move {
        loop {
            if let Err(error) = writer.order(counted.load(Ordering::SeqCst)).await {
                return error;
            }
            counted.fetch_add(1, Ordering::SeqCst);
        }
    });
    eventually(PATIENCE, "some orders", async || done.load(Ordering::SeqCst) > 10 || load.is_finished()).await;
    backup_after(&backups, nodes[0].cluster.status().commit_index.0).await;
    let acknowledged = done.load(Ordering::SeqCst);
    let last = backup_after(&backups, nodes[0].cluster.status().commit_index.0).await;
    assert!(last.bytes > 16_000_000 && last.sent_bytes < last.bytes / 2, "{last:?}");
    assert!(!load.is_finished(), "{:?}", load.await);
    JoinSet::from_iter(nodes.into_iter().map(|it| async move { it.cluster.abort().await })).join_all().await;
    load.await.unwrap();
    data.close().unwrap();

    let backups = backups.schedule("@yearly");
    let data = tempfile::tempdir().unwrap();
    let nodes = Service::start_three(&backups, data.path()).await;
    let found = nodes[0].orders().await;
    assert!(found.iter().all(|ids| ids.iter().copied().eq(0..ids.len() as u64)), "{found:?}");
    let [rows, keys, jobs] = found.each_ref().map(|ids| ids.len() as u64);
    assert!(
        [acknowledged, jobs, keys, rows, jobs + 1].is_sorted(),
        "not one moment: {acknowledged} {rows} {keys} {jobs}"
    );
    for node in &nodes {
        assert_eq!(node.orders().await, found);
        assert_eq!(node.db.query_one::<String>("PRAGMA integrity_check", ()).await.unwrap(), "ok");
    }

    // The node that has restored loses its disk again, but the others have a newer write.
    backup_after(&backups, last.index).await;
    nodes[0].order(999_999).await.unwrap();
    let uuid = nodes[0].cluster.status().uuid;
    JoinSet::from_iter(nodes.into_iter().map(|it| async move { it.cluster.shutdown().await })).join_all().await;
    std::fs::remove_dir_all(data.path().join("n1")).unwrap();
    for node in Service::start_three(&backups, data.path()).await {
        assert_eq!(node.orders().await.map(|ids| ids[ids.len() - 1]), [999_999; 3]);
        assert_eq!((node.cluster.status().uuid, node.cluster.self_node().tags.len()), (uuid, 0));
        node.cluster.kv().put("works", "").await.unwrap();
    }
    if let Some(server) = server {
        pages_retries_and_refusals(server).await;
    }
}

async fn pages_retries_and_refusals(server: s3::Server) {
    // A page of a list has 1,000 keys, and these come before the manifests.
    assert!((0..1_010).all(|number| server.put(&format!("shop/backups/0-{number}"), "")));
    let busy = on_s3("s3://backups/shop", server.behind_busy_proxy(3), "secret");
    assert!(busy.read(None, std::io::sink()).await.unwrap().bytes > 16_000_000);
    assert_eq!(on_s3("s3://backups/sho", server.address, "secret").list().await, Ok(Vec::new()));
    for (place, secret, remedy) in
        [("s3://backups/shop", "wrong", "check AWS_ACCESS_KEY_ID"), ("s3://missing", "secret", "create the bucket")]
    {
        assert_says(on_s3(place, server.address, secret).list().await.unwrap_err().to_string(), remedy);
    }
}

/// Each node is a cluster of one, in a network of its own.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_restored_beside_a_living_cluster_and_only_one_of_two_groups_follows_it() {
    let [place, data] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let plain = Backups::new(place.path().to_str().unwrap(), KEY).unwrap();
    let backups = plain.clone().restore_after(SILENCE);
    let alone = |number| {
        shop::node(&MemoryNetwork::new(), data.path(), number, Serialization::Protobuf).consensus(Raft::nodes(1))
    };
    let living = backups.clone().start(alone(1)).await.unwrap();
    backup_after(&backups, 0).await;

    let mut others = JoinSet::from_iter([2, 3].map(|number| backups.clone().start(alone(number))));
    assert!(timeout(2 * SILENCE, others.join_next()).await.is_err());
    let uuid = living.status().uuid.unwrap();
    living.abort().await;
    let restored = timeout(PATIENCE, others.join_next()).await.unwrap().unwrap().unwrap().unwrap();
    assert!(timeout(2 * SILENCE, others.join_next()).await.is_err());
    assert!(restored.status().uuid.unwrap().succeeds(uuid));

    let empty = plain.start_empty().start(alone(4)).await.unwrap();
    let problem = || empty.status().problems.into_iter().find(|problem| problem.kind == ProblemKind::BackupFailed);
    eventually(PATIENCE, "the refusal of the target", async || {
        problem().is_some_and(|it| it.text.contains("of another cluster"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_node_waits_for_its_target_unless_it_joins_or_is_told_to_start() {
    let data = tempfile::tempdir().unwrap();
    let target = data.path().join("not mounted");
    let start = |network: &MemoryNetwork, number, starts_empty: &str| {
        let backups = Backups::from_variables(|name| match name {
            "SLIMCLUSTER_BACKUP" => Some(target.display().to_string()),
            "SLIMCLUSTER_BACKUP_KEY" => Some(KEY.to_owned()),
            "SLIMCLUSTER_BACKUP_START_EMPTY" => Some(starts_empty.to_owned()),
            _ => None,
        });
        let node = shop::node(network, data.path(), number, Serialization::Protobuf).consensus(Raft::nodes(1));
        tokio::spawn(timeout(2 * PATIENCE, backups.unwrap().unwrap().start(node)))
    };
    let network = MemoryNetwork::new();
    let mut waiting = start(&MemoryNetwork::new(), 3, "");
    let _founder = start(&network, 1, "true").await.unwrap().unwrap().unwrap();
    let _joined = start(&network, 2, "").await.unwrap().unwrap().unwrap();
    // Beyond the first warning.
    assert!(timeout(3 * SILENCE, &mut waiting).await.is_err());

    std::fs::create_dir(&target).unwrap();
    waiting.await.unwrap().unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_node_joins_beside_its_backups_but_founds_no_cluster() {
    let [place, data] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let backups = Backups::new(place.path().to_str().unwrap(), KEY).unwrap();
    let node = |network: &MemoryNetwork, number| {
        shop::node(network, data.path(), number, Serialization::Protobuf).consensus(Raft::nodes(1))
    };
    let network = MemoryNetwork::new();
    let living = backups.clone().start(node(&network, 1)).await.unwrap();
    backup_after(&backups, 0).await;
    let is_healthy = |node: &Cluster| node.status().ready && node.status().problems.is_empty();
    let joined = backups.clone().start(node(&network, 2)).await.unwrap();
    eventually(PATIENCE, "a second node", async || is_healthy(&joined)).await;
    assert_eq!(joined.status().uuid, living.status().uuid);
    tokio::join!(living.abort(), joined.abort());

    let with_new_key = Backups::new(place.path().to_str().unwrap(), &KEY.replace('0', "1")).unwrap();
    for (number, backups) in [(3, backups.clone()), (4, with_new_key)] {
        let empty = backups.start(node(&MemoryNetwork::new(), number)).await.unwrap();
        let problem = || empty.status().problems.into_iter().find(|problem| problem.name() == "backups_exist");
        eventually(PATIENCE, "the problem", async || problem().is_some()).await;
        assert_says(problem().unwrap().remedy(), "`slimcluster restore`");
        assert_says(problem().unwrap().remedy(), "SLIMCLUSTER_BACKUP_START_EMPTY");
        assert_says(empty.status().waiting().unwrap(), "never forms one");
    }

    let other = Cluster::builder("other").node_name("n1").transport(MemoryNetwork::new().port(1));
    let other = other.consensus(Raft::nodes(1)).storage(Wal::at(data.path().join("other"))).handle_signals(false);
    let other = backups.start(other).await.unwrap();
    eventually(PATIENCE, "a cluster of another name", async || other.status().ready).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_is_listed_but_cannot_be_opened_prevents_an_empty_cluster() {
    let (data, place) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::create_dir(place.path().join("backups")).unwrap();
    // A link to itself fails like a file without permission, also for root.
    let manifest = place.path().join("backups/000001-20270102T222514Z-9a0f8835");
    std::os::unix::fs::symlink(&manifest, &manifest).unwrap();
    let backups = Backups::new(place.path().to_str().unwrap(), KEY).unwrap();
    let node = shop::node(&MemoryNetwork::new(), data.path(), 1, Serialization::Protobuf).consensus(Raft::nodes(1));
    let node = timeout(2 * PATIENCE, backups.start(node)).await.unwrap().unwrap();
    let is_shown = || node.status().problems.iter().any(|problem| problem.name() == "backups_exist");
    eventually(PATIENCE, "the problem", async || is_shown()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_is_an_hour_overdue_is_a_problem() {
    let place = tempfile::tempdir().unwrap();
    let backups = Backups::new(place.path().to_str().unwrap(), KEY).unwrap().schedule("0 * * * *");
    // Only the leader could ask for a backup, and it lacks the schedule.
    let with_backups = move |node, builder: slimcluster::ClusterBuilder| match node {
        0 => builder.consensus(Raft::initial_names(["n0"])),
        _ => builder.consensus(Raft::nodes(1).never_votes()).with(backups.clone()),
    };
    let mut test = slimcluster::testing::TestCluster::start_with(2, with_backups, |_| async { Ok(()) }).await.unwrap();
    let cluster = test.node(1).clone();
    let is_overdue = || cluster.status().problems.iter().any(|problem| problem.name() == "backup_overdue");
    assert!(!is_overdue());
    test.advance(Duration::from_secs(3 * 3_600)).await.unwrap();
    eventually(PATIENCE, "the problem", async || is_overdue()).await;
}

struct Wrapped {
    wal: Wal,
    shows_directory: bool,
}

impl Storage for Wrapped {
    fn open(&self, options: &OpenOptions) -> Result<Opened, StorageError> {
        self.wal.open(options)
    }

    fn durability(&self) -> Durability {
        self.wal.durability()
    }

    fn describe(&self) -> String {
        self.wal.describe()
    }

    fn wal_directory(&self) -> Option<&Path> {
        self.wal.wal_directory().filter(|_| self.shows_directory)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrapped_log_is_restored_or_the_error_names_the_missing_method() {
    let [place, data] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let backups = Backups::new(place.path().to_str().unwrap(), KEY).unwrap().restore_after(SILENCE);
    let alone = |folder, shows_directory| {
        let node = shop::node(&MemoryNetwork::new(), data.path(), 1, Serialization::Protobuf).consensus(Raft::nodes(1));
        let storage = Wrapped { wal: Wal::at(data.path().join(folder)), shows_directory };
        node.with(backups.clone().schedule("* * * * * *")).storage(storage).start()
    };
    let lost = alone("lost", true).await.unwrap();
    lost.kv().put("kept", "").await.unwrap();
    backup_after(&backups, lost.status().commit_index.0).await;
    lost.abort().await;

    assert_says(alone("new", false).await.unwrap_err().to_string(), "wal_directory()");
    let restored = timeout(PATIENCE, alone("new", true)).await.unwrap().unwrap();
    assert!(restored.kv().get("kept").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_export_gives_way_to_a_node_that_has_no_other_source() {
    let data = tempfile::tempdir().unwrap();
    let network = MemoryNetwork::new();
    let start = async |number, raft| {
        let node = shop::node(&network, data.path(), number, Serialization::Protobuf);
        let cluster = node.consensus(raft).start().await.unwrap();
        (Database::builder("shop").migration(1, SCHEMA).attach(&cluster).await.unwrap(), cluster)
    };
    let (db, cluster) = start(1, Raft::nodes(1).snapshot_after(64 << 10)).await;
    db.migrated().await.unwrap();
    let export = cluster.export().await.unwrap();
    for _ in 0..8 {
        db.execute("INSERT INTO photos VALUES (randomblob(1000000))", ()).await.unwrap();
    }
    let (joined, _node) = start(2, Raft::nodes(1).never_founds()).await;
    let mut pieces = export.into_sections().into_iter().flatten();
    while pieces.next().expect("an error before the end").is_ok() {
        sleep(Duration::from_secs(1)).await;
    }
    drop(pieces);
    let count = async || joined.query_one::<u64>("SELECT count(*) FROM photos", ()).await.ok();
    eventually(2 * PATIENCE, "all rows", async || count().await == Some(9)).await;
}
