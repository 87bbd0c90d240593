//! Conversions on running nodes. A first command that is a statement gives a database the old engine.
//!
//! `old_write` stands for a node of release 0.1.8, which still sends statements.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Barrier, Once};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::testing::TestCluster;
use slimcluster::{
    Cluster, ClusterBuilder, Codec as _, MessagePack, Problem, ProblemKind, Raft, ShownProblem, StateEvent,
};
use slimcluster_harness::eventually;
use slimcluster_pages::{CONVERTED_FILE, Intent, Kind, PageError};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::start::topic;
use crate::legacy::statements::WAL;
use crate::machine::{Body, Done, EngineStage, Note, Write};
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

fn statement(sql: &str) -> Body {
    Body::Statements(vec![Statement::new(sql, ()).unwrap()])
}

fn typed(add: &Add) -> Body {
    Body::Typed { name: Add::NAME.to_owned(), version: 1, bytes: MessagePack.encode(add).unwrap() }
}

async fn old_write(db: &Database, body: Body) {
    if let Done::OtherEngine = db.machine.submit_within(HANG, Write::Sql(body.clone())).await.unwrap().unwrap() {
        db.within(HANG).write(body).await.unwrap();
    }
}

async fn wait_for_problem(node: &Cluster, kind: ProblemKind, text: &str) {
    let has = async || node.status().problems.iter().any(|it| it.kind == kind && it.text.contains(text));
    eventually(HANG, text, has).await;
}

/// The conversion waits as long as the returned problem is shown.
async fn old_cluster() -> (TestCluster<Database>, ShownProblem) {
    let settings = |_, node: ClusterBuilder| node.consensus(Raft::nodes(3).snapshot_after(256 << 10));
    let attach = |node: Cluster| async move { Ok(Database::builder("old").command::<Add>().attach(&node).await?) };
    let cluster = TestCluster::start_with(3, settings, attach).await.unwrap();
    let objection = cluster.node(0).show_problem(Problem::new(ProblemKind::SlowStatement, "not yet"));
    wait_for_problem(cluster.node(0), ProblemKind::SlowStatement, "not yet").await;
    old_write(&cluster[0], statement("CREATE TABLE t (a UNIQUE, b)")).await;
    let fill = format!(
        "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT {ROWS})
         INSERT INTO t SELECT random(), randomblob(3000) FROM c"
    );
    old_write(&cluster[1], statement(&fill)).await;
    assert_all_have(&cluster, EngineStage::Statements, ROWS).await;
    (cluster, objection)
}

async fn begin_conversion(db: &Database) {
    db.machine.submit_within(HANG, Write::Convert).await.unwrap().unwrap();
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
async fn old_writes_queries_streams_and_events_go_on_through_a_conversion() {
    let (cluster, objection) = old_cluster().await;
    let mut events = cluster[2].subscribe::<Added>().await.unwrap();
    let (mut clients, is_done) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
    for db in cluster.iter() {
        let db = db.clone();
        let is_done = Arc::clone(&is_done);
        clients.spawn(async move {
            let (mut count, mut old_writes_left) = (0, 3);
            while !is_done.load(SeqCst) {
                // An old node pauses its writes near the end of the conversion.
                if old_writes_left > 0 {
                    old_writes_left -= i32::from(db.engine.local.stage() >= EngineStage::Converting);
                    old_write(&db, typed(&Add::Row)).await;
                } else {
                    db.within(HANG).submit(Add::Row).await.unwrap();
                }
                count += 1;
                let mut last = db.local().stream::<i64>("SELECT max(rowid) FROM t", ()).await.unwrap();
                assert!(last.next().await.unwrap().unwrap() >= ROWS + count);
            }
            count
        });
    }
    drop(objection);
    cluster[0].within(HANG).submit(Add::Row).await.unwrap();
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
    let (mut cluster, _objection) = old_cluster().await;
    begin_conversion(&cluster[0]).await;
    for round in 0..3 {
        old_write(&cluster[round], typed(&Add::Row)).await;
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
    let (cluster, _objection) = old_cluster().await;
    let db = &cluster[0];
    let turn = db.cluster().lock(topic(&db.engine)).acquire().await.unwrap();
    let after = db.engine.read(HANG, |view| view.bookmark()).await.unwrap().index().0;
    begin_conversion(db).await;
    old_write(db, typed(&Add::Row)).await;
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
async fn a_write_fails_with_the_objection_and_changes_nothing() {
    let (cluster, objection) = old_cluster().await;
    wait_for_problem(cluster.node(1), ProblemKind::NotConverted, "not yet").await;
    let refusal = cluster[1].submit(Add::Row).await.unwrap_err();
    assert!(matches!(&refusal, Error::Unavailable(reason) if reason.contains("not yet")), "{refusal}");
    drop(objection);
    assert_all_have(&cluster, EngineStage::Pages, ROWS).await;
    let is_over = async || cluster.node(1).status().problems.iter().all(|it| it.kind != ProblemKind::NotConverted);
    eventually(HANG, "the end of the problem", is_over).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_differ_are_reported_and_not_converted() {
    let (cluster, objection) = old_cluster().await;
    old_write(&cluster[0], typed(&Add::Difference)).await;
    for node in cluster.nodes() {
        wait_for_problem(node, ProblemKind::ReplicasDiffer, "no other node").await;
    }
    drop(objection);
    wait_for_problem(cluster.node(1), ProblemKind::NotConverted, "\"old\" differs").await;
}

/// Node 2 stops in the middle of a conversion, and loses files. `harm` also gets its main file from before a write.
async fn assert_repaired_after(harm: impl FnOnce(&Path, Vec<u8>)) {
    let (mut cluster, _objection) = old_cluster().await;
    let db = cluster[0].within(HANG);
    let turn = db.cluster().lock(topic(&db.engine)).acquire().await.unwrap();
    let main = cluster[2].engine.local.main_file();
    cluster.crash(2).await.unwrap();
    let earlier = fs::read(&main).unwrap();
    cluster.restart(2).await.unwrap();
    old_write(&db, typed(&Add::Row)).await;
    begin_conversion(&db).await;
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
    let (cluster, _objection) = old_cluster().await;
    let db = &cluster[0];
    let turn = db.cluster().lock(topic(&db.engine)).acquire().await.unwrap();
    begin_conversion(db).await;
    old_write(db, typed(&Add::Row)).await;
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
async fn a_write_of_a_node_that_has_missed_the_conversion_is_applied_once() {
    let (mut cluster, _objection) = old_cluster().await;
    let leader = cluster.ready().await.unwrap();
    let (db, behind) = (cluster[leader].within(HANG), (leader + 1) % 3);
    cluster.cut(behind).unwrap();
    begin_conversion(&db).await;
    reach(&db, EngineStage::Pages).await;
    // The log moves on, so the node needs an image.
    for _ in 0..60 {
        db.execute("UPDATE t SET b = randomblob(900000) WHERE rowid = 1", ()).await.unwrap();
    }
    cluster.heal();
    cluster[behind].within(HANG).submit(Add::Row).await.unwrap();
    assert_all_have(&cluster, EngineStage::Pages, ROWS + 1).await;
}
