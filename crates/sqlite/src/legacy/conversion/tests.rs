//! Conversions on running nodes. A first command that is a statement gives a database the old engine.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Barrier, Once};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::testing::TestCluster;
use slimcluster::{Cluster, ClusterBuilder, ProblemKind, Raft, StateEvent, SubmitError};
use slimcluster_harness::eventually;
use slimcluster_pages::{CONVERTED_FILE, Intent, Kind, PageError};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::legacy::statements::WAL;
use crate::machine::{Body, EngineStage, Note, Write};
use crate::readers::Source;
use crate::sql::results::Limit;
use crate::{Command, Database, Error, SqlError, Statement, Transaction};

/// Generous: only a hang exceeds it.
const HANG: Duration = Duration::from_secs(120);
const ROWS: i64 = 2_000;

#[derive(Serialize, Deserialize)]
enum Add {
    Row,
    /// Each node stores another value.
    Difference,
}

#[derive(Serialize)]
struct Added(i64, u64);
impl StateEvent for Added {}

impl Command for Add {
    const NAME: &'static str = "add";
    type Reply = ();

    fn apply(self, tx: &mut Transaction<'_>) -> Result<(), SqlError> {
        static RUNS: AtomicU64 = AtomicU64::new(0);
        let value = if let Add::Difference = self { RUNS.fetch_add(1, SeqCst) } else { 0 };
        let added = tx.execute("INSERT INTO t VALUES (random(), ?)", [value])?;
        tx.emit(Added(added.last_insert_rowid, tx.index().0));
        Ok(())
    }
}

async fn old_cluster() -> TestCluster<Database> {
    let settings = |_, node: ClusterBuilder| node.consensus(Raft::nodes(3).snapshot_after(256 << 10));
    let attach = |node: Cluster| async move { Ok(Database::builder("old").command::<Add>().attach(&node).await?) };
    let cluster = TestCluster::start_with(3, settings, attach).await.unwrap();
    let create = Statement::new("CREATE TABLE t (a UNIQUE, b)", ()).unwrap();
    cluster[0].machine.submit_within(HANG, Write::Sql(Body::Statements(vec![create]))).await.unwrap().unwrap();
    let fill = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT ?)
                INSERT INTO t SELECT random(), randomblob(3000) FROM c";
    cluster[1].within(HANG).execute(fill, [ROWS]).await.unwrap();
    assert_all_have(&cluster, EngineStage::Statements, ROWS).await;
    // On a slow machine, that write shows as a problem until the next look. No conversion begins beside a problem.
    let is_over = |status: &slimcluster::Status| status.problems.iter().all(|it| it.kind != ProblemKind::SlowStatement);
    for node in cluster.nodes() {
        timeout(HANG, node.watch_status().wait_for(is_over)).await.unwrap();
    }
    cluster
}

async fn reach(db: &Database, stage: EngineStage) {
    timeout(HANG, db.engine.local.stage.subscribe().wait_for(|it| *it >= stage)).await.unwrap().unwrap();
}

async fn assert_all_have(cluster: &TestCluster<Database>, stage: EngineStage, rows: i64) {
    for db in cluster.iter() {
        reach(db, stage).await;
        let facts = db.query_one("SELECT count(*), (SELECT * FROM pragma_integrity_check) FROM t", ()).await;
        assert_eq!((db.engine.local.stage(), facts), (stage, Ok((rows, "ok".to_owned()))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_queries_streams_and_events_go_on_through_a_conversion() {
    let cluster = old_cluster().await;
    assert!(cluster[0].file().await.unwrap_err().to_string().contains("slimcluster convert old"));
    let mut events = cluster[2].subscribe::<Added>().await.unwrap();
    let (mut clients, is_done) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
    for db in cluster.iter() {
        let db = db.clone();
        let is_done = Arc::clone(&is_done);
        clients.spawn(async move {
            let mut count = 0;
            while !is_done.load(SeqCst) {
                db.submit(Add::Row).await.unwrap();
                count += 1;
                let mut last = db.local().stream::<i64>("SELECT max(rowid) FROM t", ()).await.unwrap();
                assert!(last.next().await.unwrap().unwrap() >= ROWS + count);
            }
            count
        });
    }
    timeout(HANG, cluster[1].convert()).await.unwrap().unwrap();
    cluster[0].submit(Add::Row).await.unwrap();
    is_done.store(true, SeqCst);
    let rows = ROWS + 1 + clients.join_all().await.iter().sum::<i64>();
    assert_all_have(&cluster, EngineStage::Pages, rows).await;
    let mut last_index = 0;
    for expected in ROWS + 1..=rows {
        let Added(rowid, index) = *events.next().await.unwrap();
        assert!(rowid == expected && index > std::mem::replace(&mut last_index, index));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conversion_outlasts_crashes_and_a_wiped_disk() {
    let mut cluster = old_cluster().await;
    cluster[0].conversion.ensure_started().await.unwrap();
    for round in 0..3 {
        cluster[round].within(HANG).submit(Add::Row).await.unwrap();
        if round == 1 {
            cluster.wipe(2).await.unwrap();
        }
        for node in 0..3 {
            cluster.crash(node).await.unwrap();
        }
        for node in 0..3 {
            cluster.restart(node).await.unwrap();
        }
        cluster.ready().await.unwrap();
    }
    assert_all_have(&cluster, EngineStage::Pages, ROWS + 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_lacks_a_write_is_refused() {
    let cluster = old_cluster().await;
    let db = &cluster[0];
    let turn = db.cluster().lock(db.conversion.topic()).acquire().await.unwrap();
    let after = db.engine.read(HANG, |view| view.bookmark()).await.unwrap().index().0;
    db.conversion.ensure_started().await.unwrap();
    db.submit(Add::Row).await.unwrap();
    let (file, machine) = (db.engine.attached.open(), db.machine.clone());
    file.begin(Intent::Write, HANG, true).unwrap();
    let refused = file.commit(Kind::Import, 1, Note::Converted { after }.encode(), move |command| async move {
        machine.submit_within(HANG, command.into()).await.unwrap().unwrap();
        Ok(())
    });
    assert_eq!(refused, Err(PageError::Displaced));
    assert_all_have(&cluster, EngineStage::Converting, ROWS + 1).await;
    drop(turn);
    assert_all_have(&cluster, EngineStage::Pages, ROWS + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_converts_by_itself_after_a_day() {
    let mut cluster = old_cluster().await;
    cluster.advance(Duration::from_secs(23 * 3_600)).await.unwrap();
    // Each node notes the new time after it has decided.
    for db in cluster.iter() {
        let path = db.engine.local.main_file().with_file_name("upgraded.note");
        let noted = || serde_json::from_slice::<[u64; 2]>(&fs::read(&path).ok()?).ok();
        let is_new = |[_, seen]: [u64; 2]| seen + 3_600_000_000 >= db.machine.cluster().wall_time().0;
        eventually(HANG, "a new note", async || noted().is_some_and(is_new)).await;
    }
    assert_all_have(&cluster, EngineStage::Statements, ROWS).await;
    cluster.advance(Duration::from_secs(25 * 3_600)).await.unwrap();
    assert_all_have(&cluster, EngineStage::Pages, ROWS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_differ_are_reported_and_not_converted() {
    let cluster = old_cluster().await;
    cluster[0].submit(Add::Difference).await.unwrap();
    let differs =
        |status: &slimcluster::Status| status.problems.iter().any(|it| it.kind == ProblemKind::ReplicasDiffer);
    for node in cluster.nodes() {
        timeout(HANG, node.watch_status().wait_for(differs)).await.unwrap();
    }
    let refusal = cluster[0].convert().await.unwrap_err().to_string();
    assert!(refusal.contains("\"old\" differs") && refusal.contains("no other node"), "{refusal}");
}

/// Node 2 stops in the middle of a conversion, and loses files. `harm` also gets its main file from before a write.
async fn assert_repaired_after(harm: impl FnOnce(&Path, Vec<u8>)) {
    let mut cluster = old_cluster().await;
    let db = cluster[0].within(HANG);
    let turn = db.cluster().lock(db.conversion.topic()).acquire().await.unwrap();
    let main = cluster[2].engine.local.main_file();
    cluster.crash(2).await.unwrap();
    let earlier = fs::read(&main).unwrap();
    cluster.restart(2).await.unwrap();
    db.submit(Add::Row).await.unwrap();
    db.machine.submit_within(HANG, Write::Convert).await.unwrap().unwrap();
    assert_all_have(&cluster, EngineStage::Converting, ROWS + 1).await;
    cluster.crash(2).await.unwrap();
    harm(&main, earlier);
    cluster.restart(2).await.unwrap();
    assert_all_have(&cluster, EngineStage::Converting, ROWS + 1).await;
    drop(turn);
    assert_all_have(&cluster, EngineStage::Pages, ROWS + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pages_do_not_hide_that_the_old_file_has_lost_its_wal() {
    assert_repaired_after(|main, earlier| {
        fs::write(main, earlier).unwrap();
        fs::remove_file(main.with_file_name(WAL)).unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_copy_is_not_taken_for_a_finished_conversion() {
    assert_repaired_after(|main, _| fs::remove_file(main.with_file_name(CONVERTED_FILE)).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(windows, ignore = "LEFT OUT: needs Unix, to delete a file that SQLite reads")]
async fn a_query_that_is_overtaken_by_the_conversion_sees_all_rows() {
    let cluster = old_cluster().await;
    let db = &cluster[0];
    let turn = db.cluster().lock(db.conversion.topic()).acquire().await.unwrap();
    db.conversion.ensure_started().await.unwrap();
    db.submit(Add::Row).await.unwrap();
    let gate = Arc::new(Barrier::new(4));
    let mut queries = JoinSet::new();
    for db in cluster.iter() {
        let (engine, gate, first) = (Arc::clone(&db.engine), Arc::clone(&gate), Once::new());
        engine.catch_up(false).await.unwrap();
        // A new connection opens the WAL with its first statement.
        engine.local.legacy.pool.open(Source::File(engine.local.main_file()));
        queries.spawn(async move {
            let rows = engine.read(HANG, move |view| {
                first.call_once(|| (0..2).for_each(|_| _ = gate.wait()));
                view.query("SELECT count(*) FROM t", &[], Limit::Whole)
            });
            rows.await.unwrap().one::<i64>().unwrap()
        });
    }
    gate.wait();
    drop(turn);
    assert_all_have(&cluster, EngineStage::Pages, ROWS + 1).await;
    gate.wait();
    assert_eq!(queries.join_all().await, [ROWS + 1; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_missed_the_conversion_calls_no_refused_write_applied() {
    let mut cluster = old_cluster().await;
    let leader = cluster.ready().await.unwrap();
    let (db, behind) = (cluster[leader].within(HANG), (leader + 1) % 3);
    cluster.cut(behind).unwrap();
    db.machine.submit_within(HANG, Write::Convert).await.unwrap().unwrap();
    reach(&db, EngineStage::Pages).await;
    // The log moves on, so the node needs an image.
    for _ in 0..60 {
        db.execute("UPDATE t SET b = randomblob(900000) WHERE rowid = 1", ()).await.unwrap();
    }
    cluster.heal();
    let result = cluster[behind].within(HANG).submit(Add::Row).await;
    assert!(matches!(result, Ok(()) | Err(Error::Submit(SubmitError::Forgotten { .. }))), "{result:?}");
    assert_all_have(&cluster, EngineStage::Pages, ROWS + i64::from(result.is_ok())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_lacks_a_migration_is_imported_only_after_the_conversion() {
    const TABLE: &str = "CREATE TABLE t (a)";
    let starts = AtomicU64::new(0);
    let attach = move |node: Cluster| {
        let mut builder = Database::builder("old");
        if starts.fetch_add(1, SeqCst) > 0 {
            builder = builder.migration(1, TABLE).migration(2, "UPDATE t SET a = a * 2");
        }
        async move { Ok(builder.attach(&node).await?) }
    };
    let mut cluster = TestCluster::start(1, attach).await.unwrap();
    let first = Write::Sql(Body::Statements(vec![Statement::new("DROP TABLE IF EXISTS t", ()).unwrap()]));
    cluster[0].machine.submit_within(HANG, first).await.unwrap().unwrap();
    cluster.restart(0).await.unwrap();
    let db = &cluster[0];
    db.migrated().await.unwrap();

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("old.db");
    let file = rusqlite::Connection::open(&path).unwrap();
    file.execute_batch(&format!("{TABLE}; INSERT INTO t VALUES (4)")).unwrap();
    for (count, reason) in [(0, "whether migration 2 has run"), (1, "convert the database")] {
        file.pragma_update(None, "user_version", count).unwrap();
        let error = db.import(&path, |_| ()).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    file.pragma_update(None, "user_version", 2).unwrap();
    db.import(&path, |_| ()).await.unwrap();
    assert_eq!(db.query_one("SELECT a FROM t", ()).await, Ok(4));

    db.execute("DELETE FROM t", ()).await.unwrap();
    timeout(HANG, db.convert()).await.unwrap().unwrap();
    file.pragma_update(None, "user_version", 1).unwrap();
    db.import(&path, |_| ()).await.unwrap();
    assert_eq!(db.query_one("SELECT a FROM t", ()).await, Ok(8));
}
