//! Each test recreates a public bug report about another queue.

use slimcluster_queue::{JobError, JobState, NewJob, Pushed, Work};

use super::{Desk, HOUR, SECOND, start, until};

/// pg-boss#238, pgbus#452
#[tokio::test]
async fn a_long_job_does_not_run_twice() {
    let (mut test, mut desk) = (start(3).await, Desk::new());
    test.iter().for_each(|queue| drop(desk.work(queue, 2)));
    let id = test[0].push(1).await.unwrap().id();
    let long = desk.next().await;
    for _ in 0..3 {
        test.advance(HOUR).await.unwrap();
    }
    let stored = test[1].job(id).await.unwrap().unwrap();
    assert_eq!((stored.state, stored.attempt, stored.owner.as_ref()), (JobState::Running, 1, Some(&long.node)));
    assert!(long.job.hold.is_held());
    long.end(Ok(()));
    until(&test[2], |counts| counts.finished == 1).await;
    assert!(desk.started.is_empty());
}

/// apalis#503, apalis#554
#[tokio::test]
async fn all_copies_share_one_counter_and_each_retry_has_a_longer_pause() {
    let (mut test, mut desk) = (start(3).await, Desk::new());
    test.iter().for_each(|queue| drop(desk.work(queue, Work::slots(1).back_off(HOUR, 3 * HOUR))));
    test[0].push(NewJob::new(1).attempts(4)).await.unwrap();
    until(&test[0], |counts| counts.slots == 3).await;
    let mut nodes = std::collections::BTreeSet::new();
    for (attempt, pause) in [(1, HOUR), (2, 2 * HOUR), (3, 3 * HOUR)] {
        let started = desk.next().await;
        assert_eq!((started.is(), started.job.attempts), ((1, attempt), 4));
        nodes.insert(started.node.clone());
        started.end(Err("no answer".into()));
        until(&test[0], |counts| counts.delayed == 1).await;
        test.advance(pause * 7 / 10).await.unwrap();
        assert_eq!(test[0].counts().await.unwrap().delayed, 1);
        test.advance(pause * 3 / 10).await.unwrap();
    }
    desk.next().await.end(Err("no answer".into()));
    assert_eq!(until(&test[0], |counts| counts.dead == 1).await.failed, 4);
    assert_eq!(nodes.len(), 3);
}

/// bull#840
#[tokio::test]
async fn finished_jobs_leave_only_a_number() {
    let test = start(1).await;
    test[0].work(64, |_| async { Ok(()) }).unwrap();
    let jobs = (0..2_000).map(|job| NewJob::new(job).key(job.to_string()).unique_while_waiting(job.to_string()));
    assert!(test[0].push_all(jobs).await.iter().all(|pushed| matches!(pushed, Ok(Pushed::Added(_)))));
    let counts = until(&test[0], |counts| counts.finished == 2_000).await;
    assert_eq!((counts.bytes, counts.ready, counts.running), (0, 0, 0));
}

/// bullmq#3765
#[tokio::test]
async fn a_dropped_push_is_told_and_a_running_job_swallows_none() {
    let (mut test, mut desk) = (start(1).await, Desk::new());
    let unique = |job| NewJob::new(job).unique_while_waiting("index");
    let first = test[0].push(unique(1)).await.unwrap().id();
    assert_eq!(test[0].push(unique(2)).await, Ok(Pushed::Duplicate(first)));
    desk.work(&test[0], 1);
    let running = desk.next().await;
    assert!(test[0].push(unique(3)).await.unwrap().is_added());
    assert_eq!((running.end(Ok(())), desk.finish(1).await), (1, vec![3]));

    let once = |job| NewJob::new(job).idempotency_key("order 7", HOUR);
    let first = test[0].push(once(4)).await.unwrap().id();
    assert_eq!(desk.finish(1).await, [4]);
    until(&test[0], |counts| counts.finished == 3).await;
    assert_eq!(test[0].push(once(5)).await, Ok(Pushed::Duplicate(first)));
    test.advance(HOUR + SECOND).await.unwrap();
    assert!(test[0].push(once(6)).await.unwrap().is_added());
}

/// nats.go#968
#[tokio::test]
async fn jobs_that_wait_for_a_retry_have_no_slot() {
    let (test, mut desk) = (start(1).await, Desk::new());
    desk.work(&test[0], 1);
    test[0].push_all([1, 2, 3].map(|job| NewJob::new(job).concurrency(1))).await;
    desk.next().await.end(Err(JobError::retry_after(HOUR, "busy")));
    desk.next().await.end(Err(JobError::snooze(HOUR)));
    assert_eq!(desk.finish(1).await, [3]);
    let counts = until(&test[0], |counts| counts.finished == 1).await;
    assert_eq!((counts.delayed, counts.running, counts.failed), (2, 0, 1));
}

/// nats-server#7817
#[tokio::test]
async fn dead_jobs_stay_through_restarts_and_years() {
    let (mut test, mut desk) = (start(3).await, Desk::new());
    desk.work(&test[0], 1);
    let id = test[1].push(NewJob::new(7).key("anna")).await.unwrap().id();
    desk.next().await.end(Err(JobError::give_up("no such mailbox")));
    until(&test[0], |counts| counts.dead == 1).await;
    for node in 0..3 {
        test.restart(node).await.unwrap();
        test.ready().await.unwrap();
    }
    test.advance(20_000 * HOUR).await.unwrap();
    let [dead] = &test[2].dead(None, 10).await.unwrap()[..] else { panic!("one dead job") };
    assert_eq!((dead.id, dead.payload(), dead.key.as_deref()), (id, Ok(7), Some("anna")));
    assert_eq!((dead.state, dead.error.as_deref()), (JobState::Dead, Some("no such mailbox")));
}

/// apalis#718, awa#340
#[tokio::test]
async fn a_key_with_many_jobs_does_not_starve_the_others() {
    let (test, mut desk) = (start(1).await, Desk::new());
    test[0].push_all((100..5_100).map(|job| NewJob::new(job).key("large"))).await;
    test[0].push_all([(1, "a"), (2, "b"), (3, "a")].map(|(job, key)| NewJob::new(job).key(key))).await;
    desk.work(&test[0], 1);
    assert_eq!(desk.finish(7).await, [100, 1, 2, 101, 3, 102, 103]);
}
