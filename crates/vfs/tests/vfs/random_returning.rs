//! Random writes with `RETURNING` give the same results as on a local file.

use super::*;

const SCHEMA: &str = "
    CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, slug UNIQUE, body);
    CREATE TABLE log (a); INSERT INTO log VALUES (0), (0);
    CREATE VIRTUAL TABLE five USING fts5(word);
    CREATE VIRTUAL TABLE four USING fts4(word); INSERT INTO four (four) VALUES ('automerge=2');
    CREATE TRIGGER added AFTER INSERT ON t BEGIN
        INSERT INTO five (rowid, word) VALUES (new.id, 'post ' || new.slug);
        INSERT INTO four (rowid, word) VALUES (new.id, 'post ' || new.slug);
    END;
    CREATE TRIGGER removed AFTER DELETE ON t BEGIN
        DELETE FROM five WHERE rowid = old.id; DELETE FROM four WHERE rowid = old.id;
    END";
const STATE: &str = "SELECT json_array((SELECT json_group_array(id || ' ' || slug || ' ' || length(body)) FROM t),
    (SELECT total(rowid) FROM five('post')), (SELECT total(rowid) FROM four WHERE four MATCH 'post'),
    (SELECT count(*) FROM log))";
const QUERIES: [&str; 4] =
    ["SELECT 1", "SELECT 1 FROM log LIMIT 2", "SELECT id FROM t", "SELECT rowid FROM five('post')"];
const TOO_LARGE: &str = "INSERT INTO t VALUES (NULL, -1, zeroblob(2200000)) RETURNING id";

fn play(db: &Connection, sql: &str, query: &str, way: usize) -> rusqlite::Result<Vec<i64>> {
    let mut query = db.prepare_cached(query)?;
    let mut open = query.query(())?;
    open.next()?;
    let mut seen = Vec::new();
    for row in db.prepare_cached(sql)?.query_map((), |row| row.get(0))? {
        seen.push(row?);
        match way / 2 {
            0 => db.execute_batch("INSERT INTO log VALUES (zeroblob(700))")?,
            1 => assert!(db.execute_batch("INSERT INTO t VALUES (NULL, -2, zeroblob(30000)), (NULL, -2, 0)").is_err()),
            _ => seen.push(count(db)),
        }
        if way.is_multiple_of(2) {
            break;
        }
    }
    open.next()?;
    Ok(seen)
}

#[tokio::test]
async fn random_writes_with_rows_match_a_local_file() {
    let mut seed = 1u64;
    let mut below = |end: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % end
    };
    for setup in [
        "",
        "PRAGMA page_size = 512; PRAGMA auto_vacuum = FULL; PRAGMA cache_size = 5",
        "PRAGMA auto_vacuum = FULL; PRAGMA journal_mode = MEMORY",
        "PRAGMA page_size = 16384; PRAGMA auto_vacuum = INCREMENTAL; PRAGMA journal_mode = PERSIST",
        "PRAGMA page_size = 1024; PRAGMA encoding = 'UTF-16'; PRAGMA journal_mode = TRUNCATE",
    ] {
        let options = Options::default().hold_max(HANG).transaction_bytes_max(2 << 20);
        let copies = copies_with(1, options, |_, node| node).await;
        let folder = tempfile::tempdir().unwrap();
        let (db, plain) = (connect(&copies[0]), Connection::open(folder.path().join("plain")).unwrap());
        let both = |sql: &str| [&db, &plain].into_iter().for_each(|db| run(db, sql));
        both(&format!("{setup}; PRAGMA synchronous = OFF; {SCHEMA}"));
        for step in 0..150 {
            let (slug, bytes, query, way) = (below(30), below(8) * 2_900, QUERIES[below(4)], below(10));
            let sql = match below(6) {
                0 => format!("UPDATE t SET body = zeroblob({bytes}) WHERE slug <= {slug} RETURNING id"),
                1 => format!("DELETE FROM t WHERE slug % 4 = {slug} % 4 RETURNING id"),
                _ => format!("INSERT INTO t VALUES (NULL, {slug}, zeroblob({bytes})) RETURNING id"),
            };
            let place = format!("{setup}: step {step}, way {way}, {sql} beside {query}");
            let (before, after) = match below(12) {
                0 => ("SAVEPOINT a", "RELEASE a"),
                1 => ("BEGIN; SAVEPOINT a", "ROLLBACK TO a; COMMIT"),
                _ => ("", ""),
            };
            if below(15) == 0 {
                assert!(play(&db, TOO_LARGE, query, 9).is_err(), "{place}");
            }
            both(before);
            assert_eq!(play(&db, &sql, query, way), play(&plain, &sql, query, way), "{place}");
            both(after);
            let other = connect(&copies[0]);
            assert_eq!(one::<String>(&other, STATE), one::<String>(&plain, STATE), "{place}");
            assert_sound(&other);
        }
    }
}
