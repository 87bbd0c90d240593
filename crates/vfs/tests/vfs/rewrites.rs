//! Imports and `VACUUM`: their limit, and their progress.

use super::*;

#[tokio::test]
async fn the_variable_limits_an_import_before_the_file_is_read() {
    if slimcluster_harness::ran_with_variables(&[("SLIMCLUSTER_SQL_TRANSACTION_BYTES", "1MiB")]) {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let [sound, damaged] = ["sound", "damaged"].map(|name| folder.path().join(name));
    run(&Connection::open(&sound).unwrap(), &fill(2_000));
    let mut bytes = std::fs::read(&sound).unwrap();
    bytes[4_096..].fill(0xff);
    std::fs::write(&damaged, bytes).unwrap();
    let copies = copies(1).await;
    let error = copies[0].import(&damaged).await.unwrap_err().to_string();
    assert!(error.contains("1048576 bytes") && error.contains("SLIMCLUSTER_SQL_TRANSACTION_BYTES"), "{error}");
    let roomy = Options::default().transaction_bytes_max(4 << 20).attach(copies.node(0), "roomy").await.unwrap();
    roomy.import(&sound).await.unwrap();
    assert_eq!(count(&connect(&roomy)), 2_000);
}

#[tokio::test]
async fn an_empty_variable_counts_as_unset() {
    if slimcluster_harness::ran_with_variables(&[("SLIMCLUSTER_SQL_TRANSACTION_BYTES", "")]) {
        return;
    }
    let copies = copies(1).await;
    run(&connect(&copies[0]), &fill(2_000));
    assert_eq!(count(&connect(&copies[0])), 2_000);
}

#[tokio::test]
async fn the_vacuum_of_a_driver_shows_while_it_runs() {
    let copies = copies(1).await;
    let node = copies.node(0).clone();
    let is_shown =
        move || !node.metrics().to_string().contains("slimcluster_database_vacuum_percent{database=\"shop\"} 0");
    let mut db = connect(&copies[0]);
    run(&db, &fill(10));
    let (report, seen) = std::sync::mpsc::channel();
    let look = is_shown.clone();
    let _ = db.progress_handler(10, Some(move || report.send(look()).is_err()));
    for (sql, is_expected) in [("VACUUM", true), ("UPDATE t SET a = 1", false)] {
        run(&db, sql);
        assert_eq!((seen.try_iter().max(), is_shown()), (Some(is_expected), false), "{sql}");
    }
}
