//! The ways of an ordinary file into the cluster, and out of it.

use std::fs;

use futures_util::future::try_join_all;
use slimcluster_vfs::Error;
use tokio::time::timeout;

use super::*;

#[tokio::test]
async fn three_copies_import_one_file_with_its_wal_once() {
    let (copies, folder) = (copies(3).await, tempfile::tempdir().unwrap());
    let [living, file, out] = ["living.db", if cfg!(windows) { "a b#%.db" } else { "a b?#%.db" }, "out.db"]
        .map(|name| folder.path().join(name));
    let old = Connection::open(&living).unwrap();
    run(&old, "PRAGMA page_size = 1024; PRAGMA user_version = 9; PRAGMA encoding = 'UTF-16'");
    assert_eq!(one::<String>(&old, "PRAGMA journal_mode = WAL"), "wal");
    run(&old, &format!("{}; INSERT INTO t VALUES ('only in the WAL')", fill(1_000)));
    fs::copy(&living, &file).unwrap();
    fs::copy(living.with_extension("db-wal"), file.with_extension("db-wal")).unwrap();
    let before = fs::read(&file).unwrap();

    let (a, b, c) = tokio::join!(copies[0].import(&file), copies[1].import(&file), copies[2].import("gone.db"));
    assert_eq!([a, b, c].into_iter().filter(|it| *it.as_ref().unwrap()).count(), 1);
    assert!(fs::read(&file).unwrap() == before);
    run(&connect(&copies[1]), "INSERT INTO t VALUES (1)");
    assert!(!copies[2].import("gone.db").await.unwrap());

    copies[0].export(&out).await.unwrap();
    assert!(copies[0].export(&out).await.unwrap_err().to_string().contains("exists"));
    let out = Connection::open(out).unwrap();
    assert_eq!((count(&out), one(&out, "PRAGMA user_version"), one(&out, "PRAGMA page_size")), (1_002, 9, 1_024));
    assert_sound(&out);
}

#[tokio::test]
async fn a_file_whose_writer_crashed_comes_without_the_half_transaction() {
    let (copies, folder) = (copies(1).await, tempfile::tempdir().unwrap());
    let [living, file] = ["living.db", "crashed.db"].map(|name| folder.path().join(name));
    let old = Connection::open(&living).unwrap();
    run(&old, &format!("{}; PRAGMA cache_size = 1; BEGIN; UPDATE t SET a = printf('%01000d', 0)", fill(100)));
    fs::copy(&living, &file).unwrap();
    fs::copy(living.with_extension("db-journal"), file.with_extension("db-journal")).unwrap();
    assert!(copies[0].import(&file).await.unwrap());
    assert_eq!(one::<f64>(&connect(&copies[0]), "SELECT total(a) FROM t"), 5_050.0);
}

#[tokio::test]
async fn an_import_takes_no_wrong_file_and_overwrites_nothing() {
    let (copies, folder) = (copies(1).await, tempfile::tempdir().unwrap());
    let [sound, wrong] = ["sound.db", "wrong.db"].map(|name| folder.path().join(name));
    run(&Connection::open(&sound).unwrap(), &fill(100));
    let collation = "CREATE INDEX i ON t (a COLLATE nocase); PRAGMA writable_schema = ON;
                     UPDATE sqlite_master SET sql = replace(sql, 'nocase', 'of_the_program')";
    run(&Connection::open(&sound).unwrap(), collation);
    let bytes = fs::read(&sound).unwrap();
    assert!(copies[0].import(&wrong).await.unwrap_err().to_string().contains("the file does not exist"));
    for (content, reason) in [
        (&b""[..], "no SQLite database"),
        (b"CREATE TABLE t (a);\n", "no SQLite database"),
        (&bytes[..40_960], "damaged"),
        (&bytes[..bytes.len() - 100], "within a page"),
        (&[&bytes[..40_960], &[7; 4_096], &bytes[45_056..]].concat(), "damaged"),
    ] {
        fs::write(&wrong, content).unwrap();
        let error = copies[0].import(&wrong).await.unwrap_err().to_string();
        assert!(error.contains("wrong.db") && error.contains(reason), "{error}");
    }
    run(&connect(&copies[0]), &fill(1));
    assert!(matches!(copies[0].import(&sound).await, Err(Error::NotEmpty)));
    assert_eq!(count(&connect(&copies[0])), 1);
    assert!(slimcluster_vfs::attach(copies.node(0), "new").await.unwrap().import(&sound).await.unwrap());
}

#[tokio::test]
async fn a_stopped_node_leaves_an_ordinary_file_that_others_may_read() {
    let folder = tempfile::tempdir().unwrap();
    let mut copies = copies_in(1, folder.path()).await;
    for round in 1..=2 {
        run(&connect(&copies[0]), &format!("{}; {}", fill(2_000), fill(1)));
        copies.node(0).shutdown().await;
        let plain = Connection::open(main_file(folder.path(), 0)).unwrap();
        assert_eq!(count(&plain), 2_001 * round);
        assert_sound(&plain);
        copies.restart(0).await.unwrap();
    }
}

#[tokio::test]
async fn without_any_file_the_database_begins_empty_and_a_late_file_is_refused() {
    let (mut copies, folder) = (copies(3).await, tempfile::tempdir().unwrap());
    let file = folder.path().join("shop.db");
    let all = try_join_all(copies.iter().map(|db| db.import_if_exists(&file)));
    assert_eq!(timeout(HANG, all).await.unwrap().unwrap(), [false; 3]);
    run(&connect(&copies[0]), &fill(1));
    copies.crash(2).await.unwrap();
    assert!(!timeout(HANG, copies[1].import_if_exists(&file)).await.unwrap().unwrap());
    run(&Connection::open(&file).unwrap(), &fill(7));
    assert!(matches!(copies[1].import_if_exists(&file).await, Err(Error::NotEmpty)));
}

#[tokio::test]
async fn copies_without_the_file_wait_for_one_whose_import_has_failed() {
    let (mut copies, folder) = (copies(3).await, tempfile::tempdir().unwrap());
    let file = folder.path().join("shop.db");
    let start = async |db: DatabaseFile| (db.import_if_exists("gone.db").await.unwrap(), count(&connect(&db)));
    let others = [0, 1].map(|copy| tokio::spawn(start(copies[copy].clone())));
    fs::write(&file, "half an upload").unwrap();
    assert!(matches!(copies[2].import_if_exists(&file).await, Err(Error::File { .. })));
    copies.crash(2).await.unwrap();
    let mut status = copies.node(0).watch_status();
    let shown = status.wait_for(|it| it.problems.iter().any(|problem| problem.name() == "import_waits"));
    timeout(HANG, shown).await.unwrap().unwrap();

    fs::remove_file(&file).unwrap();
    run(&Connection::open(&file).unwrap(), &fill(7));
    copies.restart(2).await.unwrap();
    assert!(copies[2].import_if_exists(&file).await.unwrap());
    assert_eq!(timeout(HANG, try_join_all(others)).await.unwrap().unwrap(), [(false, 7); 2]);
}

#[tokio::test]
async fn a_file_with_other_rows_than_at_its_import_is_a_problem_until_it_is_gone() {
    let (copies, folder) = (copies(1).await, tempfile::tempdir().unwrap());
    let file = folder.path().join("shop.db");
    let old = Connection::open(&file).unwrap();
    run(&old, &format!("PRAGMA journal_mode = WAL; {}", fill(20)));
    run(
        &old,
        r#"CREATE TABLE "a ""b" (k PRIMARY KEY, v, w AS (v + 1)) WITHOUT ROWID; INSERT INTO "a ""b" VALUES (1, 0.5)"#,
    );
    let digest = async |name: &str| {
        assert!(slimcluster_vfs::attach(copies.node(0), name).await.unwrap().import(&file).await.unwrap());
        copies.node(0).kv().get(&format!("slimcluster/imported/{name}")).await.unwrap().unwrap().value
    };
    let first = digest("first").await;
    run(&old, "PRAGMA journal_mode = DELETE; PRAGMA page_size = 1024; VACUUM; ANALYZE; PRAGMA journal_mode = WAL");
    assert_eq!(digest("second").await, first, "the rows are the same");

    assert!(copies[0].import(&file).await.unwrap());
    run(&old, r#"UPDATE "a ""b" SET v = 0.25"#);
    assert!(!copies[0].import_if_exists(&file).await.unwrap());
    let problem = || copies.node(0).status().problems.into_iter().find(|it| it.text.contains(r#""shop" has imported"#));
    wait_until(|| problem().is_some_and(|it| it.name() == "import_differs" && it.remedy().contains("new name")));
    assert_eq!(copies.node(0).why_not_ready(), None);
    drop(old);
    fs::remove_file(&file).unwrap();
    wait_until(|| problem().is_none());
}
