//! sqlx on a test cluster. A plain `tokio::test` has a runtime with one thread, which all three nodes share.
//!
//! `query!` reads its types from the folder `.sqlx`. After a change of such a query, build the tests once with
//! `SQLX_OFFLINE_DIR` set to that folder, and `DATABASE_URL` set to a local file that has the migrations.

use std::time::Instant;

use slimcluster::testing::TestCluster;
use slimcluster_vfs::{Cause, DatabaseFile, Options};
use sqlx::sqlite::{SqliteAutoVacuum, SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions, SqliteSynchronous};
use sqlx::{Acquire as _, Executor as _, Row as _, SqliteExecutor, SqlitePool};
use tokio::task::JoinSet;

use crate::PATIENCE;

const AMOUNT: &str = "SELECT amount FROM accounts WHERE id = 0";
const DEPOSIT: &str = "UPDATE accounts SET amount = amount + 1 WHERE id = 0";

struct Service {
    db: DatabaseFile,
    pool: SqlitePool,
}

/// All three nodes connect and run the migrations at the same time.
async fn start_with(options: fn(SqliteConnectOptions) -> SqliteConnectOptions) -> TestCluster<Service> {
    let setup = move |cluster| async move {
        let db = slimcluster_vfs::attach(&cluster, "bank").await?;
        let pool = SqlitePool::connect_with(options(db.url().parse()?)).await?;
        sqlx::migrate!().run(&pool).await?;
        Ok(Service { db, pool })
    };
    TestCluster::start(3, setup).await.unwrap()
}

async fn start() -> TestCluster<Service> {
    start_with(|options| options).await
}

async fn number(db: impl SqliteExecutor<'_>, sql: &'static str) -> i64 {
    sqlx::query_scalar(sql).fetch_one(db).await.unwrap()
}

async fn assert_on_all(test: &TestCluster<Service>, sql: &'static str, expected: i64) {
    for Service { pool, .. } in test.iter() {
        assert_eq!(number(pool, sql).await, expected, "{sql}");
        assert_eq!(sqlx::query_scalar::<_, String>("PRAGMA integrity_check").fetch_all(pool).await.unwrap(), ["ok"]);
    }
}

fn cause(error: &sqlx::Error) -> Option<Cause> {
    let cause = Cause::of_code(error.as_database_error()?.code()?.parse().ok()?)?;
    assert_eq!(slimcluster_vfs::http_status(error), if cause == Cause::Unknown { 504 } else { 503 }, "{error}");
    Some(cause)
}

#[tokio::test]
async fn migrations_run_once_although_every_copy_runs_them() {
    let mut test = start().await;
    test.restart(1).await.unwrap();
    test.ready().await.unwrap();
    assert_on_all(&test, "SELECT count(*) FROM _sqlx_migrations WHERE success", 2).await;
    assert_on_all(&test, "SELECT sum(amount) FROM accounts", 1_000).await;
}

#[tokio::test]
async fn checked_queries_see_the_writes_of_another_copy() {
    let test = start().await;
    for (amount, at) in (0..9).zip((0..3).cycle()) {
        let update = sqlx::query!("UPDATE accounts SET amount = ? WHERE id = 7", amount);
        assert_eq!(update.execute(&test[at].pool).await.unwrap().rows_affected(), 1);
        let select = sqlx::query!("SELECT id, amount FROM accounts WHERE id = 7");
        let account = select.fetch_one(&test[(at + 1) % 3].pool).await.unwrap();
        assert_eq!((account.id, account.amount), (7, amount));
    }
}

async fn full_pools_lose_no_update() {
    let test = start_with(|options| options.busy_timeout(PATIENCE)).await;
    let deposit = async |pool: SqlitePool| {
        let mut transaction = pool.begin_with("BEGIN IMMEDIATE").await.unwrap();
        let amount = number(&mut *transaction, AMOUNT).await;
        transaction.execute(sqlx::query("UPDATE accounts SET amount = ? WHERE id = 0").bind(amount + 1)).await.unwrap();
        transaction.commit().await.unwrap();
        pool.execute(DEPOSIT).await.unwrap();
    };
    (0..90).map(|task| deposit(test[task % 3].pool.clone())).collect::<JoinSet<_>>().join_all().await;
    assert_on_all(&test, AMOUNT, 100 + 2 * 90).await;
}

#[tokio::test(flavor = "current_thread")]
async fn full_pools_lose_no_update_on_one_thread() {
    full_pools_lose_no_update().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_pools_lose_no_update_on_several_threads() {
    full_pools_lose_no_update().await;
}

#[tokio::test]
async fn the_usual_options_work() {
    let test = start_with(|options| {
        options
            .create_if_missing(true)
            .journal_mode(SqliteJournalMode::Wal)
            .synchronous(SqliteSynchronous::Normal)
            .foreign_keys(true)
            .auto_vacuum(SqliteAutoVacuum::Full)
            .optimize_on_close(true, None)
    })
    .await;
    let orphan = test[0].pool.execute("INSERT INTO transfers VALUES (1, 0, 10, 1, '')").await.unwrap_err();
    assert!(orphan.as_database_error().unwrap().is_foreign_key_violation(), "{orphan}");

    let pages = number(&test[0].pool, "PRAGMA page_count").await;
    test[1].pool.execute("INSERT INTO transfers VALUES (1, 0, 1, 1, hex(randomblob(100000)))").await.unwrap();
    assert!(number(&test[0].pool, "PRAGMA page_count").await > pages);
    test[2].pool.execute("DELETE FROM transfers").await.unwrap();
    assert_on_all(&test, "PRAGMA page_count", pages).await;

    // `PRAGMA optimize` analyses the tables whose indexes a connection has used.
    let options = SqliteConnectOptions::clone(&test[0].pool.connect_options());
    let closing = SqlitePoolOptions::new().max_connections(1).connect_with(options).await.unwrap();
    closing.execute("CREATE INDEX by_amount ON accounts (amount)").await.unwrap();
    let mut connection = closing.acquire().await.unwrap();
    assert_eq!(number(&mut *connection, "SELECT count(*) FROM accounts WHERE amount = 100").await, 10);
    connection.close().await.unwrap();
    assert_on_all(&test, "SELECT count(*) FROM sqlite_stat1 WHERE idx = 'by_amount'", 1).await;
}

#[tokio::test]
async fn a_plain_transaction_keeps_its_snapshot_and_cannot_write_on_a_stale_one() {
    let test = start().await;
    let mut transaction = test[0].pool.begin().await.unwrap();
    assert_eq!(number(&mut *transaction, AMOUNT).await, 100);
    test[1].pool.execute(DEPOSIT).await.unwrap();
    assert_eq!(number(&mut *transaction, AMOUNT).await, 100);
    assert_eq!(cause(&transaction.execute(DEPOSIT).await.unwrap_err()), Some(Cause::Busy));
    transaction.rollback().await.unwrap();
    assert_on_all(&test, AMOUNT, 101).await;
}

#[tokio::test]
async fn a_plain_transaction_without_rivals_commits_on_every_copy() {
    let test = start().await;
    for (amount, Service { pool, .. }) in (100..).zip(test.iter()) {
        let mut transaction = pool.begin().await.unwrap();
        assert_eq!(number(&mut *transaction, AMOUNT).await, amount);
        transaction.execute(DEPOSIT).await.unwrap();
        transaction.commit().await.unwrap();
    }
}

#[tokio::test]
async fn dropped_transactions_and_savepoints_leave_nothing() {
    let test = start().await;
    test[0].pool.begin().await.unwrap().execute(DEPOSIT).await.unwrap();
    let mut transaction = test[1].pool.begin().await.unwrap();
    transaction.execute(DEPOSIT).await.unwrap();
    transaction.begin().await.unwrap().execute(DEPOSIT).await.unwrap();
    transaction.commit().await.unwrap();
    assert_on_all(&test, AMOUNT, 101).await;
}

#[tokio::test]
async fn a_copy_that_is_cut_off_answers_only_local_reads() {
    let mut test = start().await;
    assert_on_all(&test, AMOUNT, 100).await;
    test.cut(0).unwrap();
    test.ready().await.unwrap();
    test[1].pool.execute(DEPOSIT).await.unwrap();
    assert_eq!(number(&SqlitePool::connect(&test[0].db.local().url()).await.unwrap(), AMOUNT).await, 100);
    assert_eq!(cause(&test[0].pool.execute(AMOUNT).await.unwrap_err()), Some(Cause::Unavailable));
}

/// SQLite rolls back by itself after a failed commit, and sqlx counts the open transactions on its own.
#[tokio::test]
async fn a_pool_works_again_after_a_failed_commit() {
    let mut test = start().await;
    let pool = SqlitePoolOptions::new().max_connections(1).connect(&test[0].db.url()).await.unwrap();
    let mut transaction = pool.begin_with("BEGIN IMMEDIATE").await.unwrap();
    transaction.execute("UPDATE accounts SET amount = 0 WHERE id = 0").await.unwrap();
    test.cut(0).unwrap();
    let error = transaction.commit().await.unwrap_err();
    assert!(cause(&error).is_some(), "{error}");
    test.ready().await.unwrap();
    test[1].pool.execute(DEPOSIT).await.unwrap();
    test.heal();
    test.ready().await.unwrap();

    let mut transaction = pool.begin_with("BEGIN IMMEDIATE").await.unwrap();
    transaction.execute(DEPOSIT).await.unwrap();
    transaction.commit().await.unwrap();
    assert_on_all(&test, AMOUNT, 102).await;
}

/// `fetch_one` ignores the result of `sqlite3_reset`, where SQLite commits.
#[tokio::test]
async fn fetch_one_reports_a_lost_write() {
    const SQL: &str = "UPDATE accounts SET amount = amount + 1 WHERE id = 0 RETURNING amount";
    let mut test = start().await;
    let mut connection = test[0].pool.acquire().await.unwrap();
    assert_eq!(number(&mut *connection, SQL).await, 101);
    test.cut(0).unwrap();
    let call = tokio::time::timeout(PATIENCE, sqlx::query(SQL).fetch_one(&mut *connection));
    assert!(cause(&call.await.unwrap().unwrap_err()).is_some());
    test.ready().await.unwrap();
    assert_eq!(number(&test[1].pool, SQL).await, 102);
    test.heal();
    test.ready().await.unwrap();
    assert_eq!(number(&mut *connection, SQL).await, 103);
}

#[tokio::test]
async fn a_failed_nested_transaction_fails_the_outer_one() {
    let small = || Options::default().transaction_bytes_max(1 << 20);
    let test =
        TestCluster::start(1, move |node| async move { Ok(small().attach(&node, "bank").await?) }).await.unwrap();
    let pool = SqlitePoolOptions::new().max_connections(1).connect(&test[0].url()).await.unwrap();
    pool.execute("CREATE TABLE t (a)").await.unwrap();
    let mut outer = pool.begin().await.unwrap();
    outer.execute("INSERT INTO t VALUES ('debit')").await.unwrap();
    outer.begin().await.unwrap().execute("INSERT INTO t VALUES (zeroblob(9000000))").await.unwrap_err();
    assert_eq!(cause(&outer.execute("INSERT INTO t VALUES ('credit')").await.unwrap_err()), Some(Cause::Interrupted));
    outer.commit().await.unwrap_err();
    let mut next = pool.begin_with("BEGIN IMMEDIATE").await.unwrap();
    assert_eq!(number(&mut *next, "SELECT count(*) FROM t").await, 0);
    next.commit().await.unwrap();
}

#[tokio::test]
async fn after_a_new_column_the_recipe_gives_the_rows_or_an_error() {
    const ALL: &str = "SELECT * FROM accounts";
    const WRITE: &str = "UPDATE accounts SET amount = amount + 1 WHERE id = 0 RETURNING *";
    let test = start().await;
    let pool = slimcluster_vfs::sqlx_pool_options!().connect(&test[0].db.url()).await.unwrap();
    let mut held = pool.acquire().await.unwrap();
    assert_eq!(sqlx::query(ALL).fetch_all(&mut *held).await.unwrap().len(), 10);
    assert_eq!(sqlx::query(ALL).fetch_all(&pool).await.unwrap().len(), 10);

    test[1].db.migrate(test[1].pool.execute("ALTER TABLE accounts ADD note")).await.unwrap().unwrap();
    for sql in [ALL, WRITE] {
        assert_eq!(cause(&sqlx::query(sql).fetch_all(&mut *held).await.unwrap_err()), Some(Cause::Interrupted));
    }
    assert_eq!(number(&mut *held, AMOUNT).await, 100);
    drop(held);
    for _ in 0..3 {
        assert_eq!(sqlx::query(ALL).fetch_all(&pool).await.unwrap().len(), 10);
        assert_eq!(sqlx::query(WRITE).fetch_one(&pool).await.unwrap().len(), 3);
    }
}

#[tokio::test]
async fn a_pool_with_its_own_check_at_acquisition_recovers_from_a_new_column() {
    const ALL: &str = "SELECT * FROM accounts";
    let test = start().await;
    let options = slimcluster_vfs::sqlx_pool_options!().before_acquire(|_, _| Box::pin(async { Ok(true) }));
    let pool = options.max_connections(1).connect(&test[0].db.url()).await.unwrap();
    let mut held = pool.acquire().await.unwrap();
    assert_eq!(sqlx::query(ALL).fetch_one(&mut *held).await.unwrap().len(), 2);

    test[1].db.migrate(test[1].pool.execute("ALTER TABLE accounts ADD note")).await.unwrap().unwrap();
    assert_eq!(cause(&sqlx::query(ALL).fetch_one(&mut *held).await.unwrap_err()), Some(Cause::Interrupted));
    drop(held);
    assert_eq!(sqlx::query(ALL).fetch_one(&pool).await.unwrap().len(), 3);
}

#[tokio::test]
async fn after_a_migration_a_plain_pool_refuses_only_statements_with_other_columns() {
    const ALL: &str = "SELECT * FROM accounts";
    const WRITE: &str = "UPDATE accounts SET amount = amount + 1 WHERE id = 0 RETURNING *";
    const COUNT: &str = "SELECT count(*) FROM accounts";
    let test = start().await;
    let mut held = test[0].pool.acquire().await.unwrap();
    for sql in [ALL, WRITE, COUNT, "SELECT * FROM transfers"] {
        sqlx::query(sql).fetch_all(&mut *held).await.unwrap();
    }
    test[1].pool.execute("ALTER TABLE accounts ADD note").await.unwrap();
    for sql in [ALL, WRITE, ALL] {
        assert!(sqlx::query(sql).fetch_all(&mut *held).await.is_err(), "{sql}");
        assert!(test[0].db.last_failure().unwrap().to_string().contains("sqlx_pool_options!()"));
    }
    assert_eq!([number(&mut *held, COUNT).await, number(&mut *held, AMOUNT).await], [10, 101]);
    sqlx::query("SELECT * FROM transfers").fetch_all(&mut *held).await.unwrap();
    assert_eq!(sqlx::query("SELECT * FROM accounts LIMIT 1").fetch_one(&mut *held).await.unwrap().len(), 3);
}

/// A node that is cut off can answer only from the round of a request.
#[tokio::test]
async fn a_connection_has_its_request_until_it_returns_to_the_pool() {
    let mut test = start().await;
    let follower = (test.ready().await.unwrap() + 1) % 3;
    let db = test[follower].db.per_request().without_failure_check();
    let pool = slimcluster_vfs::sqlx_pool_options!().max_connections(1).connect_lazy(&db.url()).unwrap();
    assert_eq!(number(&pool, AMOUNT).await, 100);
    let began = Instant::now();
    let slow_request = db.confirm(async {
        test.cut(follower).unwrap();
        let amount = sqlx::query_scalar::<_, i64>(AMOUNT).fetch_one(&pool).await;
        // A round serves for a second.
        assert!(amount.is_ok() || cause(&amount.unwrap_err()).is_some() && began.elapsed().as_millis() > 500);
        let pool = pool.clone();
        let stranger = tokio::spawn(async move {
            loop {
                match pool.try_begin().await.unwrap() {
                    Some(mut transaction) => return transaction.execute(AMOUNT).await,
                    None => tokio::task::yield_now().await,
                }
            }
        });
        stranger.await.unwrap()
    });
    assert_eq!(cause(&slow_request.await.unwrap().unwrap_err()), Some(Cause::Unavailable));
}

#[test]
fn a_full_pool_is_a_passing_trouble() {
    let errors = [sqlx::Error::PoolTimedOut, sqlx::Error::RowNotFound, sqlx::Error::Protocol("(code: 5)".into())];
    assert_eq!(errors.map(|error| slimcluster_vfs::http_status(&error)), [503, 500, 500]);
}
