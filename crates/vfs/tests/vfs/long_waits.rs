//! A statement that the busy handler has repeated gets the same answers as any other.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::*;

#[tokio::test]
async fn a_repeated_statement_reports_no_duplicate_of_a_lost_row() {
    const INSERT: &str = "INSERT INTO t VALUES ('rent')";
    static IS_REPEATED: AtomicBool = AtomicBool::new(false);
    static MAY_GO_ON: AtomicBool = AtomicBool::new(false);
    fn repeat(_: i32) -> bool {
        IS_REPEATED.store(true, Ordering::SeqCst);
        wait_until(|| MAY_GO_ON.load(Ordering::SeqCst));
        true
    }
    let mut copies = copies(2).await;
    let [first, mut second] = [(); 2].map(|()| connect(&copies[0]));
    run(&first, "CREATE TABLE t (a UNIQUE)");
    [INSERT, "DELETE FROM t"].into_iter().for_each(|sql| run(&second, sql));
    second.busy_handler(Some(repeat)).unwrap();
    run(&first, &format!("BEGIN; {INSERT}"));
    let second = thread::spawn(move || second.execute_batch(INSERT));
    wait_until(|| IS_REPEATED.load(Ordering::SeqCst));
    // Only a copy that has just committed lets a writer read its pending commits.
    run(&first, &format!("COMMIT; DELETE FROM t; BEGIN; {INSERT}"));
    MAY_GO_ON.store(true, Ordering::SeqCst);
    wait_until(|| has_metric(copies.node(0), "waiting_writers", 1));
    copies.cut(1).unwrap();
    assert!(first.execute_batch("COMMIT").is_err());
    let answer = second.join().unwrap();
    assert!(!format!("{answer:?}").contains("UNIQUE"), "{answer:?}");
}

#[tokio::test]
async fn a_try_waits_five_seconds_before_it_calls_the_busy_handler_of_the_program() {
    let copies = copies(1).await;
    let [first, mut second] = [(); 2].map(|()| connect(&copies[0]));
    run(&first, "CREATE TABLE t (a); BEGIN IMMEDIATE");
    second.busy_handler(Some(|_| false)).unwrap();
    let began = Instant::now();
    assert_eq!(cause(second.execute_batch("BEGIN IMMEDIATE")), Some(Cause::Busy));
    assert!(began.elapsed() >= Duration::from_secs(5));
}
