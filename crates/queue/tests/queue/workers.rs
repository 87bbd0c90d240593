//! Handlers that fail, and workers that stop, crash or are cut off.

use std::time::Duration;

use slimcluster::WriteError;
use slimcluster::testing::TestCluster;
use slimcluster_queue::{JobState, NewJob, Queues, Work};

use super::{Desk, HOUR, SECOND, soon, start, until};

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
    desk.work(&test[1], 2);
    assert_eq!([desk.next().await, desk.next().await].map(|started| started.is()), [(2, 1), (3, 1)]);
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
async fn the_handler_of_a_copy_that_is_cut_off_ends_before_another_one_begins() {
    let (mut test, mut desk) = (start(3).await, Desk::new());
    desk.work(&test[0], 1);
    test[0].push(1).await.unwrap();
    let first = desk.next().await;
    desk.work(&test[1], 1);
    test.cut(0).unwrap();
    let second = desk.next().await;
    assert!(first.answer.is_closed() && !first.job.hold.is_held());
    assert!(second.is() == (1, 2) && second.job.hold.fencing_token() > first.job.hold.fencing_token());
    // The worker comes back by itself.
    test.heal();
    test[1].push(2).await.unwrap();
    assert_eq!(desk.next().await.node, first.node);
}

#[tokio::test]
async fn a_job_that_kills_its_process_dies_and_the_job_beside_it_does_not() {
    let (mut test, mut desk) = (start(3).await, Desk::new());
    let (poison, innocent) = (1, 2);
    test[0].push_all([poison, innocent].map(|job| NewJob::new(job).attempts(1))).await;
    desk.work(&test[0], 2);
    let _both = (desk.next().await, desk.next().await);
    test.crash(0).await.unwrap();
    // No worker is left, and still the jobs are freed.
    assert_eq!(until(&test[1], |counts| counts.running == 0).await.ready, 2);

    test.restart(0).await.unwrap();
    desk.work(&test[0], 2);
    let alone = desk.next().await;
    assert_eq!((alone.job.payload, test[1].counts().await.unwrap().running), (poison, 2));
    test.crash(0).await.unwrap();
    assert!(desk.started.is_empty());
    desk.work(&test[1], 2);
    assert_eq!(desk.finish(1).await, [innocent]);
    let [dead] = &test[1].dead(None, 10).await.unwrap()[..] else { panic!("one dead job") };
    let cause = format!("the claim has ended, because {} has died or was cut off", alone.node);
    assert_eq!((dead.payload(), dead.error.as_ref()), (Ok(poison), Some(&cause)));
}

#[tokio::test]
async fn a_payload_that_a_build_cannot_read_waits_for_one_that_can() {
    let mut test = TestCluster::start(1, |cluster| async move { Ok(Queues::attach(&cluster).await?) }).await.unwrap();
    let (old, new) = (test[0].queue::<u32>("jobs").unwrap(), test[0].queue::<String>("jobs").unwrap());
    let worker = Desk::new().work(&old, 1);
    let id = new.push(NewJob::new("text".to_owned()).attempts(1)).await.unwrap().id();
    for _ in 0..3 {
        until(&new, |counts| counts.delayed == 1).await;
        test.advance(10 * SECOND).await.unwrap();
    }
    worker.stop(HOUR).await;
    let stored = old.job(id).await.unwrap().unwrap();
    assert!(stored.state != JobState::Dead && stored.attempt == 0 && stored.payload().is_err());
    assert!(stored.error.unwrap().starts_with("a worker cannot read the payload: invalid type: string"));
    new.work(1, |_| async { Ok(()) }).unwrap();
    test.advance(HOUR).await.unwrap();
    until(&new, |counts| counts.finished == 1).await;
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
