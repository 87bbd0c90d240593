//! A write with `RETURNING` beside other work of its connection.

use std::thread;

use super::*;

const TAKE: &str = "DELETE FROM t RETURNING a";

/// Moves all rows. A local file does that in one commit.
fn move_rows(db: &Connection, meanwhile: impl Fn()) -> rusqlite::Result<()> {
    for row in db.prepare(TAKE)?.query_map((), |row| row.get::<_, i64>(0))? {
        let row = row?;
        meanwhile();
        db.execute("INSERT INTO moved VALUES (?)", [row])?;
    }
    Ok(())
}

/// Whether another connection sees a new row while the first row of its statement is open.
fn commits_early(db: &Connection, other: &Connection) -> bool {
    let before = count(other);
    let mut write = db.prepare_cached("INSERT INTO t VALUES (1) RETURNING a").unwrap();
    write.query_row((), |_| Ok(count(other) > before)).unwrap()
}

fn beside_a_query<T>(db: &Connection, work: impl FnOnce() -> T) -> T {
    db.query_row("SELECT a FROM t", (), |_| Ok(work())).unwrap()
}

#[tokio::test]
async fn another_writer_does_not_split_a_move() {
    let copies = copies(1).await;
    let (db, other) = (connect(&copies[0]), connect(&copies[0]));
    other.busy_timeout(Duration::ZERO).unwrap();
    run(&db, "CREATE TABLE t (a); CREATE TABLE moved (a); CREATE TABLE log (a); INSERT INTO t VALUES (1)");
    let moved = move_rows(&db, || drop(other.execute_batch("INSERT INTO log VALUES (1)")));
    assert_eq!(count(&db) + one::<i64>(&db, "SELECT count(*) FROM moved"), 1, "{moved:?}");
}

#[tokio::test]
async fn a_statement_that_reports_a_constraint_has_not_committed() {
    let copies = copies(1).await;
    for (name, db) in [("plain", Connection::open_in_memory().unwrap()), ("shared", connect(&copies[0]))] {
        run(&db, "CREATE TABLE t (a); INSERT INTO t VALUES (1); CREATE TABLE known (a PRIMARY KEY)");
        run(&db, "CREATE TABLE moved (a REFERENCES known DEFERRABLE INITIALLY DEFERRED)");
        let error = move_rows(&db, || ()).unwrap_err();
        let text = error.to_string();
        assert!(count(&db) == 1 || cause(Err::<(), _>(error)) == Some(Cause::Unknown), "{name}: {text}");
    }
}

#[tokio::test]
async fn a_write_within_the_first_row_returns_beside_another_writer() {
    const ADD: &str = "INSERT INTO t VALUES (1) RETURNING a";
    let copies = copies(1).await;
    let (db, other) = (connect(&copies[0]), connect(&copies[0]));
    other.busy_timeout(Duration::ZERO).unwrap();
    run(&db, "CREATE TABLE t (a); CREATE TABLE log (a)");
    one::<i64>(&db, ADD);
    let call = thread::spawn(move || {
        db.query_row(ADD, (), |_| {
            let own = db.execute_batch("INSERT INTO log VALUES ('own')");
            let _ = other.execute_batch("INSERT INTO log VALUES ('other')");
            own
        })
    });
    wait_until(|| call.is_finished());
    assert_eq!(call.join().unwrap(), Ok(()));
}

#[tokio::test]
async fn a_new_schema_keeps_the_early_commit_beside_a_query() {
    let copies = copies(1).await;
    let (db, other) = (connect(&copies[0]), connect(&copies[0]));
    run(&db, &fill(2));
    assert!(beside_a_query(&db, || commits_early(&db, &other)));
    run(&other, "CREATE TABLE new (a)");
    assert!(beside_a_query(&db, || commits_early(&db, &other)), "after the change");
    run(&db, "CREATE TABLE own (a)");
    assert!(beside_a_query(&db, || commits_early(&db, &other)), "after its own change");
}

#[tokio::test]
async fn a_write_between_rows_fails_at_once_if_another_commit_has_come_first() {
    const ADD: &str = "INSERT INTO t VALUES (1) RETURNING a";
    let copies = copies(1).await;
    let (db, other) = (connect(&copies[0]), connect(&copies[0]));
    run(&db, "CREATE TABLE t (a)");
    one::<i64>(&db, ADD);
    let inner = db.query_row(ADD, (), |_| {
        run(&other, "INSERT INTO t VALUES (2)");
        db.execute_batch("DELETE FROM t")
    });
    assert_eq!((cause(inner), count(&db)), (Some(Cause::Unknown), 3));
    assert_sound(&db);
}

#[tokio::test]
async fn an_own_write_keeps_the_data_version() {
    let copies = copies(1).await;
    let db = connect(&copies[0]);
    run(&db, &fill(2));
    let before: i64 = one(&db, "PRAGMA data_version");
    for sql in ["INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (1) RETURNING a"] {
        db.prepare(sql).unwrap().exists(()).unwrap();
        assert_eq!(one::<i64>(&db, "PRAGMA data_version"), before, "{sql}");
    }
}
