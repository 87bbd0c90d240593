//! The log tells the story of each job.

use std::fs::{File, read_to_string};
use std::time::Duration;

use slimcluster_harness::{eventually, ran_in_own_process};
use slimcluster_queue::{Job, NewJob, Work};
use tracing::Level;
use tracing_subscriber::fmt::format::FmtSpan;

use super::{Desk, PATIENCE, soon, start};

#[tokio::test]
async fn a_retry_a_death_and_an_interruption_read_differently() {
    if ran_in_own_process() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_max_level(Level::DEBUG);
    subscriber.with_writer(File::create(&log).unwrap()).init();
    let logged = async |level: &str, span: &str, text: &str| {
        let span = format!("{level} job{{queue=\"jobs\" {span}}}: ");
        let is_meant = |line: &str| line.contains(&span) && line.contains(text);
        eventually(PATIENCE, text, async || read_to_string(&log).unwrap().lines().any(is_meant)).await;
    };
    let (test, pause) = (start(1).await, Duration::from_millis(1));
    let handler = |job: Job<u32>| async move {
        tracing::info!("the handler runs");
        if job.payload == 0 { std::future::pending().await } else { Err("no disk".into()) }
    };
    let worker = test[0].work(Work::slots(2).back_off(pause, pause), handler).unwrap();
    test[0].push_all([NewJob::new(4_000_000_001).key("anna").attempts(2), NewJob::new(0)]).await;

    logged("WARN", "id=1 attempt=1 key=\"anna\"", "job 1 has not finished, and will be retried: \"no disk\"").await;
    logged("ERROR", "id=1 attempt=2 key=\"anna\"", "job 1 is dead").await;
    logged("INFO", "id=2 attempt=1", "the handler runs").await;
    soon(worker.stop(Duration::ZERO)).await;
    let is_logged = async || read_to_string(&log).unwrap().contains("are interrupted, and will run again: 2. ");
    eventually(PATIENCE, "the interruption", is_logged).await;
    let text = read_to_string(&log).unwrap();
    assert!(!text.contains("4000000001"), "{text}");
}

#[tokio::test]
async fn a_subscriber_of_the_level_info_gets_no_span_and_one_line_for_all_interrupted_jobs() {
    if ran_in_own_process() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_span_events(FmtSpan::NEW);
    subscriber.with_writer(File::create(&log).unwrap()).init();
    let (test, mut desk) = (start(1).await, Desk::new());
    let worker = desk.work(&test[0], 25);
    test[0].push_all((0..25).map(NewJob::new)).await;
    let mut running = Vec::new();
    for _ in 0..25 {
        running.push(desk.next().await);
    }
    soon(worker.stop(Duration::ZERO)).await;
    eventually(PATIENCE, "the interruption", async || read_to_string(&log).unwrap().contains(" and 5 more. ")).await;
    let text = read_to_string(&log).unwrap();
    assert!(text.matches("interrupted").count() == 1 && !text.contains("job{"), "{text}");
}
