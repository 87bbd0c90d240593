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
        "PRAGMA user_version = 1",
        "CREATE TABLE accounts (id, name)",
        "PRAGMA foreign_keys = OFF; CREATE TABLE t (id PRIMARY KEY, up REFERENCES t); INSERT INTO t VALUES (1, 2)",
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

#[tokio::test(flavor = "multi_thread")]
async fn the_output_of_sqlite3_works_as_a_migration_as_a_write_and_as_an_import() {
    const DUMP: &str = include_str!("dump.sql");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), format!("\u{feff}{}", DUMP.replace('\n', "\r\n"))).unwrap();
    let migrated = cluster_of(1, || builder().migration(2, DUMP)).await;
    let (written, imported) = (cluster_of(1, builder).await, cluster_of(1, builder).await);
    let unloadable = "PRAGMA writable_schema=ON; UPDATE sqlite_schema SET sql = 'CREATE TABLE (' WHERE name = 'child';";
    for end in ["", "ROLLBACK; -- due to errors", "DELETE FROM parent;", unloadable] {
        written[0].execute(&DUMP.replace("COMMIT;", end), ()).await.unwrap_err();
    }
    written[0].execute(DUMP, ()).await.unwrap();
    imported[0].import(file.path(), |_| ()).await.unwrap();
    for db in [&migrated[0], &written[0], &imported[0]] {
        assert_eq!(
            db.execute("INSERT INTO parent (name) VALUES ('black tea')", ()).await.unwrap().last_insert_rowid,
            10
        );
        assert_eq!(db.query_one("SELECT count(*) FROM words('tea')", ()).await, Ok(2));
        db.execute("INSERT INTO child VALUES (6)", ()).await.unwrap_err();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_replaces_seed_rows_and_runs_the_migrations_that_its_file_lacks() {
    let build = || {
        builder()
            .migration(2, "INSERT INTO accounts VALUES (1, random(), 0)")
            .migration(3, "ALTER TABLE accounts ADD note DEFAULT 'new'")
    };
    for (beginning, count) in [
        ("PRAGMA journal_mode = WAL; PRAGMA user_version = 2", 1),
        ("PRAGMA user_version = 1", 2),
        ("PRAGMA page_size = 1024; PRAGMA encoding = 'UTF-16le'; PRAGMA user_version = 2", 1),
        ("CREATE TABLE _sqlx_migrations (version); INSERT INTO _sqlx_migrations VALUES (1)", 2),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("old.db");
        let rows = "INSERT INTO accounts VALUES (7, zeroblob(3e6), 1)";
        open(&path).execute_batch(&format!("{beginning}; {SCHEMA}; {rows}")).unwrap();
        let cluster = cluster_of(1, build).await;
        let db = &cluster[0];
        let facts = "SELECT count(*), max(length(name)), min(note) FROM accounts";
        db.query_rows(facts, ()).await.unwrap();
        db.execute("UPDATE accounts SET cents = 5", ()).await.unwrap();
        assert!(db.import(&path, |_| ()).await.unwrap_err().to_string().contains("has rows"));
        db.execute("UPDATE accounts SET cents = 0", ()).await.unwrap();
        db.import(&path, |_| ()).await.unwrap();
        assert_eq!(db.query_one(facts, ()).await, Ok((count, 3_000_000, "new".to_owned())), "{beginning}");
        db.execute("UPDATE accounts SET note = 'newer'", ()).await.unwrap();
        db.backup(folder.path().join("backup.db"), |_| ()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_fails_if_the_schema_does_not_tell_which_migrations_its_file_has_had() {
    const ROW: &str = "INSERT INTO accounts VALUES (7, 'Ann', 5)";
    let cluster = TestCluster::start(1, |node: Cluster| async { Ok(node) }).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let (file, dump) = (folder.path().join("old.db"), folder.path().join("old.sql"));
    let attach = async |name: &str, second: &str, third: &str| {
        let builder = Database::builder(name).migration(1, SCHEMA).migration(20, second).migration(30, third);
        let db = builder.attach(&cluster[0]).await.unwrap();
        db.migrated().await.unwrap();
        db
    };
    let refusal = async |db: &Database, path: &Path| {
        let error = db.import(path, |_| ()).await.unwrap_err().to_string();
        assert_eq!(db.query_one("SELECT count(*) FROM accounts", ()).await, Ok(0));
        error
    };
    let (doubling, note) = ("UPDATE accounts SET cents = cents * 2", "ALTER TABLE accounts ADD note");

    open(&file).execute_batch(&format!("{SCHEMA}; {ROW}")).unwrap();
    for (count, cents) in [(1, 10), (2, 5)] {
        let db = attach(&format!("file-{count}"), doubling, note).await;
        // This number is no count of migrations that fits the schema.
        open(&file).pragma_update(None, "user_version", (count - 1) * 3).unwrap();
        let error = refusal(&db, &file).await;
        assert!(error.contains("migration 20") && error.contains("user_version = 1"), "{error}");
        open(&file).pragma_update(None, "user_version", count).unwrap();
        db.import(&file, |_| ()).await.unwrap();
        assert_eq!(db.query_one("SELECT cents FROM accounts WHERE note IS NULL", ()).await, Ok(cents));
    }

    // The file has the column of migration 30, but not the index of migration 20.
    let db = attach("dump", "CREATE UNIQUE INDEX by_cents ON accounts (cents)", note).await;
    let text = format!("BEGIN; {SCHEMA}; {ROW}; {note}; COMMIT;");
    std::fs::write(&dump, &text).unwrap();
    let error = refusal(&db, &dump).await;
    assert!(error.contains("index by_cents") && error.contains("user_version = 3"), "{error}");
    std::fs::write(&dump, text + "PRAGMA user_version = 3;").unwrap();
    db.import(&dump, |_| ()).await.unwrap();

    // The later migration has left a trace, so the earlier one has run.
    let db = attach("traced", doubling, note).await;
    open(&file).execute_batch(&format!("PRAGMA user_version = 0; {note}")).unwrap();
    db.import(&file, |_| ()).await.unwrap();
    assert_eq!(db.query_one("SELECT cents FROM accounts", ()).await, Ok(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_replaces_a_file_unless_it_has_a_wal_or_a_journal() {
    let cluster = cluster_of(1, builder).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("copy.db");
    std::fs::write(&path, "old").unwrap();
    for (name, appears_later) in [("copy.db-wal", false), ("copy.db-journal", false), ("copy.db-wal", true)] {
        let companion = folder.path().join(name);
        let create = {
            let companion = companion.clone();
            move || std::fs::write(&companion, "old pages").unwrap()
        };
        if !appears_later {
            create();
        }
        let error = cluster[0].backup(&path, move |_| create()).await.unwrap_err();
        assert!(matches!(error, Error::File { .. }) && error.to_string().contains(name), "{error}");
        std::fs::remove_file(companion).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"old");
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }
    cluster[0].backup(&path, |_| ()).await.unwrap();
    open(&path).execute_batch("SELECT * FROM accounts").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn two_backups_to_one_path_do_not_share_their_temporary_file() {
    let cluster = cluster_of(2, builder).await;
    cluster[0].execute("INSERT INTO accounts VALUES (1, zeroblob(6e6), 0)", ()).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("copy.db");
    // The first backup pauses after its first step, until the second one has ended.
    let ((has_begun, mut begun), (resume, resumed)) = (tokio::sync::mpsc::unbounded_channel(), mpsc::channel::<()>());
    let first = cluster[0].backup(&path, move |_| {
        let _ = has_begun.send(());
        let _ = resumed.recv();
    });
    let second = async {
        begun.recv().await;
        let result = cluster[1].backup(&path, |_| ()).await;
        drop(resume);
        result
    };
    assert_eq!(tokio::join!(first, second), (Ok(()), Ok(())));
    assert_eq!(open(&path).query_row("PRAGMA integrity_check", [], |row| row.get::<_, String>(0)).unwrap(), "ok");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_migrations_that_a_driver_has_run_do_not_run_again() {
    const TABLE: &str = "CREATE TABLE IF NOT EXISTS prices (cents)";
    for history in [
        "CREATE TABLE _sqlx_migrations AS SELECT 1 AS version UNION SELECT 2",
        "CREATE TABLE seaql_migrations AS SELECT 'm1_prices' AS version UNION SELECT 'm2_cents'",
        "PRAGMA user_version = 2",
    ] {
        let starts = std::sync::atomic::AtomicUsize::new(0);
        let attach = move |node: Cluster| {
            let is_first = starts.fetch_add(1, std::sync::atomic::Ordering::SeqCst) == 0;
            async move {
                if is_first {
                    let driver = rusqlite::Connection::open(slimcluster_vfs::attach(&node, "shop").await?.uri())?;
                    driver.execute_batch(&format!("{TABLE}; INSERT INTO prices VALUES (500); {history}"))?;
                    return Ok(None);
                }
                let builder = Database::builder("shop")
                    .migration(1, TABLE)
                    .migration(2, "UPDATE prices SET cents = cents * 100")
                    .migration(3, "UPDATE prices SET cents = cents + 1");
                Ok(Some(builder.attach(&node).await?))
            }
        };
        let mut cluster = TestCluster::start(1, attach).await.unwrap();
        cluster.restart(0).await.unwrap();
        assert_eq!(cluster[0].as_ref().unwrap().query_one("SELECT cents FROM prices", ()).await, Ok(501), "{history}");
    }
}
