//! A statement saves a round only within its own request. A node that is cut off can make no further round.

use futures_util::future::join_all;
use slimcluster_vfs::in_request;
use tokio::task::spawn_blocking;

use super::*;

/// A round serves for a second, so a busy machine may need another one.
const SLOW: Duration = Duration::from_millis(500);

/// Returns the databases `shop` and `other` of a follower, and its number.
async fn on_a_follower() -> (Copies, [DatabaseFile; 2], usize) {
    let copies = copies(3).await;
    run(&connect(&copies[0]), "CREATE TABLE t (a)");
    let follower = (copies.ready().await.unwrap() + 1) % 3;
    let other = slimcluster_vfs::attach(copies.node(follower), "other").await.unwrap();
    let both = [&copies[follower], &other].map(|db| db.per_request().without_failure_check());
    (copies, both, follower)
}

fn query(db: &DatabaseFile) -> impl FnOnce() -> rusqlite::Result<i64> + use<> {
    let connection = connect(db);
    count(&connection);
    move || connection.query_row("SELECT count(*) FROM t", (), |row| row.get(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn blocking_code_shares_a_round_only_through_in_request_and_while_the_request_runs() {
    let (mut copies, [db, other], follower) = on_a_follower().await;
    let [told, untold, late, foreign] = [(); 4].map(|()| query(&db));
    let late = db.confirm(async { in_request(late) }).await.unwrap();
    let began = Instant::now();
    let requests = other.confirm(async {
        let foreign = in_request(foreign);
        db.confirm(async {
            copies.cut(follower).unwrap();
            let strangers = [spawn_blocking(untold), spawn_blocking(late), spawn_blocking(foreign)];
            let rows = spawn_blocking(in_request(told)).await.unwrap();
            assert!(rows == Ok(0) || began.elapsed() > SLOW && rows.is_err(), "{rows:?}");
            for (place, rows) in join_all(strangers).await.into_iter().enumerate() {
                assert_eq!(cause(rows.unwrap()), Some(Cause::Unavailable), "{place}");
            }
        })
        .await
    });
    requests.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_request_reaches_through_that_of_another_database() {
    let (mut copies, [db, other], follower) = on_a_follower().await;
    let (query, began) = (query(&db), Instant::now());
    let inner = other.confirm(async {
        copies.cut(follower).unwrap();
        (began.elapsed(), query())
    });
    let (delay, rows) = db.confirm(inner).await.unwrap().unwrap();
    assert!(rows == Ok(0) || delay > SLOW, "{rows:?}");
}

/// The node still has the write token, but another one may have taken it since.
#[tokio::test]
async fn a_write_that_commits_nothing_has_no_result_without_a_majority() {
    for sql in [
        "INSERT INTO t VALUES (1)",
        "INSERT OR IGNORE INTO t VALUES (1)",
        "UPDATE t SET a = 1 RETURNING a",
        "BEGIN IMMEDIATE; SELECT * FROM t; ROLLBACK",
    ] {
        let mut copies = copies(2).await;
        let db = connect(&copies[0]);
        run(&db, "CREATE TABLE t (a UNIQUE)");
        // The node learns that the statement writes.
        let _ = db.execute_batch(sql);
        run(&db, "INSERT OR IGNORE INTO t VALUES (1)");
        copies.cut(1).unwrap();
        assert!(cause(db.execute_batch(sql)).is_some(), "{sql}");
    }
}
