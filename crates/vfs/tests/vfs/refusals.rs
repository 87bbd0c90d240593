//! Uses of SQLite that would hide a failure get an error at once.
#![allow(unsafe_code, reason = "rusqlite has blobs, trace hooks and `serialize` only with further features")]

use std::ptr;

use rusqlite::ffi;
use rusqlite::functions::FunctionFlags;

use super::*;

/// Opens the first blob for writing, reads it, and writes `byte`, if there is one. Returns the first error code.
fn use_blob(db: &Connection, byte: Option<u8>) -> i32 {
    let mut blob = ptr::null_mut();
    // SAFETY: the connection is open, the names are C strings, and each buffer has one byte.
    unsafe {
        let mut code =
            ffi::sqlite3_blob_open(db.handle(), c"main".as_ptr(), c"t".as_ptr(), c"a".as_ptr(), 1, 1, &mut blob);
        if code == ffi::SQLITE_OK {
            code = ffi::sqlite3_blob_read(blob, [0_u8].as_mut_ptr().cast(), 1, 0);
        }
        if let (ffi::SQLITE_OK, Some(byte)) = (code, byte) {
            code = ffi::sqlite3_blob_write(blob, [byte].as_ptr().cast(), 1, 0);
        }
        ffi::sqlite3_blob_close(blob);
        code
    }
}

#[tokio::test]
async fn a_blob_is_written_only_within_a_transaction() {
    let copies = copies(1).await;
    run(&connect(&copies[0]), "CREATE TABLE t (a); INSERT INTO t VALUES (x'00')");
    for (before, mode) in (0..).zip(["WAL", "MEMORY", "OFF"]) {
        let db = connect(&copies[0]);
        one::<String>(&db, &format!("PRAGMA journal_mode = {mode}"));
        // Without a journal file, only the opening can be refused.
        assert_eq!(use_blob(&db, None) == ffi::SQLITE_OK, mode == "WAL", "{mode}");
        assert_ne!(use_blob(&db, Some(9)), ffi::SQLITE_OK, "{mode}");
        let failure = copies[0].last_failure().unwrap();
        assert!(failure.cause() == Cause::Refused && failure.to_string().contains("within a transaction"), "{failure}");
        assert_eq!(one::<Vec<u8>>(&db, "SELECT a FROM t"), [before]);

        run(&db, "BEGIN");
        assert_eq!(use_blob(&db, Some(before + 1)), ffi::SQLITE_OK, "{mode}");
        run(&db, "COMMIT");
        assert_eq!(one::<Vec<u8>>(&connect(&copies[0]), "SELECT a FROM t"), [before + 1]);
    }
}

/// The virtual table of sqlite-vec stores its rows like this function.
#[tokio::test]
async fn a_statement_may_write_a_blob_itself() {
    let copies = copies(1).await;
    let db = connect(&copies[0]);
    db.create_scalar_function("store", 1, FunctionFlags::SQLITE_UTF8, |call| {
        let byte = call.get(0)?;
        // SAFETY: the function uses the connection only while that runs it.
        Ok(use_blob(&*unsafe { call.get_connection() }?, Some(byte)))
    })
    .unwrap();
    run(&db, "CREATE TABLE t (a); INSERT INTO t VALUES (x'00'); CREATE TABLE codes (code)");
    run(&db, "INSERT INTO codes VALUES (store(7))");
    // A query has no commit that could fail.
    assert_ne!(one::<i32>(&db, "SELECT store(8)"), ffi::SQLITE_OK);
    assert_eq!(one::<Vec<u8>>(&connect(&copies[0]), "SELECT a FROM t, codes WHERE code = 0"), [7]);
}

#[tokio::test]
async fn a_statement_cannot_leave_its_commit_to_an_open_blob() {
    let copies = copies(1).await;
    let db = connect(&copies[0]);
    run(&db, "CREATE TABLE t (a); INSERT INTO t VALUES (x'00')");
    let mut blob = ptr::null_mut();
    // SAFETY: the connection is open, and the names are C strings.
    unsafe { ffi::sqlite3_blob_open(db.handle(), c"main".as_ptr(), c"t".as_ptr(), c"a".as_ptr(), 1, 1, &mut blob) };
    assert_eq!(cause(db.execute("INSERT INTO t VALUES (1)", ())), Some(Cause::Refused));
    // SAFETY: the blob is open.
    unsafe { ffi::sqlite3_blob_close(blob) };
    assert_eq!(count(&db), 1);
}

#[tokio::test]
async fn returning_needs_a_transaction_without_our_trace_hook() {
    const WRITE: &str = "INSERT INTO t VALUES (7) RETURNING a";
    let copies = copies(1).await;
    let db = connect(&copies[0]);
    // SAFETY: the connection is open.
    unsafe { ffi::sqlite3_trace_v2(db.handle(), 0, None, ptr::null_mut()) };
    run(&db, "CREATE TABLE t (a); INSERT INTO t VALUES (1)");
    assert_eq!(cause(db.query_row(WRITE, (), |_| Ok(()))), Some(Cause::Refused));
    run(&db, "BEGIN");
    assert_eq!(one::<i64>(&db, WRITE), 7);
    run(&db, "COMMIT");
    assert_eq!(count(&db), 2);
}

fn serialize(db: &Connection) -> Option<Vec<u8>> {
    let mut length = 0;
    // SAFETY: the connection is open. SQLite returns null, or an allocation of this length.
    unsafe {
        let bytes = ffi::sqlite3_serialize(db.handle(), c"main".as_ptr(), &mut length, 0);
        let copy = (!bytes.is_null()).then(|| std::slice::from_raw_parts(bytes, length as usize).to_vec());
        ffi::sqlite3_free(bytes.cast());
        copy
    }
}

#[tokio::test]
async fn a_copy_of_a_node_that_stops_is_whole_or_missing() {
    let copies = copies(1).await;
    run(&connect(&copies[0]), &fill(3_000));
    let whole = serialize(&connect(&copies[0])).unwrap();
    assert_eq!(
        whole.windows(1_000).filter(|text| text.ends_with(b"3000") && text.starts_with(&[b'0'; 996])).count(),
        1
    );
    let db = connect(&copies[0]);
    run(&db, "BEGIN");
    one::<i64>(&db, "SELECT rowid FROM t LIMIT 1");
    copies.node(0).shutdown().await;
    assert!(serialize(&db).is_none_or(|copy| copy == whole));
}
