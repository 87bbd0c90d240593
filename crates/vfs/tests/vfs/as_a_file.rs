//! The things that a program expects of a local file in WAL mode.

use slimcluster_harness::ran_with_variables;

use super::*;

/// With 1,500 rows, it needs a temporary file.
const SORT: &str = "SELECT count(DISTINCT a || a || a) FROM t";

#[tokio::test]
async fn every_connection_answers_like_a_file_in_wal_mode() {
    let folder = tempfile::tempdir().unwrap();
    let copies = copies(1).await;
    let answers = |address: String| {
        let [first, second] = [(); 2].map(|()| Connection::open(&address).unwrap());
        assert_eq!(one::<String>(&first, "PRAGMA journal_mode = WAL"), "wal");
        run(&first, &fill(1));
        let questions = [
            "PRAGMA journal_mode",
            "SELECT * FROM pragma_journal_mode",
            "PRAGMA wal_checkpoint(TRUNCATE)",
            "PRAGMA main.wal_checkpoint",
            "PRAGMA wal_autocheckpoint = 7",
            "PRAGMA journal_size_limit = 9",
            "PRAGMA mmap_size = 8192",
            "PRAGMA locking_mode",
            "PRAGMA page_count",
        ];
        questions.map(|sql| second.query_row(sql, (), |row| Ok(format!("{row:?}"))).unwrap())
    };
    assert_eq!(answers(copies[0].uri()), answers(folder.path().join("local").display().to_string()));
}

#[tokio::test]
async fn a_text_that_sqlite_owns_stays_as_it_is() {
    let copies = copies(1).await;
    let db = connect(&copies[0]);
    run(&db, "PRAGMA encoding = 'UTF-16le'; CREATE TABLE t (a)");
    assert_eq!(one::<String>(&db, "PRAGMA journal_mode = WAL"), "delete");
}

#[tokio::test]
async fn the_folder_takes_files_but_no_local_database_takes_the_place_of_the_shared_one() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join(if cfg!(windows) { "my däta#%41" } else { "my däta?#%41" });
    let further_slash = if cfg!(windows) { "" } else { "/" };
    let copies = copies_in(1, Path::new(&format!("{further_slash}{}", data.display()))).await;
    let db = connect(&copies[0]);
    run(&db, &fill(1));
    let path: String = one(&db, "SELECT file FROM pragma_database_list");
    assert_eq!(Path::new(&path).parent(), Some(&*data.join("0/files")));
    assert_eq!(copies[0].folder(), data.join("0/files"));
    db.execute("VACUUM INTO ?", [format!("{path}.bak")]).unwrap();
    assert_eq!(count(&Connection::open(format!("{path}.bak")).unwrap()), 1);
    let backup = root.path().join(Path::new(&path).file_name().unwrap()).display().to_string();
    run(&db, &format!("VACUUM INTO '{backup}'; ATTACH '{backup}' AS b; DELETE FROM b.t; DETACH b"));
    assert!(Connection::open(&path).is_err());
    assert!(Connection::open(copies[0].uri().split_once('?').unwrap().0).is_err());
}

#[tokio::test]
#[cfg_attr(windows, ignore = "LEFT OUT: Windows renames no folder that is in use")]
async fn a_failed_temporary_file_fails_the_whole_transaction() {
    if ran_with_variables(&[("SQLITE_TMPDIR", ""), ("TMPDIR", "")]) {
        return;
    }
    let data = tempfile::tempdir().unwrap();
    let mut copies = copies_in(1, data.path()).await;
    run(&connect(&copies[0]), &format!("CREATE TABLE steps (a); {}", fill(1_500)));
    let folder = main_file(data.path(), 0).parent().unwrap().to_owned();
    for first in ["INSERT INTO steps VALUES ('debit')", "SELECT * FROM steps"] {
        let db = connect(&copies[0]);
        assert_eq!(one::<i64>(&db, SORT), 1_500);
        run(&db, &format!("BEGIN; {first}"));
        std::fs::rename(&folder, data.path().join("away")).unwrap();
        let sorted = db.query_row(SORT, (), |_| Ok(()));
        std::fs::rename(data.path().join("away"), &folder).unwrap();
        assert!(cause(sorted).is_some());
        assert_eq!(cause(db.execute_batch("INSERT INTO steps VALUES ('credit')")), Some(Cause::Interrupted));
        assert!(db.execute_batch("COMMIT").is_err());

        // If the node's background work has missed the folder too, the database is unusable until a restart.
        drop(db);
        copies.restart(0).await.unwrap();
        copies.ready().await.unwrap();
        assert_eq!(one::<i64>(&connect(&copies[0]), "SELECT count(*) FROM steps"), 0);
    }
}

#[cfg_attr(not(target_os = "linux"), ignore = "LEFT OUT: needs Linux, for /proc")]
#[tokio::test]
async fn temporary_files_go_to_the_first_writable_folder_of_the_variables() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [first, second] = folders.each_ref().map(|folder| folder.path().to_str().unwrap());
    let has_run = [(first, first), ("/no/such/folder", second)].into_iter().all(|(of_sqlite, expected)| {
        ran_with_variables(&[("SQLITE_TMPDIR", of_sqlite), ("TMPDIR", second), ("EXPECTED", expected)])
    });
    if has_run {
        return;
    }
    let data = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let copies = copies_in(1, data.path()).await;
    let db = connect(&copies[0]);
    // The first statement needs a file of SQLite, and the transaction needs one of ours.
    run(&db, &format!("CREATE TEMP TABLE report AS SELECT randomblob(5000000); BEGIN; {}", fill(3_000)));
    let open_files = std::fs::read_dir("/proc/self/fd").unwrap().flatten().filter_map(|it| it.path().read_link().ok());
    let nameless: Vec<_> = open_files.filter(|path| path.to_string_lossy().ends_with(" (deleted)")).collect();
    let expected = std::fs::canonicalize(std::env::var("EXPECTED").unwrap()).unwrap();
    assert!(nameless.iter().filter(|path| path.starts_with(&expected)).count() >= 2, "{nameless:?}");
}

#[tokio::test]
async fn only_a_changed_table_fails_a_connection_with_the_same_schema() {
    let copies = copies(1).await;
    let (db, other) = (connect(&copies[0]), connect(&copies[0]));
    run(&other, &fill(1));
    run(&db, "PRAGMA slimcluster_same_schema");
    count(&db);
    run(&other, "CREATE TABLE new (a); CREATE INDEX by_a ON t (a); VACUUM");
    run(&db, "BEGIN; INSERT INTO t SELECT * FROM new; COMMIT");
    run(&other, "ALTER TABLE new ADD b");
    assert_eq!(cause(db.execute_batch("SELECT * FROM new")), Some(Cause::Interrupted));
}

#[tokio::test]
async fn a_forgotten_transaction_is_no_migration() {
    let copies = copies_with(2, Options::default().hold_max(Duration::from_secs(2)), |_, node| node).await;
    let (db, other) = (connect(&copies[0]), connect(&copies[1]));
    run(&db, "CREATE TABLE t (a)");
    one::<i64>(&db, "PRAGMA user_version");
    run(&db, "BEGIN IMMEDIATE; INSERT INTO t VALUES (1)");
    run(&other, "INSERT INTO t VALUES (2)");
    one::<i64>(&other, "PRAGMA user_version");
    assert!(cause(db.execute_batch("COMMIT")).is_some());
}

#[tokio::test]
async fn a_migration_that_can_still_commit_keeps_its_turn() {
    let copies = copies_with(2, Options::default().hold_max(Duration::from_millis(100)), |_, node| node).await;
    let (db, other) = (connect(&copies[0]), connect(&copies[1]));
    one::<i64>(&db, "PRAGMA user_version");
    run(&db, "BEGIN IMMEDIATE; CREATE TABLE t (a)");
    let next = std::thread::spawn(move || one::<i64>(&other, "PRAGMA user_version"));
    // This pause is longer than `hold_max`, and than the rest that ends a turn.
    tokio::time::sleep(Duration::from_secs(2)).await;
    run(&db, "PRAGMA user_version = 1; COMMIT");
    assert_eq!(next.join().unwrap(), 1);
}

#[test]
fn the_errors_of_sea_orm_have_their_status() {
    let texts = [
        "Execution Error: error returned from database: (code: 51210) disk I/O error",
        "Query Error: error returned from database: (code: 5) database is locked",
        "Failed to acquire connection from pool: Connection pool timed out",
        "Execution Error: error returned from database: (code: 2067) UNIQUE constraint failed",
        "Custom Error: (code: 5)",
    ];
    assert_eq!(texts.map(|text| slimcluster_vfs::http_status(&std::io::Error::other(text))), [504, 503, 503, 500, 500]);
}

#[test]
fn another_error_of_the_cluster_is_a_504_if_its_outcome_is_unknown_and_never_a_503() {
    use slimcluster::{BoxError, Error, ExtensionError, Refused, SubmitError};

    #[derive(Debug, thiserror::Error)]
    #[error("the order has failed")]
    struct Order(#[source] Error);

    let errors: [BoxError; _] = [
        Error::from(SubmitError::NodeStopped).into(),
        Order(ExtensionError::unknown(500, "no reply").into()).into(),
        Error::from(SubmitError::NotCommitted(Refused::Overloaded)).into(),
        Error::from(ExtensionError::not_applied(429, "the queue is full")).into(),
    ];
    assert_eq!(errors.map(|error| slimcluster_vfs::http_status(&*error)), [504, 504, 500, 500]);
}
