//! Transactions that meet each other.

use super::*;

#[tokio::test]
async fn writers_on_all_copies_lose_no_update() {
    for is_pipelined in [true, false] {
        let copies = copies_with(3, Options::default().pipelined(is_pipelined), |_, node| node).await;
        run(&connect(&copies[0]), "CREATE TABLE t (a); INSERT INTO t VALUES (0)");
        let add = |db: &Connection, begin| {
            db.execute_batch(begin)?;
            db.execute("UPDATE t SET a = ?", [one::<i64>(db, "SELECT a FROM t") + 1])?;
            db.execute_batch("COMMIT")
        };
        let added: usize = std::thread::scope(|threads| {
            let writer = |(db, begin)| {
                threads.spawn(move || {
                    let db = connect(db);
                    let refused = (0..20).filter_map(|_| add(&db, begin).err()).map(|error| {
                        assert!(matches!(cause(Err::<(), _>(error)), Some(Cause::Busy | Cause::Interrupted)));
                        db.is_autocommit() || db.execute_batch("ROLLBACK").is_ok()
                    });
                    20 - refused.inspect(|has_ended| assert!(has_ended)).count()
                })
            };
            let kinds = copies.iter().flat_map(|db| ["BEGIN", "BEGIN IMMEDIATE", "BEGIN EXCLUSIVE"].map(|it| (db, it)));
            kinds.map(writer).collect::<Vec<_>>().into_iter().map(|thread| thread.join().unwrap()).sum()
        });
        assert!(added > 90, "{added}");
        assert!(copies.iter().all(|db| one::<i64>(&connect(db), "SELECT a FROM t") == added as i64));
    }
}

#[tokio::test]
async fn a_reader_keeps_its_version_through_checkpoints_and_cannot_write_on_it() {
    let folder = tempfile::tempdir().unwrap();
    let copies = copies_in(1, folder.path()).await;
    let (writer, reader) = (connect(&copies[0]), connect(&copies[0]));
    let bytes = || main_file(folder.path(), 0).metadata().unwrap().len();
    run(&writer, &fill(3_000));
    wait_until(|| bytes() > 3_000_000);
    run(&reader, "BEGIN");
    assert_eq!(one::<i64>(&reader, "SELECT min(rowid) FROM t"), 1);
    run(&writer, "DELETE FROM t WHERE rowid <= 1500; VACUUM");
    wait_until(|| bytes() < 2_000_000);
    assert_eq!(one::<f64>(&reader, "SELECT total(a) FROM t"), 3_000.0 * 3_001.0 / 2.0);
    assert_eq!(cause(reader.execute_batch("DELETE FROM t")), Some(Cause::Busy));
    run(&reader, "COMMIT");
    assert_eq!(count(&reader), 1_500);
}

#[tokio::test]
async fn a_connection_commits_while_its_own_query_is_open() {
    let copies = copies(1).await;
    let db = connect(&copies[0]);
    run(
        &db,
        &format!("PRAGMA cache_size = 1; CREATE TABLE ids (a); INSERT INTO ids VALUES (1), (2000), (3); {}", fill(1)),
    );
    let (mut query, mut total) = (db.prepare("SELECT a FROM ids").unwrap(), 1);
    for rows in query.query_map((), |row| row.get::<_, i64>(0)).unwrap().map(Result::unwrap) {
        run(&db, &fill(rows as usize));
        total += rows;
        assert_eq!((count(&db), count(&connect(&copies[0]))), (total, total));
    }
}

#[tokio::test]
async fn an_idle_transaction_loses_the_write_lock_to_a_writer_on_any_copy() {
    let copies = copies_with(2, Options::default().hold_max(Duration::from_millis(300)), |_, node| node).await;
    let idle = connect(&copies[0]);
    run(&idle, &fill(1));
    for (other, rows) in copies.iter().zip(2..) {
        run(&idle, "BEGIN; DELETE FROM t");
        run(&connect(other), "INSERT INTO t VALUES (1)");
        assert_eq!(cause(idle.execute_batch("COMMIT")), Some(Cause::TooSlow));
        // The lost commit and the real one have the same change counter.
        assert_eq!((idle.is_autocommit(), count(&idle)), (true, rows));
    }
}

#[tokio::test]
async fn a_writer_waits_for_five_seconds_or_its_busy_timeout() {
    let copies = copies(1).await;
    let [holder, patient, hasty] = [(); 3].map(|()| connect(&copies[0]));
    run(&holder, "CREATE TABLE t (a); BEGIN IMMEDIATE");
    let patient = std::thread::spawn(move || run(&patient, "INSERT INTO t VALUES (1)"));
    wait_until(|| has_metric(copies.node(0), "waiting_writers", 1));
    hasty.busy_timeout(Duration::ZERO).unwrap();
    let began = Instant::now();
    assert_eq!(cause(hasty.execute_batch("INSERT INTO t VALUES (2)")), Some(Cause::Busy));
    assert!(began.elapsed() >= Duration::from_secs(5));
    assert_eq!(count(&hasty), 0);
    run(&holder, "COMMIT");
    patient.join().unwrap();
    assert_eq!(count(&hasty), 1);
}

#[tokio::test]
async fn a_transaction_that_was_expected_to_write_blocks_nobody_if_it_only_reads() {
    let copies = copies(1).await;
    let (reader, writer) = (connect(&copies[0]), connect(&copies[0]));
    run(&reader, "CREATE TABLE t (a); BEGIN");
    assert_eq!(count(&reader), 0);
    run(&reader, "INSERT INTO t VALUES (1); COMMIT; BEGIN");
    assert_eq!(count(&reader), 1);
    writer.busy_timeout(Duration::ZERO).unwrap();
    run(&writer, "INSERT INTO t VALUES (2)");
    assert_eq!(count(&reader), 1);
    run(&reader, "COMMIT");
}

/// Starts a write on another connection, and returns once it waits.
fn rival(copies: &Copies) -> std::thread::JoinHandle<()> {
    let db = connect(&copies[0]);
    let rival = std::thread::spawn(move || run(&db, "INSERT INTO other VALUES (1)"));
    wait_until(|| has_metric(copies.node(0), "waiting_writers", 1) || rival.is_finished());
    rival
}

#[tokio::test]
async fn a_new_connection_knows_that_a_query_leads_to_a_write_and_waits_beyond_a_second() {
    let copies = copies(1).await;
    let [holder, new] = [(); 2].map(|()| connect(&copies[0]));
    let transact = |db: &Connection| {
        run(db, "BEGIN");
        run(db, &format!("INSERT INTO t VALUES ({}); COMMIT", count(db)));
    };
    run(&holder, "CREATE TABLE t (a)");
    transact(&holder);
    run(&holder, "BEGIN; INSERT INTO t VALUES (1)");
    let waiting = std::thread::spawn(move || transact(&new));
    wait_until(|| has_metric(copies.node(0), "waiting_writers", 1));
    // Each of these gives up after a second, and writes nothing.
    run(&connect(&copies[0]), "CREATE TABLE IF NOT EXISTS t (a); CREATE TABLE IF NOT EXISTS t (b)");
    run(&holder, "COMMIT");
    waiting.join().unwrap();
    assert_eq!(one::<String>(&holder, "SELECT group_concat(a) FROM t"), "0,1,2");
}

#[tokio::test]
async fn a_loop_over_an_open_query_keeps_the_write_lock_between_its_commits() {
    let copies = copies(1).await;
    let db = connect(&copies[0]);
    run(&db, "CREATE TABLE t (a); CREATE TABLE other (a); INSERT INTO t VALUES (0), (0)");
    let mut query = db.prepare("SELECT rowid FROM t").unwrap();
    let mut waiting = None;
    for row in query.query_map((), |row| row.get::<_, i64>(0)).unwrap() {
        db.execute("UPDATE t SET a = 1 WHERE rowid = ?", [row.unwrap()]).unwrap();
        waiting.get_or_insert_with(|| rival(&copies));
    }
    waiting.unwrap().join().unwrap();
    assert_eq!(one::<i64>(&db, "SELECT sum(a) FROM t"), 2);
}
