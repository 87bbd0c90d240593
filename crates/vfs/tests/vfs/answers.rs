//! No answer rests on a commit that is then lost.

use std::thread::{self, JoinHandle};

use axum::body::Body;
use axum::http::Request;
use axum::routing::post;
use rusqlite::ffi;
use tower::ServiceExt as _;

use super::*;

const INSERT: &str = "INSERT INTO t VALUES ('rent')";

/// Lets `second` wait for the write lock, and then gives it a pending commit that no majority gets.
async fn behind_a_lost_commit<T>(second: impl FnOnce(&DatabaseFile, Connection) -> JoinHandle<T>) -> T {
    behind_a_lost(INSERT, second).await
}

async fn behind_a_lost<T>(sql: &str, second: impl FnOnce(&DatabaseFile, Connection) -> JoinHandle<T>) -> T {
    let mut copies = copies(2).await;
    let [first, other] = [(); 2].map(|()| connect(&copies[0]));
    run(&first, "CREATE TABLE t (a UNIQUE)");
    [INSERT, "DELETE FROM t", "BEGIN IMMEDIATE", "COMMIT"].into_iter().for_each(|sql| run(&other, sql));
    // The node learns that a transaction writes after this query.
    run(&other, "BEGIN");
    count(&other);
    [INSERT, "ROLLBACK"].into_iter().for_each(|sql| run(&other, sql));
    run(&first, &format!("BEGIN; {sql}"));
    let second = second(&copies[0], other);
    wait_until(|| has_metric(copies.node(0), "waiting_writers", 1));
    copies.cut(1).unwrap();
    assert!(first.execute_batch("COMMIT").is_err());
    second.join().unwrap()
}

#[tokio::test]
async fn a_single_statement_reports_no_duplicate_of_a_lost_row() {
    for has_own_handler in [false, true] {
        let answer = behind_a_lost_commit(|_, mut db| {
            if has_own_handler {
                let _ = db.progress_handler(1_000, Some(|| false));
            }
            thread::spawn(move || db.execute_batch(INSERT))
        });
        let answer = answer.await;
        assert!(!format!("{answer:?}").contains("UNIQUE"), "{answer:?}");
        assert!(cause(answer).is_some());
    }
}

#[tokio::test]
async fn a_predicted_writer_reads_no_lost_row_before_its_first_write() {
    let rows = behind_a_lost_commit(|_, db| {
        thread::spawn(move || {
            run(&db, "BEGIN");
            db.query_row("SELECT count(*) FROM t", (), |row| row.get::<_, i64>(0))
        })
    });
    // On a busy machine, the token is too old for a further transaction, and the query fails.
    match rows.await {
        Ok(rows) => assert_eq!(rows, 0),
        error => assert!(cause(error).is_some()),
    }
}

#[tokio::test]
async fn no_transaction_mixes_the_size_of_a_lost_commit_with_the_committed_pages() {
    let verdict = behind_a_lost("INSERT INTO t VALUES (zeroblob(20000))", |_, db| {
        thread::spawn(move || {
            run(&db, "BEGIN");
            db.query_row("SELECT count(*) FROM t", (), |_| Ok(()))?;
            db.query_row("PRAGMA integrity_check", (), |row| row.get::<_, String>(0))
        })
    });
    // On a busy machine, the commit is lost before the transaction begins.
    match verdict.await {
        Ok(verdict) => assert_eq!(verdict, "ok"),
        error => assert!(cause(error).is_some()),
    }
}

#[allow(unsafe_code, reason = "rusqlite opens a blob only with a further feature")]
fn opens_first_blob(db: &Connection) -> bool {
    let mut blob = std::ptr::null_mut();
    // SAFETY: the connection is open, and the names are C strings.
    unsafe {
        let code = ffi::sqlite3_blob_open(db.handle(), c"main".as_ptr(), c"t".as_ptr(), c"a".as_ptr(), 1, 0, &mut blob);
        ffi::sqlite3_blob_close(blob);
        code == ffi::SQLITE_OK
    }
}

#[tokio::test]
async fn another_connection_finds_the_row_that_a_transaction_has_met() {
    let copies = copies(1).await;
    let [first, mut second, mut third] = [(); 3].map(|()| connect(&copies[0]));
    run(&first, "CREATE TABLE t (a UNIQUE); CREATE TABLE other (a)");
    count(&third);
    let query = |db: &Connection| db.query_row("SELECT count(*) FROM other", (), |_| Ok(())).unwrap();
    // The node learns that a transaction writes after this query.
    run(&second, "BEGIN");
    query(&second);
    [INSERT, "ROLLBACK"].into_iter().for_each(|sql| run(&second, sql));
    let by_query: fn(&Connection) -> bool = |db| count(db) == 1;
    let among_pragma_rows = |db: &Connection| db.query_row("PRAGMA table_list", (), |_| Ok(count(db))) == Ok(1);
    for (begin, how, finds) in [
        ("BEGIN", "query", by_query),
        ("BEGIN IMMEDIATE", "query", by_query),
        ("BEGIN", "among the rows of a pragma", among_pragma_rows),
        ("BEGIN", "blob", opens_first_blob),
    ] {
        run(&first, "DELETE FROM t");
        run(&first, &format!("BEGIN; {INSERT}"));
        let (second, third) = (&mut second, &mut third);
        thread::scope(|threads| {
            threads.spawn(move || {
                run(second, begin);
                query(second);
                assert!(second.execute_batch(INSERT).unwrap_err().to_string().contains("UNIQUE"));
                assert!(finds(third), "{begin}: {how}");
                run(second, "ROLLBACK");
            });
            wait_until(|| has_metric(copies.node(0), "waiting_writers", 1));
            run(&first, "COMMIT");
        });
    }
}

#[tokio::test]
async fn the_layer_holds_the_answer_of_a_transaction_that_is_still_open() {
    let response = behind_a_lost_commit(|file, db| {
        let db = std::sync::Arc::new(std::sync::Mutex::new(db));
        let handler = async move || {
            let db = db.lock().unwrap();
            format!("{:?}", db.execute_batch("BEGIN IMMEDIATE").and_then(|()| db.execute_batch(INSERT)))
        };
        let app = axum::Router::new().route("/", post(handler)).layer(file.confirm_layer());
        let answer = app.oneshot(Request::post("/").body(Body::empty()).unwrap());
        thread::spawn(|| tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(answer).unwrap())
    });
    let (head, body) = response.await.into_parts();
    let body = format!("{:?}", axum::body::to_bytes(body, 1_000).await.unwrap());
    // On a busy machine, the token is too old for a further transaction, and `BEGIN` fails.
    let is_unknown = head.status == 504 && head.headers["slimcluster-outcome"] == "unknown";
    assert!(is_unknown || body.contains("Err(") && !body.contains("UNIQUE"), "{body}");
}

#[tokio::test]
async fn a_true_duplicate_stays_one() {
    let copies = copies(1).await;
    let db = connect(&copies[0]);
    run(&db, &format!("CREATE TABLE t (a UNIQUE); {INSERT}"));
    let answer = copies[0].confirm(async { db.execute_batch(INSERT) }).await.unwrap();
    assert!(answer.unwrap_err().to_string().contains("UNIQUE"));
}

#[tokio::test]
async fn a_watcher_hears_of_the_commits_of_another_copy_and_of_the_stop() {
    let copies = copies(2).await;
    let writer = connect(&copies[0]);
    run(&writer, "CREATE TABLE t (a)");
    assert_eq!(count(&connect(&copies[1])), 0);
    let mut commits = copies[1].commits();
    run(&writer, INSERT);
    tokio::time::timeout(HANG, commits.changed()).await.unwrap().unwrap();
    assert_eq!(count(&connect(&copies[1].local())), 1);
    run(&writer, "BEGIN IMMEDIATE; COMMIT");
    assert_eq!(count(&connect(&copies[1])), 1);
    assert!(tokio::time::timeout(Duration::ZERO, commits.changed()).await.is_err());
    copies.node(1).abort().await;
    assert!(commits.changed().await.is_err());
}
