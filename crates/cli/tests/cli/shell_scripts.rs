//! Scripts, dumps and CSV as people and their tools write them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rusqlite::Connection;

use super::assert_says;
use super::shell::Shell;

const FAMILY: &str =
    "CREATE TABLE a (id INTEGER PRIMARY KEY); CREATE TABLE b (id PRIMARY KEY REFERENCES a ON DELETE CASCADE);
    CREATE TABLE c (id REFERENCES b ON DELETE SET NULL);
    INSERT INTO a VALUES (1), (2); INSERT INTO b VALUES (1), (2); INSERT INTO c VALUES (1);";

impl Shell {
    /// The rows and the messages.
    fn says(&self, sql: &str) -> String {
        let output = self.command("plain --write --format=csv", sql).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_is_refused_before_its_first_change() {
    let shell = Shell::start().await;
    shell.says(FAMILY);
    let before = shell.says(".dump");
    for (rest, reason) in [
        ("DROP TABLE a; CREATE TABLE a (id)", r#"DROP TABLE "a" would delete or change rows of "b""#),
        ("DROP TABLE a; DROP TABLE b", r#"rows of "c""#),
        ("CREATE TEMP TABLE t AS SELECT * FROM a; DELETE FROM a; INSERT INTO a SELECT 1 FROM t", "UNIQUE"),
        ("ALTER TABLE a ADD x; ATTACH 'other' AS other", "this is refused"),
        ("ALTER TABLE a ADD x; SELECT readfile(1)", "no such function"),
        ("CREATE TRIGGER g AFTER DELETE ON b BEGIN SELECT 1; END; DROP TABLE c; DROP TABLE a; DROP TABLE b", "would"),
        ("BEGIN; CREATE VIRTUAL TABLE v USING fts5(a); INSERT INTO v SELECT 1 FROM no; DROP TABLE c; END", "no such"),
        ("BEGIN; CREATE TEMP TABLE t (a); INSERT INTO c VALUES (3); INSERT INTO b VALUES (3); END", "FOREIGN KEY"),
        ("BEGIN; PRAGMA defer_foreign_keys = 1; INSERT INTO c VALUES (9); END; DROP TABLE c", "FOREIGN KEY"),
        ("CREATE TEMP TABLE t (a);\n.dump\nDELETE FROM a", "divides the writes"),
        ("PRAGMA hard_heap_limit = 1", "this is refused"),
        ("VACUUM INTO 'copy'", "this is refused"),
        ("DELETE FROM typo", "line 2: no such table"),
        ("DELETE FROM a WHERE id = :id", "a parameter"),
        ("BEGIN; DELETE FROM a", "has no COMMIT"),
        (".backup copy", "is no command"),
        (".read missing", "No such file"),
    ] {
        assert_says(shell.says(&format!("INSERT INTO a VALUES (3);\n{rest}")), reason);
        assert_eq!(shell.says(".dump"), before, "{rest}");
    }
    assert_eq!(shell.says("DROP TABLE a; DROP TABLE b; DROP TABLE c;\n.tables"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shell_reports_each_changed_row() {
    let shell = Shell::start().await;
    assert_eq!(shell.says(FAMILY), "rows changed: 5\n");
    assert_says(shell.says("DELETE FROM a WHERE id = 1"), "rows changed: 1, and 2 more by");
    let partly = "SAVEPOINT s; INSERT INTO a VALUES (3), (4); ROLLBACK TO s; INSERT INTO a VALUES (5); RELEASE s";
    assert_eq!(shell.says(partly), "rows changed: 1\nrows changed and rolled back: 2\n");
    assert_says(shell.says("INSERT INTO a VALUES (6); INSERT OR FAIL INTO a VALUES (7), (6)"), "rows changed: 2\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn dot_commands_have_their_effect_in_order() {
    let shell = Shell::start().await;
    shell.save("rows", "x|y\ntea|TRUE\n");
    shell.save("load.sql", ".bail on\nCREATE TEMP TABLE t (name, ok BOOLEAN);\n.import --csv --skip 1 rows t\n.q");
    let script = ".read load.sql\n.dump none\n.headers off\nSELECT * FROM t;\n.print a b\n.mode line\n.timer on\n\
                  SELECT name || char(10) || 'pot' name, ok FROM t;\nexit\nnonsense";
    assert_says(shell.says(script), "COMMIT;\ntea,1\na b\nname = tea\n       pot\n  ok = 1\nrows changed: 1\ntime: ");
    let twice = ".import rows s\nCREATE TABLE u AS SELECT * FROM s;\n.import rows u\nSELECT count(*) n FROM u";
    assert_says(shell.says(twice), "n\n2\n");
    for (name, text) in [("a.csv", ",\"N, n\"\n0,\"L, A\"\n"), ("b.tsv", "N, n\nL, A\n"), ("c.csv", "N, n\t\nL, A\t\n")]
    {
        shell.import(name, text).unwrap();
        let rows = shell.run("shop --format=json", &format!("SELECT * FROM {}", &name[..1]));
        assert_eq!(rows.unwrap(), "[{\"N, n\":\"L, A\"}]\n", "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_way_takes_the_dumps_of_python_and_of_the_shell() {
    let source = Shell::start().await;
    source.says(
        "CREATE TABLE child (id REFERENCES parent); CREATE TABLE parent (id INTEGER PRIMARY KEY AUTOINCREMENT);
         CREATE VIRTUAL TABLE words USING fts5(text); INSERT INTO words VALUES ('green tea');
         INSERT INTO parent VALUES (1), (7); INSERT INTO child VALUES (1); DELETE FROM parent WHERE id = 7",
    );
    let own = source.says(".dump");
    assert!(source.says(".dump words").contains("words_data"));
    let python = own.replace("PRAGMA foreign_keys=OFF;", "PRAGMA journal_mode=WAL;\n.bail on");
    let python = python.replace(
        "PRAGMA writable_schema=RESET",
        "INSERT INTO \"words\" VALUES('green tea');\nPRAGMA writable_schema=OFF",
    );
    let facts = "SELECT id + seq * (SELECT count(*) FROM words('tea')) n FROM child, sqlite_sequence";
    for dump in [own, python.clone()] {
        let shell = Shell::start().await;
        assert_says(
            shell.import("dump", python.replace("child\" VALUES(1", "child\" VALUES(2")).unwrap_err(),
            "no parent",
        );
        shell.import("dump", &dump).unwrap();
        assert_says(shell.says(&dump), "rows changed");
        assert_eq!(shell.says(facts), "n\n8\n");
        let builder = slimcluster_sqlite::Database::builder;
        let imported = builder("imported").attach(shell.nodes.node(0)).await.unwrap();
        imported.import(shell.folder.path().join("dump"), |_| ()).await.unwrap();
        let migrated = builder("migrated").migration(1, &dump).attach(shell.nodes.node(0)).await.unwrap();
        for database in [&shell.nodes[0].0, &imported, &migrated] {
            assert_eq!(database.query_one(facts, ()).await, Ok(8));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shell_takes_its_turn_beside_a_writer_and_holds_it_up_only_if_told() {
    let shell = Shell::with_hold_max(Duration::from_secs(2)).await;
    shell.says("CREATE TABLE t (n)");
    // A statement that outlasts `hold_max` gets another error. This one is short even on a busy machine, and has too
    // few instructions to be interrupted.
    let short = "SELECT length(hex(zeroblob(1000000))) AS digits_of_a_megabyte_of_zeros_in_hexadecimal;\n";
    let endless = "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n;\n";
    shell.save("large.sql", format!("DROP TABLE t;{}", short.repeat(50_000)));
    shell.save("stuck.sql", endless.repeat(60_000));
    let (connection, is_done) = (Connection::open(shell.nodes[0].1.uri()).unwrap(), &AtomicBool::new(false));
    let mixed = "BEGIN; SELECT count(*) FROM t; UPDATE t SET n = 2; COMMIT; CREATE INDEX i ON t (n); DROP INDEX i;";
    let (turns, [large, stuck]) = std::thread::scope(|scope| {
        scope.spawn(move || {
            while !is_done.load(Ordering::Relaxed) {
                let _ = connection.execute_batch("INSERT INTO t VALUES (1)");
            }
        });
        let results = (
            shell.run("plain --write", &mixed.repeat(20)),
            ["large.sql", "stuck.sql"].map(|it| shell.run("plain --write --import", it)),
        );
        is_done.store(true, Ordering::Relaxed);
        results
    });
    turns.unwrap();
    assert_says(large.unwrap_err(), "would hold up other writers for about");
    assert_says(stuck.unwrap_err(), "--hold-writers");
    assert_eq!(shell.says(".tables"), "t\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_value_arrives_whole_and_too_many_are_refused() {
    let shell = Shell::start().await;
    assert_eq!(shell.says("SELECT zeroblob(300000) b"), format!("b\nx'{}'\n", "00".repeat(300_000)));
    assert_says(shell.says(&format!("SELECT {} 1", "zeroblob(60000000),".repeat(10))), "needs more memory");
}
