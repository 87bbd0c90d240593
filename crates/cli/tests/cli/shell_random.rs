//! Random scripts beside the real `sqlite3`, and random tables through each export. `SQL_SEEDS` asks for more.

use std::process::Command;

use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus as Rng;
use rusqlite::Connection;
use rusqlite::types::Value;

use super::output_of;
use super::shell::Shell;

const SCHEMA: &str =
    "PRAGMA foreign_keys = OFF; DROP TABLE IF EXISTS a; DROP TABLE IF EXISTS b; DROP TABLE IF EXISTS c;
    CREATE TABLE a (id INTEGER PRIMARY KEY, v); CREATE TABLE b (a REFERENCES a ON DELETE CASCADE, v);
    INSERT INTO a VALUES (1, 'x'), (2, 'y'), (3, 'z'); INSERT INTO b VALUES (1, 0), (2, 0), (2, 0);";
/// `#` becomes a small number, and `..` further statements.
const STATEMENTS: &[&str] = &[
    "INSERT INTO a (v) VALUES ('it''s;\n.#'); INSERT INTO b VALUES (last_insert_rowid(), #);",
    "INSERT INTO b VALUES (#, 'may fail');",
    "REPLACE INTO a VALUES (#, x'0#');",
    "DELETE FROM a WHERE id = #; /* ; */ INSERT INTO a (v) VALUES (changes());",
    "UPDATE b SET v = v + #.5; -- it's",
    "SELECT * FROM a;",
    "CREATE TEMP TABLE t AS SELECT DISTINCT * FROM b; DELETE FROM b; INSERT INTO b SELECT * FROM t; DROP TABLE t;",
    "CREATE TABLE n (id INTEGER PRIMARY KEY, v); INSERT INTO n SELECT * FROM a;
     DROP TABLE a; ALTER TABLE n RENAME TO a;",
    "CREATE TABLE IF NOT EXISTS c (v);
     CREATE TRIGGER IF NOT EXISTS g AFTER DELETE ON b BEGIN INSERT INTO c VALUES (#); END;",
    "CREATE INDEX IF NOT EXISTS i# ON b (v);",
    "SAVEPOINT s#; .. RELEASE s#;",
    "SAVEPOINT r; .. ROLLBACK TO r; .. RELEASE r;",
    "PRAGMA foreign_keys = ON;",
    ".headers on",
];
const OUTSIDE: &[&str] =
    &["BEGIN; .. COMMIT;", "BEGIN; .. ROLLBACK;", "PRAGMA foreign_keys = OFF;", "PRAGMA synchronous = 1;", "VACUUM;"];
const TYPES: &[&str] =
    &["", "TEXT", "INTEGER", "REAL", "NUMERIC", "BOOLEAN", "BLOB", "BINARY(16)", "DATE", "VARCHAR(9)"];
const PIECES: &[&str] = &[
    "", " ", "a", "1", "007", "1.5", "inf", "TRUE", "NULL", "\\x00", "x'00'", "\\N", "'", "\"", "=", "-", ",", ";",
    "|", "\t", "\r", "\n", "\0", "日",
];

/// The last one inserts a row before its parent, in a script that begins like a dump.
fn seeds() -> impl Iterator<Item = (u64, Rng)> {
    (0..std::env::var("SQL_SEEDS").map_or(40, |it| it.parse().unwrap()))
        .chain([421])
        .map(|seed| (seed, Rng::seed_from_u64(seed)))
}

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.random_range(0..all.len())]
}

fn script(rng: &mut Rng, is_outside: bool) -> String {
    let mut text = "\n".to_owned();
    for _ in 0..if is_outside { 6 } else { 2 } {
        let choices = if is_outside && rng.random_ratio(1, 3) { OUTSIDE } else { STATEMENTS };
        text += &(pick(rng, choices).replace('#', &rng.random_range(1..5).to_string()) + "\n");
        while text.contains("..") {
            text = text.replacen("..", &script(rng, false), 1);
        }
    }
    text
}

fn rows(connection: &Connection, sql: &str) -> Vec<Vec<Value>> {
    let mut statement = connection.prepare(sql).unwrap();
    let rows = statement.query_map((), |row| Ok((0..).map_while(|at: usize| row.get(at).ok()).collect()));
    rows.unwrap().map(Result::unwrap).collect()
}

fn content(connection: &Connection) -> Vec<Vec<Value>> {
    let mut all = rows(connection, "SELECT type, name, sql FROM sqlite_master ORDER BY name");
    for object in all.clone() {
        if let [Value::Text(kind), Value::Text(name), _] = &object[..]
            && kind == "table"
        {
            all.extend(rows(connection, &format!("SELECT '{name}', * FROM {name} ORDER BY rowid")));
        }
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_has_the_same_effect_as_in_sqlite3_or_none() {
    if Command::new("sqlite3").arg("-version").output().is_err() {
        return slimcluster_harness::leave_out("sqlite3");
    }
    let shell = Shell::start().await;
    let input = || std::fs::File::open(shell.folder.path().join("script")).unwrap();
    let mut whole = 0;
    for (seed, mut rng) in seeds() {
        let path = shell.folder.path().join(format!("{seed}.db"));
        let both = [Connection::open(shell.nodes[0].1.uri()), Connection::open(&path)].map(Result::unwrap);
        both.iter().for_each(|connection| connection.execute_batch(SCHEMA).unwrap());
        let (before, script) = (content(&both[0]), script(&mut rng, true));
        shell.save("script", &script);
        let mut sqlite3 = Command::new("sqlite3");
        let theirs = output_of(sqlite3.args(["-bail", "-cmd", "PRAGMA foreign_keys = ON"]).arg(&path).stdin(input()));
        let ours = output_of(shell.command("plain", "--write").stdin(input()));
        let reason = ours.clone().err().unwrap_or_default();
        let expected = if reason.contains("Nothing has changed") { before } else { content(&both[1]) };
        assert_eq!(content(&both[0]), expected, "seed {seed}: {script}{reason}");
        assert!(
            ours.is_ok() == theirs.is_ok() || reason.contains("DROP TABLE"),
            "seed {seed}: {script}{reason}{theirs:?}"
        );
        whole += usize::from(ours.is_ok());
    }
    assert!(whole > seeds().count() / 2, "only {whole} scripts have run to their end");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exported_table_is_imported_unchanged() {
    let shell = Shell::start().await;
    let connection = Connection::open(shell.nodes[0].1.uri()).unwrap();
    for (seed, mut rng) in seeds() {
        let rng = &mut rng;
        let columns =
            Vec::from_iter((0..rng.random_range(1..4)).map(|at| {
                format!("[{}c{at}] {}", pick(rng, &["", "", "@", "a b", "a;", "|", "\""]), pick(rng, TYPES))
            }));
        let generated = pick(rng, &["", "", ", g AS (1)"]);
        connection
            .execute_batch(&format!("BEGIN; DROP TABLE IF EXISTS t; CREATE TABLE t ({}{generated})", columns.join(",")))
            .unwrap();
        for _ in 0..30 {
            let values = columns.iter().map(|_| match rng.random_range(0..8) {
                0 => Value::Null,
                1 => Value::Integer(rng.random::<i64>() >> rng.random_range(0..64)),
                2 => Value::Real(f64::from_bits(rng.random())),
                3 => Value::Real(pick(rng, &[0.1 + 0.2, 1.234, 2.0, f64::NEG_INFINITY])),
                4 => Value::Blob(pick(rng, PIECES).into()),
                count => Value::Text((4..count).map(|_| pick(rng, PIECES)).collect()),
            });
            let insert = format!("INSERT INTO t VALUES ({})", vec!["?"; columns.len()].join(","));
            connection.execute(&insert, rusqlite::params_from_iter(values)).unwrap();
        }
        connection.execute_batch("COMMIT").unwrap();
        let before = content(&connection);
        for (file, export, clear) in [("t.csv", "SELECT * FROM t", "DELETE FROM t"), ("t.sql", ".dump", "DROP TABLE t")]
        {
            shell.save(file, shell.run("plain --format=csv", export).unwrap());
            connection.execute_batch(clear).unwrap();
            shell.run("plain --write --import", file).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            let after = content(&connection);
            assert!(
                after == before,
                "seed {seed}, {file}, {columns:?}: {:?}",
                after.iter().zip(&before).find(|(a, b)| a != b)
            );
        }
    }
}
