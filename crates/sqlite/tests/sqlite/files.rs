//! Backups and imports.

use std::sync::mpsc;

use slimcluster_sqlite::{Error, Value};

use super::*;

const OLD: &str = r#"
    CREATE TABLE child (parent REFERENCES "the ""parent""", twice AS (parent * 2));
    CREATE TABLE "the ""parent""" (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT);
    CREATE TABLE pairs (k TEXT PRIMARY KEY, v BLOB) WITHOUT ROWID;
    CREATE VIRTUAL TABLE words USING fts5(text);
    CREATE INDEX by_parent ON child (parent);
    CREATE VIEW names AS SELECT name FROM "the ""parent""";
    CREATE TRIGGER indexed AFTER INSERT ON "the ""parent""" BEGIN INSERT INTO words VALUES (new.name); END;
    INSERT INTO "the ""parent""" VALUES (5, 'green tea'), (9, 'cake');
    DELETE FROM "the ""parent""" WHERE id = 9;
    INSERT INTO child (rowid, parent) VALUES (77, 5);
    WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 900) INSERT INTO pairs SELECT n, zeroblob(n) FROM c;
    ANALYZE;"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_imported_and_a_backup_is_an_ordinary_file() {
    let folder = tempfile::tempdir().unwrap();
    let (old, backup) = (folder.path().join("old.db"), folder.path().join("backup.db"));
    open(&old).execute_batch(OLD).unwrap();
    let cluster = cluster_of(3, builder).await;
    let (db, mut reports) = (&cluster[1], Vec::new());
    assert!(matches!(db.import(folder.path().join("missing"), |_| ()).await, Err(Error::File { .. })));
    for spoiler in [
        "CREATE VIRTUAL TABLE t USING fts4(a)",
        "CREATE TABLE t AS SELECT zeroblob(2e6)",
        "CREATE TABLE t AS SELECT CAST(x'e9' AS TEXT)",
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        open(file.path()).execute_batch(spoiler).unwrap();
        assert!(matches!(db.import(file.path(), |_| ()).await, Err(Error::File { .. })), "{spoiler}");
        db.execute("DELETE FROM accounts", ()).await.unwrap();
    }
    db.import(&old, |progress| reports.push((progress.done, progress.total))).await.unwrap();
    assert!(reports.is_sorted() && reports.last().is_some_and(|(done, total)| done == total && *total > 900));
    assert!(db.import(&old, |_| ()).await.unwrap_err().to_string().contains("has rows"));

    let added = cluster[0].execute(r#"INSERT INTO "the ""parent""" (name) VALUES ('black tea')"#, ()).await.unwrap();
    assert_eq!(added.last_insert_rowid, 10);
    assert!(cluster[0].execute("INSERT INTO child VALUES (6)", ()).await.is_err());
    let facts =
        "SELECT (SELECT rowid + twice FROM child), (SELECT count(*) FROM words('tea')), sum(length(v)) FROM pairs";
    assert_eq!(cluster[2].query_rows(facts, ()).await.unwrap().rows, [[87, 2, 405_450].map(Value::Integer)]);

    let (report, reported) = mpsc::channel();
    cluster[2].backup(&backup, move |progress| report.send(progress).unwrap()).await.unwrap();
    assert_eq!(reported.iter().last().unwrap().done, backup.metadata().unwrap().len());
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 2);
    let file = open(&backup);
    assert_eq!(file.query_row(facts, [], |row| row.get::<_, i64>(1)).unwrap(), 2);
    assert_eq!(file.query_row("PRAGMA integrity_check", [], |row| row.get::<_, String>(0)).unwrap(), "ok");
    assert!(matches!(db.backup(folder.path().join("no/folder"), |_| ()).await, Err(Error::File { .. })));

    let other = cluster_of(1, builder).await;
    other[0].import(&backup, |_| ()).await.unwrap();
    assert_eq!(other[0].query_rows(facts, ()).await, db.query_rows(facts, ()).await);
}
