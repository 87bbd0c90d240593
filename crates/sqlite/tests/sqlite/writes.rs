//! Each write runs once, and harms no other.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use serde::{Deserialize, Serialize};
use slimcluster::{EventError, Refused, StateEvent, SubmitError};
use slimcluster_sqlite::{Command, Error, SqlError, SqlErrorKind, Statement, Transaction};
use tokio::task::JoinSet;

use super::using::kind;
use super::*;

const INSERT: &str = "INSERT INTO accounts (cents) VALUES (1)";
const COUNT: &str = "SELECT count(*) FROM accounts";
const ENDLESS: &str = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT count(*) FROM c";

#[derive(Serialize, Deserialize)]
enum Odd {
    Panic,
    Hide(String),
    Draw { is_named: bool },
    Shout(usize),
}

#[derive(Serialize, Deserialize)]
struct Named(u64, String);
impl StateEvent for Named {}

#[derive(Serialize)]
struct Unnamed(u64);
impl StateEvent for Unnamed {}

static DRAWS: AtomicU64 = AtomicU64::new(0);

impl Command for Odd {
    const NAME: &'static str = "odd";
    type Reply = u64;

    fn apply(self, tx: &mut Transaction<'_>) -> Result<u64, SqlError> {
        tx.execute(INSERT, ())?;
        match self {
            Odd::Panic => panic!("an unwrap"),
            Odd::Hide(sql) => drop((tx.execute(&sql, ()), tx.execute("UPDATE accounts SET cents = 2", ()))),
            Odd::Draw { is_named: true } => tx.emit(Named(DRAWS.fetch_add(1, SeqCst), String::new())),
            Odd::Draw { is_named: false } => tx.emit(Unnamed(DRAWS.fetch_add(1, SeqCst))),
            Odd::Shout(bytes) => {
                tx.execute("INSERT INTO accounts (cents) VALUES (randomblob(900000))", ())?;
                tx.emit(Named(0, "a".repeat(bytes)));
            }
        }
        Ok(tx.index().0)
    }
}

fn odd() -> DatabaseBuilder {
    builder().command::<Odd>().event::<Named>()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_call_takes_no_other_one_of_its_batch_along() {
    let cluster = cluster_of(3, odd).await;
    let mut calls = JoinSet::new();
    for number in 0..120 {
        let db = cluster[number % 3].within(HANG);
        calls.spawn(async move {
            let (error, expected) = match number % 4 {
                0 => return Some(db.submit(Odd::Hide("nonsense".into())).await.unwrap()),
                1 => (db.submit(Odd::Panic).await.err(), SqlErrorKind::Panic),
                2 => {
                    let undoing = Odd::Hide("UPDATE OR ROLLBACK accounts SET cents = -1".into());
                    (db.submit(undoing).await.err(), SqlErrorKind::Constraint)
                }
                _ => {
                    let half = "INSERT OR FAIL INTO accounts (cents) VALUES (1), (-1)";
                    (db.execute(half, ()).await.err(), SqlErrorKind::Constraint)
                }
            };
            assert_eq!(error.map(kind), Some(expected));
            None
        });
    }
    let indexes: std::collections::BTreeSet<u64> = calls.join_all().await.into_iter().flatten().collect();
    assert_eq!((indexes.len(), cluster[1].query_one(COUNT, ()).await), (30, Ok(30)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_gets_the_emitted_event_or_hears_of_its_loss() {
    let cluster = cluster_of(3, odd).await;
    let mut named = cluster[1].subscribe::<Named>().await.unwrap();
    let mut unnamed = cluster[1].subscribe::<Unnamed>().await.unwrap();
    cluster[0].submit(Odd::Draw { is_named: true }).await.unwrap();
    assert_eq!((named.next().await.unwrap().0, DRAWS.load(SeqCst)), (0, 1));
    cluster[0].submit(Odd::Draw { is_named: false }).await.unwrap();
    assert!(matches!(unnamed.next().await, Err(EventError::Missed { .. })));
    cluster[0].submit(Odd::Shout(1_000_000)).await.unwrap();
    assert_eq!(named.next().await.unwrap().1.len(), 1_000_000);
    cluster[0].submit(Odd::Shout(2_000_000)).await.unwrap();
    assert!(matches!(named.next().await, Err(EventError::Missed { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_may_do_what_sqlite_does() {
    let cluster = cluster_of(3, builder).await;
    let (db, other) = (cluster[0].within(HANG), &cluster[1]);
    let math = "SELECT sqrt(9) || ceil('1.5') || floor(2) || log(2, 8) || pow(2, 3) || ifnull(ln(0), sqrt(-1) IS NULL)";
    assert_eq!(db.execute(math, ()).await.unwrap().returned.one(), Ok("3.02.023.08.01".to_owned()));
    // The second time shows that the temporary table has ended with its call.
    for _ in 0..2 {
        let statements = [
            "CREATE TEMP TABLE scratch AS SELECT datetime('now', 'localtime'), sqlite_version(), total_changes()",
            "SAVEPOINT part",
            "CREATE VIRTUAL TABLE words USING fts4(a)",
            "INSERT INTO accounts (id) VALUES (9223372036854775807)",
            "ROLLBACK TO part",
        ];
        db.transaction(statements.map(|sql| Statement::new(sql, ()).unwrap())).await.unwrap();
    }
    for sql in [
        "CREATE TABLE notes (text)",
        r#"CREATE VIEW labels AS SELECT "label" AS label"#,
        r#"CREATE TRIGGER noted INSTEAD OF INSERT ON labels BEGIN INSERT INTO notes VALUES ("added"); END"#,
        r#"INSERT INTO "labels" VALUES ('"')"#,
        r#"ALTER TABLE notes RENAME TO "old""notes""#,
    ] {
        db.execute(sql, ()).await.expect(sql);
    }
    assert_eq!(
        db.query_one(r#"SELECT label || "text" FROM labels, [old"notes]"#, ()).await,
        Ok("labeladded".to_owned())
    );
    assert!(db.execute(r#"INSERT INTO labels SELECT "misspelt" FROM labels"#, ()).await.is_err());
    db.execute(r#"DROP TABLE [old"notes]"#, ()).await.unwrap();
    db.execute("PRAGMA user_version = 7", ()).await.unwrap();
    assert_eq!(other.query_one("PRAGMA user_version", ()).await, Ok(7));
    let own = "DELETE FROM _slimcluster_migrations";
    for sql in ["END", "ROLLBACK", "ATTACH '' AS a", "VACUUM 'main' INTO 'a'", "PRAGMA journal_mode = OFF", own] {
        assert_eq!(kind(db.execute(sql, ()).await.unwrap_err()), SqlErrorKind::NotAllowed, "{sql}");
    }

    let large = "x".repeat(5 << 20);
    db.execute("INSERT INTO accounts (cents) VALUES (?)", [&large]).await.unwrap();
    assert!(other.query_one("SELECT cents FROM accounts", ()).await == Ok(large));
    db.execute("DELETE FROM accounts", ()).await.unwrap();
    db.execute("VACUUM;", ()).await.unwrap();
    assert_eq!(other.query_one("PRAGMA page_count", ()).await, Ok(4));
}

#[tokio::test(flavor = "multi_thread")]
async fn sql_ends_when_its_caller_has_gone_and_shows_in_health_until_then() {
    let cluster = cluster_of(1, builder).await;
    let db = cluster[0].within(100 * HANG);
    let mut calls = JoinSet::new();
    let writer = db.clone();
    calls.spawn(async move { writer.execute(ENDLESS, ()).await.map(drop) });
    wait_for_problem(db.cluster(), ProblemKind::SlowStatement, true).await;
    calls.shutdown().await;
    for _ in 0..20 {
        tokio::time::timeout(Duration::from_millis(20), db.query_rows(ENDLESS, ())).await.unwrap_err();
    }
    cluster[0].execute(INSERT, ()).await.unwrap();
    assert_eq!(tokio::time::timeout(HANG, db.query_one(COUNT, ())).await, Ok(Ok(1)));
    wait_for_problem(db.cluster(), ProblemKind::SlowStatement, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_hold_ends_while_it_runs_is_not_committed() {
    static STEP: std::sync::Barrier = std::sync::Barrier::new(2);

    #[derive(Serialize, Deserialize)]
    struct Halting;

    impl Command for Halting {
        const NAME: &'static str = "halting";
        type Reply = ();

        fn apply(self, tx: &mut Transaction<'_>) -> Result<(), SqlError> {
            STEP.wait();
            STEP.wait();
            tx.execute(INSERT, ()).map(drop)
        }
    }

    let cluster = cluster_of(3, || builder().command::<Halting>()).await;
    let guard = cluster.node(0).lock("held").acquire().await.unwrap();
    let fenced = cluster[0].within(HANG).fenced(&guard);
    fenced.execute(INSERT, ()).await.unwrap();
    let halted = tokio::spawn(async move { fenced.submit(Halting).await });
    STEP.wait();
    drop(guard);
    let _next = cluster.node(1).lock("held").acquire().await.unwrap();
    STEP.wait();
    cluster[0].execute(INSERT, ()).await.unwrap();
    assert_eq!(halted.await.unwrap(), Err(Error::Submit(SubmitError::NotCommitted(Refused::Lost))));
    assert_eq!(cluster[2].query_one(COUNT, ()).await, Ok(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_driver_shares_the_database() {
    let cluster = cluster_of(3, builder).await;
    cluster[0].execute(INSERT, ()).await.unwrap();
    let add = "UPDATE accounts SET cents = cents + 1";
    let mut writers = JoinSet::new();
    for db in cluster.iter().map(|db| db.within(HANG)) {
        let driver = rusqlite::Connection::open(db.file().await.unwrap().uri()).unwrap();
        driver.busy_timeout(HANG).unwrap();
        writers.spawn_blocking(move || (0..30).for_each(|_| driver.execute_batch(add).unwrap()));
        writers.spawn(async move {
            for _ in 0..30 {
                db.execute(add, ()).await.unwrap();
            }
        });
    }
    writers.join_all().await;
    assert_eq!(cluster[2].query_one("SELECT cents FROM accounts", ()).await, Ok(181));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_migration_changes_nothing_and_is_a_problem() {
    let cluster = cluster_of(1, || builder().migration(2, format!("{INSERT}; VACUUM; nonsense"))).await;
    assert!(matches!(cluster[0].migrated().await, Err(Error::Migration { number: 2, .. })));
    let text = wait_for_problem(cluster.node(0), ProblemKind::Migration, true).await.unwrap();
    assert!(text.contains("migration 2 is refused: statement 3"), "{text}");
    assert_eq!(cluster[0].query_one(COUNT, ()).await, Ok(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quick_query_sees_each_write_and_may_become_slow() {
    let cluster = cluster_of(1, builder).await;
    let sql =
        "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT ?) SELECT count(*) FROM c, accounts";
    for count in 1..=20 {
        cluster[0].execute(INSERT, ()).await.unwrap();
        assert_eq!(cluster[0].local().query_one(sql, [1]).await, Ok(count));
    }
    assert_eq!(cluster[0].local().query_one(sql, [50_000]).await, Ok(1_000_000));
}
