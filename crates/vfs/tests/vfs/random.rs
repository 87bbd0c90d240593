//! Random SQL on changing copies gives the same answers as on a plain file. `SQL_SEEDS` sets how much.

use rusqlite::types::Value;

use super::*;

const STEPS: usize = 200;
const SCHEMA: &str = "
    CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, k INTEGER UNIQUE, body TEXT);
    CREATE TABLE child (t REFERENCES t ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED, n, PRIMARY KEY (t, n)) WITHOUT ROWID;
    CREATE VIRTUAL TABLE words USING fts5(text);
    CREATE TRIGGER index_words AFTER INSERT ON t BEGIN INSERT INTO words VALUES ('w' || (new.k % 50) || ' all'); END";

struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 += 1;
        xxhash_rust::xxh3::xxh3_64(&self.0.to_le_bytes()) % end
    }

    fn statement(&mut self) -> String {
        let (k, few, bits) = (self.below(400), self.below(3), self.below(17));
        let body = format!("printf('%0{}d', {k})", 1 + self.below(1 << bits));
        // Before SQLite 3.53, an aborted insert into FTS5 keeps its read lock, which blocks the plain file's writers.
        let abort = if rusqlite::version_number() >= 3_053_000 { "ABORT" } else { "IGNORE" };
        match self.below(32) {
            0..=4 => format!("INSERT INTO t (k, body) VALUES ({k}, {body}) RETURNING id"),
            5 | 6 => format!(
                "WITH RECURSIVE n(i) AS (SELECT {k} UNION ALL SELECT i + 1 FROM n LIMIT 60)
                 INSERT OR {} INTO t (k, body) SELECT i, {body} FROM n",
                ["REPLACE", abort, "FAIL"][few as usize]
            ),
            7 => format!("UPDATE t SET body = {body} WHERE k % 3 = {few}"),
            8 => "UPDATE t SET k = k + 1".to_owned(),
            9 => format!("DELETE FROM t WHERE k > {k} AND k % 3 = {few}"),
            10 => format!("INSERT INTO child VALUES ({k}, {few})"),
            11 | 12 => ["BEGIN", "BEGIN IMMEDIATE", "BEGIN EXCLUSIVE"][few as usize].to_owned(),
            13..=15 => "COMMIT".to_owned(),
            16 => "ROLLBACK".to_owned(),
            17 => "SAVEPOINT s".to_owned(),
            18 => "ROLLBACK TO s".to_owned(),
            19 => "RELEASE s".to_owned(),
            20 => format!("CREATE INDEX IF NOT EXISTS i{few} ON t (substr(body, -{k}))"),
            21 => format!("DROP INDEX IF EXISTS i{few}"),
            22 => format!("ALTER TABLE child ADD c{k} DEFAULT {few}"),
            23 => ["VACUUM", "PRAGMA incremental_vacuum", "ANALYZE"][few as usize].to_owned(),
            24 => "INSERT INTO notes SELECT count(*) FROM t".to_owned(),
            25 => "SELECT * FROM notes".to_owned(),
            26 => format!("SELECT rowid FROM words('w{}')", k % 50),
            27 => "SELECT * FROM child".to_owned(),
            28 => "PRAGMA page_count".to_owned(),
            _ => format!("SELECT * FROM t WHERE k >= {k} ORDER BY k LIMIT 9"),
        }
    }
}

fn answer(connection: &Connection, sql: &str) -> Result<Vec<Vec<Value>>, String> {
    let rows = connection.prepare_cached(sql).and_then(|mut statement| {
        statement.query_map((), |row| (0..row.as_ref().column_count()).map(|at| row.get(at)).collect())?.collect()
    });
    rows.map_err(|error| error.to_string())
}

#[tokio::test]
async fn random_sql_gives_the_answers_of_a_plain_file() {
    for seed in 0..std::env::var("SQL_SEEDS").map_or(8, |seeds| seeds.parse().unwrap()) {
        let (copies, folder, mut random) = (copies(3).await, tempfile::tempdir().unwrap(), Random(seed << 32));
        let plain = || Connection::open(folder.path().join("plain.db")).unwrap();
        for db in [connect(&copies[0]), plain()] {
            run(&db, &format!("PRAGMA page_size = {}; PRAGMA auto_vacuum = {}; {SCHEMA}", 512 << (seed % 8), seed % 3));
        }
        let pairs: Vec<_> = copies.iter().cycle().take(5).map(|db| [connect(db), plain()]).collect();
        for (pair, cache) in pairs.iter().zip([2, 2_000].into_iter().cycle()) {
            let setup = format!("PRAGMA synchronous = OFF; PRAGMA cache_size = {cache}; CREATE TEMP TABLE notes (a)");
            pair.iter().for_each(|db| run(db, &setup));
        }
        let mut pair = &pairs[0];
        for step in 0..STEPS {
            if pair[1].is_autocommit() {
                pair = &pairs[random.below(5) as usize];
            }
            let sql = if step + 1 == STEPS { "ROLLBACK".to_owned() } else { random.statement() };
            assert_eq!(answer(&pair[0], &sql), answer(&pair[1], &sql), "seed {seed}, step {step}: {sql}");
        }
        for db in copies.iter().map(connect) {
            assert!(answer(&db, "SELECT * FROM t") == answer(&plain(), "SELECT * FROM t"), "seed {seed}");
            assert_sound(&db);
        }
    }
}
