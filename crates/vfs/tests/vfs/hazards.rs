//! Unusual moments for a call: after a change of the schema, beside an open query, and while a thread ends.

use std::cell::OnceCell;
use std::sync::mpsc;
use std::thread;

use slimcluster::ProblemKind;

use super::*;

const LARGE_WRITE: &str = "INSERT INTO t VALUES (randomblob(1200000)) RETURNING rowid";

async fn copy_with_small_transactions() -> Copies {
    let copies = copies_with(1, Options::default().transaction_bytes_max(1 << 20), |_, node| node).await;
    run(&connect(&copies[0]), &fill(20));
    copies
}

#[track_caller]
fn without_hang<T: Send + 'static>(copies: &Copies, call: impl FnOnce() -> T + Send + 'static) -> T {
    let call = thread::spawn(call);
    let is_stuck = || copies.node(0).status().problems.iter().any(|it| it.kind == ProblemKind::NeedsRestart);
    wait_until(|| is_stuck() || call.is_finished());
    assert!(!is_stuck(), "the call never returns");
    call.join().unwrap()
}

/// Runs a statement to its end.
fn for_each_row(db: &Connection, sql: &str, action: impl Fn()) -> rusqlite::Result<()> {
    db.prepare(sql)?.query_map((), |_| Ok(()))?.try_for_each(|row| row.map(|()| action()))
}

/// SQLite prepares the statement again, and does not announce its second start.
#[tokio::test]
async fn a_reader_of_all_returned_rows_gets_its_error_after_a_change_of_the_schema() {
    let copies = copy_with_small_transactions().await;
    let db = with_late_commits(&copies[0]);
    assert_eq!(count(&db), 20);
    run(&connect(&copies[0]), "CREATE TABLE other (a)");
    assert_eq!(cause(without_hang(&copies, move || for_each_row(&db, LARGE_WRITE, || ()))), Some(Cause::TooLarge));
}

#[tokio::test]
async fn a_reader_of_all_returned_rows_gets_its_error_if_it_uses_another_connection_meanwhile() {
    let copies = copy_with_small_transactions().await;
    let (db, other) = (with_late_commits(&copies[0]), connect(&copies[0]));
    let call = move || for_each_row(&db, LARGE_WRITE, || drop(one::<String>(&other, "PRAGMA journal_mode = WAL")));
    assert_eq!(cause(without_hang(&copies, call)), Some(Cause::TooLarge));
}

#[tokio::test]
async fn the_failure_of_another_connection_does_not_hang_a_call() {
    let copies = copy_with_small_transactions().await;
    let (db, other) = (connect(&copies[0]), connect(&copies[0]));
    run(&db, "CREATE TEMP TABLE sums (a)");
    let write = "INSERT INTO sums SELECT count(*) FROM t RETURNING a";
    let call = move || db.query_row(write, (), |_| Ok(cause(other.execute_batch(&fill(1_200)))));
    assert_eq!(without_hang(&copies, call), Ok(Some(Cause::TooLarge)));
}

#[tokio::test]
async fn a_connection_works_while_its_thread_ends() {
    struct WritesAtLast(Connection, mpsc::Sender<rusqlite::Result<()>>);
    impl Drop for WritesAtLast {
        fn drop(&mut self) {
            let _ = self.1.send(self.0.execute_batch(&fill(1)));
        }
    }
    thread_local!(static DB: OnceCell<WritesAtLast> = const { OnceCell::new() });

    let copies = copies(1).await;
    let (db, (sender, result)) = (connect(&copies[0]), mpsc::channel());
    thread::spawn(|| DB.with(|cell| run(&cell.get_or_init(|| WritesAtLast(db, sender)).0, &fill(1))));
    assert_eq!(result.recv_timeout(HANG), Ok(Ok(())));
    assert_eq!(count(&connect(&copies[0])), 2);
}

#[tokio::test]
async fn an_open_query_shows_no_row_of_a_failed_commit() {
    let copies = copies_with(1, Options::default().hold_max(Duration::from_millis(100)), |_, node| node).await;
    let (db, other) = (connect(&copies[0]), connect(&copies[0]));
    run(&db, "CREATE TABLE t (a); INSERT INTO t VALUES (1), (1)");
    for mode in ["delete", "persist", "memory", "off"] {
        one::<String>(&db, &format!("PRAGMA journal_mode = {mode}"));
        let mut query = db.prepare("SELECT a FROM t").unwrap();
        let mut rows = query.query_map((), |row| row.get::<_, i64>(0)).unwrap();
        assert_eq!(rows.next(), Some(Ok(1)));
        run(&db, "BEGIN; UPDATE t SET a = 2");
        run(&other, "INSERT INTO t VALUES (1)");
        assert_eq!(cause(db.execute_batch("COMMIT")), Some(Cause::TooSlow));
        assert!(db.execute_batch("UPDATE t SET a = a + 1").is_err(), "{mode}");
        assert!(rows.flatten().all(|a| a == 1), "{mode}");
        assert_eq!(one::<i64>(&db, "SELECT max(a) FROM t"), 1, "{mode}");
    }
}

#[tokio::test]
async fn a_large_pool_leaves_a_turn_for_later_migrations() {
    let copies = copies(3).await;
    let pool = [(); 40].map(|()| connect(&copies[0]));
    // The whole pool waits for the turn of this copy.
    one::<i32>(&connect(&copies[1]), "PRAGMA user_version");
    for call in pool.map(|db| thread::spawn(move || one::<i32>(&db, "PRAGMA user_version"))) {
        call.join().unwrap();
    }
    let turn = copies.node(2).lock("slimcluster/migrations/shop");
    turn.acquire().await.unwrap().release().await.unwrap();
    let db = connect(&copies[0]);
    run(&db, "BEGIN; CREATE TABLE _sqlx_migrations (a)");
    assert!(turn.try_acquire().await.unwrap().is_none());
}

#[tokio::test]
async fn vacuum_into_takes_the_write_lock_from_no_writer() {
    let copies = copies_with(1, Options::default().hold_max(Duration::from_millis(100)), |_, node| node).await;
    let (writer, folder) = (connect(&copies[0]), tempfile::tempdir().unwrap());
    run(&writer, &format!("{}; BEGIN; DELETE FROM t", fill(1)));
    let path = folder.path().join("copy.db");
    run(&connect(&copies[0]), &format!("VACUUM INTO '{}'", path.display()));
    run(&writer, "COMMIT");
    assert_eq!(count(&Connection::open(path).unwrap()), 1);
}

/// Only SQLite before 3.53 has this bug, so `.ci/floors` is the run that can fail.
#[tokio::test]
async fn a_query_after_an_aborted_write_to_a_full_text_index_sees_later_commits() {
    let copies = copies(1).await;
    let other = connect(&copies[0]);
    run(
        &other,
        "CREATE TABLE t (a UNIQUE); CREATE VIRTUAL TABLE words USING fts5(text);
         CREATE TRIGGER index_words AFTER INSERT ON t BEGIN INSERT INTO words VALUES (new.a); END",
    );
    let inserts = ["INSERT", "BEGIN; INSERT OR ROLLBACK", "BEGIN; CREATE TABLE u (a); INSERT OR ROLLBACK"];
    for (rows, insert) in (1..).zip(inserts) {
        let db = connect(&copies[0]);
        let error = db.execute_batch(&format!("{insert} INTO t VALUES ('a'), ('a')")).unwrap_err();
        assert_eq!(error.to_string(), "UNIQUE constraint failed: t.a");
        run(&other, &format!("INSERT INTO t VALUES ({rows})"));
        assert_eq!(count(&db), rows, "{insert}");
    }
}
