//! A write with `RETURNING` commits before its first row, or that row is an error.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use slimcluster_vfs::Failure;

use super::*;

const SCHEMA: &str = "
    CREATE TABLE posts (id INTEGER PRIMARY KEY AUTOINCREMENT, slug UNIQUE, body);
    CREATE TABLE tags (post REFERENCES posts ON DELETE CASCADE, tag, PRIMARY KEY (tag, post)) WITHOUT ROWID;
    CREATE VIRTUAL TABLE words USING fts5(word);
    CREATE VIRTUAL TABLE spans USING rtree(id, low, high);
    CREATE TRIGGER added AFTER INSERT ON posts BEGIN
        INSERT INTO words (rowid, word) VALUES (new.id, 'post ' || new.slug);
        INSERT INTO spans VALUES (new.id, 0, new.slug);
        INSERT INTO tags VALUES (new.id, new.slug % 3);
    END;
    CREATE TRIGGER removed AFTER DELETE ON posts BEGIN DELETE FROM words WHERE rowid = old.id; END";
const STATE: &str = "SELECT json_array((SELECT json_group_array(id || ' ' || slug || ' ' || length(body)) FROM posts),
    (SELECT total(rowid) FROM words('post')), (SELECT total(high) FROM spans), (SELECT count(*) FROM tags),
    (SELECT seq FROM sqlite_sequence))";

#[tokio::test]
async fn other_connections_see_the_whole_write_while_its_first_row_is_open() {
    for setup in [
        "",
        "PRAGMA page_size = 512; PRAGMA cache_spill = OFF",
        "PRAGMA auto_vacuum = FULL; PRAGMA secure_delete = ON",
        "PRAGMA page_size = 65536; PRAGMA auto_vacuum = INCREMENTAL; PRAGMA cache_size = 3",
        "CREATE TEMP TABLE scratch (a); ATTACH ':memory:' AS other",
    ] {
        let copies = copies(1).await;
        let (db, other, plain) = (connect(&copies[0]), connect(&copies[0]), Connection::open_in_memory().unwrap());
        [&db, &plain].into_iter().for_each(|db| run(db, &format!("{setup}; {SCHEMA}")));
        for step in 0..90 {
            let (slug, bytes) = (step % 30 * 7 % 31, step % 30 * 977);
            let sql = match step % 6 {
                4 => format!("UPDATE posts SET body = zeroblob({bytes}) WHERE slug <= {slug} RETURNING id"),
                5 => format!("DELETE FROM posts WHERE slug % 3 = {slug} % 3 RETURNING id"),
                _ => format!(
                    "INSERT INTO posts VALUES (NULL, {slug}, zeroblob({bytes}))
                     ON CONFLICT DO UPDATE SET body = 'again' RETURNING id"
                ),
            };
            let expected = plain.query_row(&sql, (), |row| Ok((row.get::<_, i64>(0)?, one::<String>(&plain, STATE))));
            let found = db.query_row(&sql, (), |row| {
                // FTS5 checks its index against a cache, which is outdated on `other`, also with a plain file.
                assert_sound(&connect(&copies[0]));
                Ok((row.get(0)?, one(&other, STATE)))
            });
            assert_eq!(found, expected, "{setup}: {sql}");
            assert_eq!((db.changes(), db.last_insert_rowid()), (plain.changes(), plain.last_insert_rowid()), "{sql}");
            assert_eq!(one::<u32>(&other, "PRAGMA page_count"), one::<u32>(&db, "PRAGMA page_count"), "{setup}");
        }
        assert_eq!(copies[0].last_failure(), None);
    }
}

#[tokio::test]
async fn a_failed_commit_is_an_error_of_the_first_row() {
    const WRITE: &str = "INSERT INTO t VALUES (zeroblob(?)) RETURNING rowid";
    let mut copies = copies_with(2, Options::default().transaction_bytes_max(1 << 20), |_, node| node).await;
    let db = connect(&copies[0]);
    let write = |bytes: u32| db.prepare_cached(WRITE)?.query_row([bytes], |row| row.get::<_, i64>(0));
    run(&db, &fill(900));
    // A scan makes the progress handler step back, and a new schema makes the statement begin twice.
    assert_eq!(one::<i64>(&db, "SELECT count(*) FROM t WHERE a > '' AND rowid % 2"), 450);
    run(&connect(&copies[1]), "CREATE TABLE other (a)");
    assert_eq!(cause(write(1_200_000)), Some(Cause::Unknown));
    assert_eq!(Failure::take_from_thread().unwrap().cause(), Cause::TooLarge);
    assert_eq!(write(1), Ok(901));
    copies.cut(1).unwrap();
    assert!(matches!(cause(write(1)), Some(Cause::Unknown | Cause::Unavailable)));
    copies.heal();
    copies.ready().await.unwrap();
    assert_sound(&db);
}

#[tokio::test]
async fn writes_between_the_rows_are_kept_and_later_share_the_commit() {
    let copies = copies(1).await;
    let (db, other) = (connect(&copies[0]), connect(&copies[0]));
    run(&db, "CREATE TABLE t (a); CREATE TABLE moved (a)");
    for (rows_seen_meanwhile, moved) in [(0, 2), (2, 4)] {
        run(&db, "INSERT INTO t VALUES (1), (2)");
        for row in db.prepare("DELETE FROM t RETURNING a").unwrap().query_map((), |row| row.get::<_, i64>(0)).unwrap() {
            db.execute("INSERT INTO moved VALUES (?)", [row.unwrap()]).unwrap();
            assert_eq!(count(&other), rows_seen_meanwhile);
        }
        assert_eq!((count(&other), one(&other, "SELECT count(*) FROM moved")), (0, moved));
    }
}

#[tokio::test]
async fn the_hooks_of_the_program_and_deferred_keys_keep_their_say() {
    let copies = copies(1).await;
    let mut db = connect(&copies[0]);
    run(&db, "CREATE TABLE t (a PRIMARY KEY, b REFERENCES t DEFERRABLE INITIALLY DEFERRED)");
    one::<i64>(&db, "INSERT INTO t VALUES (1, 2) RETURNING a");
    let _ = db.commit_hook(Some(|| true));
    one::<i64>(&db, "INSERT INTO t VALUES (1, 1) RETURNING a");
    assert_eq!(count(&db), 0);

    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let _ = db.progress_handler(1, Some(move || counted.fetch_add(1, Ordering::Relaxed) == usize::MAX));
    for _ in 0..2 {
        count(&db);
        assert!(calls.swap(0, Ordering::Relaxed) > 0);
    }
}

#[tokio::test]
async fn the_first_row_stays_true_after_the_program_has_removed_a_handler_or_our_function() {
    const WRITE: &str = "INSERT INTO t VALUES (zeroblob(?)) RETURNING rowid";
    let copies = copies_with(1, Options::default().transaction_bytes_max(1 << 20), |_, node| node).await;
    let mut db = connect(&copies[0]);
    db.remove_function("slimcluster_request", 1).unwrap();
    run(&db, "CREATE TABLE t (a)");
    for (bytes, expected) in [(1, Some(1)), (1_200_000, None), (5_000_000, None), (1, Some(2))] {
        let _ = db.progress_handler(0, None::<fn() -> bool>);
        let written = db.prepare_cached(WRITE).unwrap().query_row([bytes], |row| {
            assert_eq!(Some(count(&connect(&copies[0]))), expected);
            row.get::<_, i64>(0)
        });
        assert_eq!(written.ok(), expected);
    }
}
