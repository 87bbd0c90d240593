//! Each failed commit says whether it may have happened, and leaves its connection usable.

use axum::body::Body;
use axum::http::Request;
use slimcluster::ProblemKind;
use tower::ServiceExt as _;

use super::*;

#[tokio::test]
async fn a_copy_that_is_cut_off_shows_no_lost_row_and_loses_the_token() {
    let mut copies = copies(3).await;
    let leader = copies.ready().await.unwrap();
    let (lonely, other) = (connect(&copies[leader]), connect(&copies[(leader + 1) % 3]));
    run(&lonely, "CREATE TABLE t (a); BEGIN; INSERT INTO t VALUES ('lost')");
    copies.cut(leader).unwrap();
    // A busy machine may let the node notice the cut before it sends the commit.
    assert!(matches!(cause(lonely.execute_batch("COMMIT")), Some(Cause::Unknown | Cause::Unavailable)));
    assert_eq!(count(&connect(&copies[leader].local())), 0);
    assert_eq!(cause(lonely.execute_batch("SELECT * FROM t")), Some(Cause::Unavailable));
    run(&other, "INSERT INTO t VALUES ('kept')");
    copies.heal();
    copies.ready().await.unwrap();
    run(&lonely, "INSERT INTO t VALUES ('later')");
    for db in [&lonely, &other] {
        assert_eq!(one::<String>(db, "SELECT group_concat(a) FROM t"), "kept,later");
    }
}

#[tokio::test]
async fn a_transaction_beyond_its_limit_changes_nothing() {
    let copies = copies_with(1, Options::default().transaction_bytes_max(1 << 20), |_, node| node).await;
    let db = connect(&copies[0]);
    run(&db, &fill(500));
    // The first size fails in the commit, and the second one while SQLite spills its cache.
    for rows in [1_200, 9_000] {
        assert_eq!(cause(db.execute_batch(&fill(rows))), Some(Cause::TooLarge));
        assert!(copies[0].last_failure().unwrap().to_string().contains("1048576 bytes"));
        assert_eq!(count(&db), 500);
    }
    run(&db, &fill(500));
    assert_sound(&db);
}

#[tokio::test]
async fn a_pragma_beside_an_open_query_counts_no_refused_pages() {
    let copies = copies_with(1, Options::default().transaction_bytes_max(1 << 20), |_, node| node).await;
    let db = connect(&copies[0]);
    run(&db, &fill(500));
    let pages = || db.query_row("PRAGMA page_count", [], |row| row.get::<_, i64>(0));
    let committed = pages().unwrap();
    for rows in [1_200, 9_000] {
        let mut query = db.prepare("SELECT * FROM t").unwrap();
        let mut cursor = query.raw_query();
        cursor.next().unwrap();
        assert_eq!(cause(db.execute_batch(&fill(rows))), Some(Cause::TooLarge));
        assert_eq!(cause(pages()), Some(Cause::TooLarge));
        drop(cursor);
        assert_eq!(pages(), Ok(committed));
    }
}

#[tokio::test]
async fn a_cached_pragma_beside_an_open_query_does_not_prevent_the_rollback() {
    let copies = copies_with(1, Options::default().transaction_bytes_max(1 << 20), |_, node| node).await;
    let db = connect(&copies[0]);
    run(&db, &fill(500));
    let mut pragma = db.prepare("PRAGMA freelist_count").unwrap();
    let mut query = db.prepare("SELECT * FROM t").unwrap();
    let mut cursor = query.raw_query();
    cursor.next().unwrap();
    run(&db, "BEGIN");
    assert_eq!(cause(db.execute_batch(&fill(9_000))), Some(Cause::TooLarge));
    drop(pragma.query_row([], |_| Ok(())));
    run(&db, "ROLLBACK");
    drop(cursor);
    assert_eq!(count(&db), 500);
}

/// These are the statements of sqlx 0.8.
#[tokio::test]
async fn sqlx_can_roll_back_a_transaction_that_has_already_failed() {
    let copies = copies_with(1, Options::default().transaction_bytes_max(1 << 20), |_, node| node).await;
    let db = connect(&copies[0]);
    run(&db, &format!("{}; BEGIN; {}", fill(1), fill(1_200)));
    assert_eq!(cause(db.execute_batch("COMMIT")), Some(Cause::TooLarge));
    run(&db, "ROLLBACK");

    run(&db, "BEGIN; INSERT INTO t VALUES (1); SAVEPOINT _sqlx_savepoint_1");
    assert_eq!(cause(db.execute_batch("INSERT INTO t VALUES (randomblob(9000000))")), Some(Cause::TooLarge));
    run(&db, "ROLLBACK TO SAVEPOINT _sqlx_savepoint_1");
    assert_eq!(cause(db.execute_batch("INSERT INTO t VALUES (2)")), Some(Cause::Interrupted));
    assert!(db.execute_batch("COMMIT").is_err(), "half of a transaction was committed");
    run(&db, "ROLLBACK");

    ["BEGIN", "INSERT INTO t VALUES (3)", "COMMIT"].into_iter().for_each(|sql| run(&db, sql));
    assert_eq!(count(&connect(&copies[0])), 2);
}

#[tokio::test]
async fn no_way_of_nesting_commits_half_of_a_transaction() {
    let copies = copies_with(1, Options::default().transaction_bytes_max(1 << 20), |_, node| node).await;
    let db = connect(&copies[0]);
    run(&db, "CREATE TABLE t (a)");
    for [outer, inner, undo, commit] in [
        ["BEGIN", "", "", "COMMIT"],
        ["begin immediate", "SAVEPOINT diesel_savepoint_1", "ROLLBACK TO SAVEPOINT diesel_savepoint_1", "END"],
        ["SAVEPOINT a", "SAVEPOINT a", "ROLLBACK TO a; RELEASE a", "RELEASE a"],
        ["SAVEPOINT [x y]", "SAVEPOINT \"to\"\";\" -- b", "ROLLBACK TRANSACTION TO \"to\"\";\"", "RELEASE 'X Y'"],
    ] {
        [outer, "INSERT INTO t VALUES ('debit')", inner].into_iter().for_each(|sql| run(&db, sql));
        assert_eq!(cause(db.execute_batch("INSERT INTO t VALUES (zeroblob(9000000))")), Some(Cause::TooLarge));
        assert!(!db.is_autocommit(), "{outer}");
        run(&db, undo);
        assert_eq!(cause(db.execute_batch("INSERT INTO t VALUES ('credit')")), Some(Cause::Interrupted));
        assert!(db.execute_batch(commit).is_err(), "{outer}");
        assert_eq!((db.is_autocommit(), count(&db)), (true, 0), "{outer}");
    }
    // This program relies on SQLite's own rollback.
    assert!(db.execute_batch("BEGIN; INSERT INTO t VALUES (zeroblob(9000000))").is_err());
    run(&db, "BEGIN IMMEDIATE; INSERT INTO t VALUES (1); COMMIT");
    assert_eq!(count(&db), 1);
}

#[tokio::test]
#[allow(unsafe_code, reason = "rusqlite sets a trace hook only with a further feature")]
async fn half_of_a_transaction_does_not_commit_without_our_trace_hook() {
    let copies = copies_with(1, Options::default().transaction_bytes_max(1 << 20), |_, node| node).await;
    run(&connect(&copies[0]), "CREATE TABLE t (a)");
    for (rows, end) in (0..).zip(["ROLLBACK", "BEGIN; COMMIT", "COMMIT"]) {
        let db = connect(&copies[0]);
        // SAFETY: the connection is open.
        unsafe { rusqlite::ffi::sqlite3_trace_v2(db.handle(), 0, None, std::ptr::null_mut()) };
        run(&db, "BEGIN; INSERT INTO t VALUES ('debit')");
        assert_eq!(cause(db.execute_batch("INSERT INTO t VALUES (zeroblob(9000000))")), Some(Cause::TooLarge));
        for rest in ["INSERT INTO t VALUES ('credit')", "SAVEPOINT a; INSERT INTO t VALUES ('credit')"] {
            assert_eq!(cause(db.execute_batch(rest)), Some(Cause::Interrupted), "{rest}");
        }
        run(&db, "RELEASE a");
        assert_eq!(count(&db), rows);
        assert_eq!(db.execute_batch(end).is_ok(), end != "COMMIT", "{end}");
        run(&db, "INSERT INTO t VALUES ('later')");
    }
}

/// rusqlite sends no `ROLLBACK` if SQLite has no transaction, and a pool then lends the connection again.
#[tokio::test]
#[allow(unsafe_code, reason = "rusqlite sets a trace hook only with a further feature")]
async fn a_dropped_transaction_leaves_a_connection_without_our_trace_hook_usable() {
    let copies = copies_with(1, Options::default().transaction_bytes_max(1 << 20), |_, node| node).await;
    let db = connect(&copies[0]);
    run(&db, "CREATE TABLE t (a)");
    // SAFETY: the connection is open.
    unsafe { rusqlite::ffi::sqlite3_trace_v2(db.handle(), 0, None, std::ptr::null_mut()) };
    let transaction = db.unchecked_transaction().unwrap();
    run(&db, "INSERT INTO t VALUES ('debit')");
    assert_eq!(cause(db.execute_batch("INSERT INTO t VALUES (zeroblob(9000000))")), Some(Cause::TooLarge));
    drop(transaction);
    wait_until(|| db.execute_batch("INSERT INTO t VALUES ('later')").is_ok());
    assert_eq!(count(&db), 1);
}

/// SQLite ignores the errors in the last step of such a commit.
#[tokio::test]
async fn a_commit_beside_an_attached_file_reports_its_failure() {
    let copies = copies_with(1, Options::default().hold_max(Duration::from_millis(100)), |_, node| node).await;
    let (db, folder) = (connect(&copies[0]), tempfile::tempdir().unwrap());
    run(&db, &format!("{}; VACUUM INTO '{1}'; ATTACH '{1}' AS other", fill(2), folder.path().join("a").display()));
    run(&db, "BEGIN IMMEDIATE; DELETE FROM main.t");
    run(&connect(&copies[0]), "BEGIN IMMEDIATE; ROLLBACK");
    assert_eq!(cause(db.execute_batch("COMMIT")), Some(Cause::TooSlow));
    assert_eq!(count(&db), 2);
}

#[tokio::test]
async fn connections_outlive_their_node() {
    let copies = copies(1).await;
    let (uri, writer, reader) = (copies[0].uri(), connect(&copies[0]), connect(&copies[0]));
    run(&writer, &format!("{}; BEGIN; INSERT INTO t VALUES (1)", fill(100)));
    run(&reader, "BEGIN");
    assert_eq!(one::<i64>(&reader, "SELECT min(rowid) FROM t"), 1);
    copies.node(0).shutdown().await;
    drop(copies);
    assert!(matches!(cause(writer.execute_batch("COMMIT")), Some(Cause::Unavailable | Cause::Interrupted)));
    assert_eq!(cause(reader.execute_batch("SELECT total(a) FROM t")), Some(Cause::Interrupted));
    assert_eq!(cause(writer.execute_batch("DELETE FROM t")), Some(Cause::Unavailable));
    drop((writer, reader));
    wait_until(|| Connection::open(&uri).is_err());
}

/// `query_row` ignores the error of the commit, as `fetch_one` of sqlx and `get_result` of diesel do.
#[tokio::test]
async fn a_lost_write_with_returning_is_never_a_success() {
    const WRITE: &str = "INSERT INTO t VALUES (randomblob(1200000)) RETURNING rowid";
    let copies = copies_with(1, Options::default().transaction_bytes_max(1 << 20), |_, node| node).await;
    let [db, careless] = [(); 2].map(|()| with_late_commits(&copies[0]));
    run(&db, "CREATE TABLE t (a)");
    let all_rows: Result<Vec<i64>, _> = db.prepare(WRITE).unwrap().query_map((), |row| row.get(0)).unwrap().collect();
    assert_eq!(cause(all_rows), Some(Cause::TooLarge));

    let call = std::thread::spawn(move || one::<i64>(&careless, WRITE));
    let is_reported = || copies.node(0).status().problems.iter().any(|it| it.kind == ProblemKind::NeedsRestart);
    wait_until(|| is_reported() || call.is_finished());
    assert_eq!(one::<i64>(&db, "INSERT INTO t VALUES (1) RETURNING rowid"), 1);
    assert!(!call.is_finished());
    assert!(copies.node(0).why_not_ready().is_some());
    let livez = Request::get("/livez").body(Body::empty()).unwrap();
    assert_eq!(copies.node(0).health_router::<()>().oneshot(livez).await.unwrap().status(), 503);
}
