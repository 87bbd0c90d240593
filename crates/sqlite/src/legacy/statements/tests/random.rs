//! Random SQL, cut into different batches, gives equal replies, digests and databases.

use xxhash_rust::xxh3::xxh3_64;

use super::*;

const SCHEMA: &str = "
    CREATE TABLE parent (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, at DEFAULT CURRENT_TIMESTAMP, json);
    CREATE TABLE child (parent REFERENCES parent ON DELETE CASCADE, n CHECK (n <> 3), luck DEFAULT (random()));
    CREATE TABLE late (parent REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE pairs (k PRIMARY KEY, v) WITHOUT ROWID;
    CREATE TABLE history (what, at, last);
    CREATE VIRTUAL TABLE words USING fts5(text);
    CREATE VIRTUAL TABLE boxes USING rtree(id, low, high);
    CREATE TRIGGER noted AFTER UPDATE ON parent BEGIN
        INSERT INTO history VALUES (new.id, unixepoch('subsec'), last_insert_rowid());
        SELECT RAISE(ROLLBACK, 'no') WHERE new.name = 'n7';
    END;";

/// Each `#` becomes a digit.
const STATEMENTS: &[&str] = &[
    "INSERT INTO parent (name, json) VALUES ('n#', json_object('a', #, 'b', hex(randomblob(#)))) RETURNING *",
    "INSERT INTO parent (id, name) VALUES (#, 'm##')",
    "INSERT OR ROLLBACK INTO parent (name) VALUES ('n#')",
    "INSERT OR FAIL INTO parent (name) VALUES ('f###'), ('n#')",
    "INSERT OR REPLACE INTO parent (id, name) VALUES (#, 'n#')",
    "UPDATE parent SET name = 'n#', json = json_set(json, '$.t', datetime('now', '+# days')) WHERE id = #",
    "DELETE FROM parent WHERE id = #",
    "INSERT INTO child (parent, n) VALUES (#, #), (last_insert_rowid(), changes())",
    "INSERT INTO child (parent, n) SELECT id, # FROM parent ORDER BY random() LIMIT 2",
    "DELETE FROM child WHERE rowid IN (SELECT rowid FROM child WHERE n > # AND parent > # LIMIT 1)",
    "INSERT INTO late VALUES (#)",
    "DELETE FROM late",
    "INSERT INTO pairs VALUES (#, random()) ON CONFLICT DO UPDATE SET v = v / 2 + changes()",
    "INSERT INTO words VALUES ('tea # and cake ##')",
    "DELETE FROM words WHERE rowid = #",
    "INSERT INTO words (words) VALUES ('optimize')",
    "INSERT INTO history SELECT text, rank, last_insert_rowid() FROM words WHERE words MATCH '#' ORDER BY rank LIMIT 1",
    "INSERT INTO boxes VALUES (##, #, 1#)",
    "INSERT INTO history (rowid, what) VALUES (9223372036854775807, #)",
    "CREATE INDEX i# ON child (n, parent)",
    "CREATE INDEX j# ON child (parent, luck)",
    "DROP INDEX i#",
    "ALTER TABLE late ADD COLUMN c#",
    "ANALYZE",
    "SELECT count(*), changes(), last_insert_rowid(), random() FROM child",
    "nonsense #",
];

struct Dice(u64);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        self.0 += 1;
        xxh3_64(&self.0.to_le_bytes()) as usize % end
    }

    fn command(&mut self) -> Write {
        let count = 1 + self.below(3) * self.below(2);
        let mut statement = |_| {
            let pattern = STATEMENTS[self.below(STATEMENTS.len())].chars();
            pattern.map(|letter| if letter == '#' { (b'0' + self.below(10) as u8).into() } else { letter }).collect()
        };
        let statements: Vec<String> = (0..count).map(&mut statement).collect();
        let statements: Vec<&str> = statements.iter().map(String::as_str).collect();
        if self.below(3) == 0 { careless(&statements) } else { sql(&statements) }
    }
}

#[test]
fn random_sql_gives_equal_databases_in_all_batches() {
    let seeds = std::env::var("SQL_SEEDS").map_or(4, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let mut dice = Dice(seed << 32);
        let commands: Vec<Write> = (0..300).map(|_| dice.command()).collect();
        let mut run = |batch_max: usize, restarts: bool| {
            let (mut trial, mut replies, mut rest) = (with_schema(SCHEMA), Vec::new(), &commands[..]);
            while let Some(batch) =
                rest.split_off(..rest.len().min(1 + dice.below(batch_max))).filter(|it| !it.is_empty())
            {
                replies.extend(trial.apply(batch).iter().map(|reply| format!("{reply:?}")));
                if restarts && dice.below(4) == 0 {
                    trial.restart(|_| ());
                }
            }
            (replies, dump(trial.reader()), trial.bookmark())
        };
        let alone = run(1, false);
        let failed = alone.0.iter().filter(|reply| reply.starts_with("Err")).count();
        assert!((30..200).contains(&failed), "seed {seed}: {failed} commands have failed");
        for other in [run(300, false), run(10, true)] {
            for ((one, other), command) in alone.0.iter().zip(&other.0).zip(&commands) {
                assert_eq!(one, other, "seed {seed}: {command:?}");
            }
            assert_eq!(alone.1, other.1, "seed {seed}");
            assert_eq!(alone.2, other.2, "seed {seed}");
        }
    }
}
