//! Handlers that fail, and workers that stop.

use std::time::Duration;

use slimcluster::WriteError;
use slimcluster::testing::TestCluster;
use slimcluster_queue::{JobState, NewJob, Queue, Queues, Work};

use super::{Desk, HOUR, soon, start, until};

#[tokio::test]
async fn a_panic_and_a_time_limit_are_failures() {
    let (mut test, mut desk) = (start(1).await, Desk::new());
    desk.work(&test[0], Work::slots(2).time_limit(HOUR));
    test[0].push_all([1, 2].map(|job| NewJob::new(job).attempts(1))).await;
    drop(desk.next().await);
    let mut hanging = desk.next().await;
    until(&test[0], |counts| counts.dead == 1).await;
    test.advance(HOUR).await.unwrap();
    soon(hanging.answer.closed()).await;
    until(&test[0], |counts| counts.dead == 2).await;
    let errors: Vec<_> = test[0].dead(None, 10).await.unwrap().into_iter().map(|job| job.error.unwrap()).collect();
    assert!(errors[0].starts_with("the handler has panicked: an answer of the test"), "{errors:?}");
    assert_eq!(errors[1], "the handler has exceeded its time limit of 3600s");
}

#[tokio::test]
async fn the_hold_of_a_job_ends_with_its_attempt() {
    let (test, mut desk) = (start(1).await, Desk::new());
    desk.work(&test[0], 2);
    test[0].push_all([1, 2]).await;
    let (first, second) = (desk.next().await, desk.next().await);
    let (hold, kv) = (first.job.hold.clone(), first.job.hold.kv());
    assert!(hold.fencing_token() < second.job.hold.fencing_token());
    kv.put("sent", "1").await.unwrap();
    first.end(Ok(()));
    soon(hold.lost()).await;
    assert_eq!(kv.put("sent", "2").await, Err(WriteError::Lost));
    assert!(second.job.hold.is_held());
}

#[tokio::test]
async fn an_orderly_stop_lets_jobs_end_or_returns_them_without_a_cost() {
    let (test, mut desk) = (start(3).await, Desk::new());
    desk.work(&test[0], 3);
    test[0].push_all([1, 2, 3].map(|job| NewJob::new(job).attempts(1))).await;
    let (quick, noticing, mut long) = (desk.next().await, desk.next().await, desk.next().await);
    let ending = async {
        quick.job.hold.lost().await;
        quick.end(Ok(()));
        noticing.end(Err(slimcluster::Lost.into()));
        long.answer.closed().await;
    };
    soon(async { tokio::join!(test.node(0).shutdown(), ending) }).await;
    let counts = until(&test[1], |counts| counts.slots == 0 && counts.running == 0).await;
    assert_eq!((counts.finished, counts.failed, counts.ready), (1, 0, 2));
    assert_eq!(test.node(1).kv().list("").await.unwrap(), [], "only a grace period lets the queue write a key");
    desk.work(&test[1], 2);
    assert_eq!([desk.next().await, desk.next().await].map(|started| started.is()), [(2, 1), (3, 1)]);
}

/// The metric of the interrupted jobs, once this node has caught up.
async fn interrupted(queue: &Queue<u32>) -> u64 {
    until(queue, |_| true).await;
    let metrics = queue.cluster().metrics().to_string();
    let value =
        metrics.lines().find_map(|line| line.strip_prefix("slimcluster_queue_interrupted_total{queue=\"jobs\"} "));
    value.unwrap().parse().unwrap()
}

async fn start_with_grace(time: Duration) -> TestCluster<Queue<u32>> {
    let setup = |cluster| async move { Ok(Queues::attach(&cluster).await?.queue("jobs")?) };
    TestCluster::start_with(3, move |_, node| node.job_grace_period(time), setup).await.unwrap()
}

#[tokio::test]
async fn a_shutdown_with_a_grace_period_begins_when_the_running_jobs_have_ended() {
    let (test, mut desk) = (start_with_grace(HOUR).await, Desk::new());
    desk.work(&test[0], 2);
    test[0].push(1).await.unwrap();
    let running = desk.next().await;
    let shut_down = || {
        let node = test.node(0).clone();
        tokio::spawn(async move { node.shutdown().await })
    };
    let (stopped, _repeated) = (shut_down(), shut_down());
    until(&test[0], |counts| counts.slots == 0).await;
    // The node still takes writes, but no job.
    test[0].push(2).await.unwrap();
    running.job.hold.kv().put("sent", "1").await.unwrap();
    assert!(running.job.hold.is_held() && !stopped.is_finished());
    running.end(Ok(()));
    soon(stopped).await.unwrap();
    let counts = until(&test[1], |counts| counts.running == 0).await;
    assert_eq!((counts.finished, counts.ready, interrupted(&test[1]).await), (1, 1, 0));
    assert!(desk.started.is_empty());
    // A node without jobs does not wait.
    desk.work(&test[1], 1);
    desk.finish(1).await;
    soon(test.node(1).shutdown()).await;
}

#[tokio::test]
async fn a_job_that_outlasts_the_grace_period_is_interrupted_and_counted() {
    let (test, mut desk) = (start_with_grace(Duration::from_millis(100)).await, Desk::new());
    desk.work(&test[0], 1);
    test[0].push(1).await.unwrap();
    let running = desk.next().await;
    soon(test.node(0).shutdown()).await;
    assert!(running.answer.is_closed());
    let worker = desk.work(&test[1], 1);
    let running = desk.next().await;
    assert_eq!((running.is(), interrupted(&test[2]).await), ((1, 1), 1));

    // A job that an operator releases is not interrupted.
    assert!(test[1].release(running.job.id).await.unwrap());
    let running = desk.next().await;
    soon(worker.stop(Duration::ZERO)).await;
    assert_eq!(interrupted(&test[2]).await, 2);
    assert!(test[1].cancel(running.job.id).await.unwrap() && test[1].remove().await.unwrap());
    assert_eq!(test.node(2).kv().list("").await.unwrap(), []);
}

#[tokio::test]
async fn a_worker_that_is_stopped_waits_for_its_jobs_and_takes_no_more() {
    let (test, mut desk) = (start(1).await, Desk::new());
    let worker = desk.work(&test[0], 2);
    test[0].push(1).await.unwrap();
    let running = desk.next().await;
    let stopped = tokio::spawn(worker.stop(HOUR));
    until(&test[0], |counts| counts.slots == 0).await;
    test[0].push(2).await.unwrap();
    assert!(!stopped.is_finished());
    running.end(Ok(()));
    soon(stopped).await.unwrap();
    let counts = test[0].counts().await.unwrap();
    assert_eq!((counts.finished, counts.ready), (1, 1));

    let worker = desk.work(&test[0], 2);
    let running = desk.next().await;
    soon(worker.stop(Duration::ZERO)).await;
    assert!(running.answer.is_closed());
    assert_eq!(test[0].job(running.job.id).await.unwrap().unwrap().attempt, 0);
}

#[tokio::test]
async fn a_drained_copy_works_only_if_no_other_one_does() {
    let (test, mut desk) = (start(3).await, Desk::new());
    test.node(0).drain().await.unwrap();
    desk.work(&test[0], 8);
    test[0].push(1).await.unwrap();
    desk.finish(1).await;
    desk.work(&test[1], 1);
    until(&test[0], |counts| counts.slots == 9 && counts.finished == 1).await;
    test[0].push_all([2, 3]).await;
    assert_eq!(test[0].counts().await.unwrap().running, 1);
    assert_eq!(desk.next().await.node, test.node(1).node_name());
}

#[tokio::test]
async fn a_worker_that_fails_at_once_does_not_get_all_attempts_of_a_job() {
    let (mut test, mut desk) = (start(1).await, Desk::new());
    desk.work(&test[0], 8);
    test[0].push(1).await.unwrap();
    let _long = desk.next().await;
    test[0].work(8, |_| async { Err("this copy cannot reach the database".into()) }).unwrap();
    until(&test[0], |counts| counts.slots == 16).await;
    let id = test[0].push(2).await.unwrap().id();
    while until(&test[0], |counts| !desk.started.is_empty() || counts.delayed + counts.dead == 1).await.delayed == 1 {
        test.advance(HOUR).await.unwrap();
    }
    let job = test[0].job(id).await.unwrap().unwrap();
    assert_eq!(job.state, JobState::Running, "{job:?}");
}
