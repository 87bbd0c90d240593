//! The features of SQLite, and the refusals.

use rusqlite::functions::FunctionFlags;
use slimcluster::Raft;
use slimcluster_vfs::Failure;

use super::*;

#[tokio::test]
async fn sql_runs_once_so_any_function_gives_all_copies_the_same_rows() {
    let copies = copies(3).await;
    let writer = connect(&copies[0]);
    writer.create_scalar_function("only_here", 0, FunctionFlags::SQLITE_UTF8, |_| Ok(7)).unwrap();
    run(&writer, "CREATE TABLE t (a); INSERT INTO t VALUES (only_here() || random() || julianday())");
    let value: String = one(&writer, "SELECT a FROM t");
    assert!(copies.iter().all(|db| one::<String>(&connect(db), "SELECT a FROM t") == value));
    assert!(has_metric(copies.node(0), "commits_total", 2) && has_metric(copies.node(1), "bytes", 8192));
}

#[tokio::test]
async fn the_pragmas_of_drivers_work_and_each_journal_mode_rolls_back() {
    let copies = copies(1).await;
    let db = connect(&copies[0]);
    assert_eq!(one::<String>(&db, "PRAGMA journal_mode"), "delete");
    for sql in ["PRAGMA journal_mode = WAL", "PRAGMA journal_mode", "pragma main.journal_mode('wal')"] {
        assert_eq!(db.query_row(sql, (), |row| row.get("journal_mode")), Ok("wal".to_owned()), "{sql}");
    }
    assert_eq!(one::<String>(&db, "PRAGMA temp.journal_mode"), "delete");
    run(&db, "PRAGMA synchronous = OFF; PRAGMA foreign_keys = ON; PRAGMA cache_size = 5; PRAGMA optimize");
    for pragma in ["mmap_size = 1000000", "wal_checkpoint(TRUNCATE)", "locking_mode = NORMAL", "wal_autocheckpoint = 1"]
    {
        db.prepare(&format!("PRAGMA {pragma}")).unwrap().query(()).unwrap().next().unwrap();
    }
    for (earlier, mode) in ["truncate", "persist", "memory", "off", "delete"].into_iter().enumerate() {
        assert_eq!(one::<String>(&db, &format!("PRAGMA journal_mode = {mode}")), mode);
        run(&db, &format!("{}; BEGIN; UPDATE t SET a = a || 'x'; DELETE FROM t; ROLLBACK", fill(400)));
        assert_eq!(count(&db), 400 * (earlier as i64 + 1));
        assert_sound(&db);
    }
}

#[tokio::test]
async fn vacuum_shrinks_the_file_and_changes_the_page_size_under_open_connections() {
    let copies = copies(2).await;
    let (writer, reader) = (connect(&copies[0]), connect(&copies[1]));
    run(&writer, &format!("{}; DELETE FROM t WHERE rowid > 1500", fill(4_000)));
    for size in [512, 65_536, 1_024, 4_096] {
        run(&writer, &format!("PRAGMA page_size = {size}; VACUUM"));
        assert_eq!((count(&reader), one(&connect(&copies[1]), "PRAGMA page_size")), (1_500, size));
        let bytes = size * one::<u32>(&reader, "PRAGMA page_count");
        assert!(bytes < 2_000_000 && has_metric(copies.node(1), "bytes", bytes.into()), "{bytes}");
        assert_sound(&reader);
    }
}

#[tokio::test]
async fn other_files_stay_local_and_cannot_share_a_commit() {
    let (copies, folder) = (copies(1).await, tempfile::tempdir().unwrap());
    let (db, path) = (connect(&copies[0]), folder.path().join("local.db"));
    run(&db, &format!("{}; VACUUM INTO '{1}'; ATTACH '{1}' AS other", fill(2), path.display()));
    run(&db, "INSERT INTO other.t SELECT * FROM main.t");
    let local = Connection::open(&path).unwrap();
    let both = db.execute_batch("BEGIN; DELETE FROM main.t; DELETE FROM other.t; COMMIT");
    assert_eq!(cause(both), Some(Cause::Refused));
    assert!(Failure::take_from_thread().unwrap().to_string().contains("another file"));
    assert_eq!((count(&db), count(&local)), (2, 4));
    for mode in ["delete", "persist", "truncate", "wal"] {
        one::<String>(&db, &format!("PRAGMA other.journal_mode = {mode}"));
        run(&db, "UPDATE other.t SET a = random(); DELETE FROM main.t");
        run(&db, "BEGIN IMMEDIATE; INSERT INTO main.t SELECT * FROM other.t; COMMIT; BEGIN IMMEDIATE; COMMIT");
        assert_eq!(count(&connect(&copies[0])), 4, "{mode}");
    }
    assert_eq!(cause(local.execute("ATTACH ? AS other", [copies[0].uri()])), Some(Cause::Refused));
}

#[tokio::test]
async fn a_wrong_address_is_refused_with_its_reason_and_creates_no_file() {
    let (copies, folder) = (copies(1).await, tempfile::tempdir().unwrap());
    let uri = copies[0].uri();
    for (wrong, reason) in [
        (uri.replace("shop", "shpo"), "shpo"),
        (format!("file:{}/shop?vfs=slimcluster", folder.path().display()), "no attached database"),
        (format!("{uri}&immutable=1"), "immutable"),
        (format!("{uri}&nolock=1"), "nolock"),
    ] {
        assert_eq!(cause(Connection::open(&wrong)), Some(Cause::Refused), "{wrong}");
        assert!(Failure::take_from_thread().unwrap().to_string().contains(reason), "{wrong}");
    }
    assert!(Connection::open(uri.split('?').next().unwrap()).is_err());
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    let exclusive = connect(&copies[0]).execute_batch("PRAGMA locking_mode = Exclusive").unwrap_err();
    assert!(exclusive.to_string().contains("other nodes"), "{exclusive}");
}

#[tokio::test]
async fn a_shared_cache_gives_no_connection_the_old_version_of_another() {
    let copies = copies(1).await;
    let [old, new] = [(); 2].map(|()| Connection::open(copies[0].uri() + "&cache=shared").unwrap());
    run(&old, "CREATE TABLE t (a); BEGIN");
    assert_eq!(count(&old), 0);
    run(&connect(&copies[0]), &fill(1));
    assert_eq!((count(&old), count(&new)), (0, 1));
}

#[tokio::test]
async fn wrong_names_and_settings_are_refused() {
    let copies = copies(1).await;
    for (options, name, reason) in [
        (Options::default(), "shop", "in use"),
        (Options::default(), "a?vfs=unix", "a-z"),
        (Options::default().hold_max(Duration::ZERO), "other", "hold_max is 0ns"),
        (Options::default().transaction_bytes_max(1), "other", "transaction_bytes_max is 1"),
    ] {
        let error = options.attach(copies.node(0), name).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn leased_reads_need_leases() {
    let with = copies_with(3, Options::default(), |_, node| node.consensus(Raft::nodes(3).leases(0.1))).await;
    run(&connect(&with[0]), &fill(1));
    assert!(with.iter().all(|db| count(&connect(&db.leased())) == 1));
    let without = copies(1).await;
    assert!(connect(&without[0].leased()).execute_batch(&fill(1)).is_err());
    assert!(without[0].last_failure().unwrap().to_string().contains("leases are off"));
}

#[tokio::test]
async fn copies_that_start_together_migrate_once() {
    let copies = copies(3).await;
    std::thread::scope(|threads| {
        for db in copies.iter().map(connect) {
            threads.spawn(move || {
                if one::<i32>(&db, "PRAGMA user_version") == 0 {
                    run(&db, "BEGIN; CREATE TABLE t (a); INSERT INTO t VALUES (1); PRAGMA user_version = 1; COMMIT");
                }
                assert_eq!(count(&db), 1);
            });
        }
    });
}
