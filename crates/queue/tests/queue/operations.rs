//! The operations of operators, and metrics.

use std::time::SystemTime;

use slimcluster_queue::{JobError, JobFilter, JobState, NewJob, QueueError};

use super::{Desk, HOUR, SECOND, soon, start, start_for_flood, until};

#[tokio::test]
async fn a_pause_holds_on_all_copies_and_lets_running_jobs_end() {
    let (test, mut desk) = (start(3).await, Desk::new());
    desk.work(&test[0], 2);
    test[0].push(1).await.unwrap();
    let running = desk.next().await;
    test[1].pause().await.unwrap();
    test[2].push(2).await.unwrap();
    running.end(Ok(()));
    let counts = until(&test[0], |counts| counts.finished == 1).await;
    assert!(counts.is_paused && counts.ready == 1);
    test[2].resume().await.unwrap();
    assert_eq!(desk.finish(1).await, [2]);
}

#[tokio::test]
async fn a_cancelled_job_is_gone_and_the_next_ordered_one_follows_its_handler() {
    let (test, mut desk) = (start(3).await, Desk::new());
    desk.work(&test[0], 4);
    let ordered = |job| NewJob::new(job).ordered();
    let pushed = test[0].push_all([ordered(1), ordered(2).delay(HOUR), ordered(3), ordered(4)]).await;
    let ids: Vec<_> = pushed.into_iter().map(|pushed| pushed.unwrap().id()).collect();
    let running = desk.next().await;
    let listed = test[2].jobs(Some(ids[0]), 2).await.unwrap().into_iter().map(|job| (job.id, job.state));
    assert_eq!(listed.collect::<Vec<_>>(), [(ids[1], JobState::Delayed), (ids[2], JobState::Ready)]);
    for id in [ids[2], ids[1], ids[0]] {
        assert!(test[1].cancel(id).await.unwrap());
    }
    let next = desk.next().await;
    assert!(next.job.payload == 4 && running.answer.is_closed());
    soon(running.job.hold.lost()).await;
    assert!(!test[1].cancel(ids[0]).await.unwrap() && test[1].job(ids[0]).await.unwrap().is_none());
}

#[tokio::test]
async fn dead_jobs_are_listed_in_pages_and_retried_or_deleted() {
    let (test, mut desk) = (start(1).await, Desk::new());
    desk.work(&test[0], 1);
    test[0].push_all([1, 2, 3]).await;
    for _ in 0..3 {
        desk.next().await.end(Err(JobError::give_up(format!("x{}z", "é".repeat(1_000)))));
    }
    until(&test[0], |counts| counts.dead == 3).await;
    let page = test[0].dead(None, 2).await.unwrap();
    assert_eq!((page.len(), page[0].error.as_ref().unwrap().len()), (2, 1_023));
    assert!(page[0].error.as_ref().is_some_and(|error| error.starts_with("xé") && error.ends_with("éz")));
    assert_eq!(test[0].dead(Some(page[1].id), 2).await.unwrap()[0].payload(), Ok(3));

    assert!(!test[0].cancel(page[0].id).await.unwrap() && test[0].delete(page[0].id).await.unwrap());
    assert!(test[0].retry(page[1].id).await.unwrap());
    assert!(!test[0].retry(page[1].id).await.unwrap() && !test[0].delete(page[1].id).await.unwrap());
    assert_eq!(desk.next().await.is(), (2, 1));
}

#[tokio::test]
async fn the_metrics_show_depth_and_age() {
    let mut test = start(1).await;
    test[0].push_all([NewJob::new(1), NewJob::new(2).delay(9 * HOUR)]).await;
    test.advance(HOUR).await.unwrap();
    test[0].push(3).await.unwrap();
    let metrics = test.node(0).metrics().to_string();
    let value = |name: &str| {
        let prefix = format!("slimcluster_queue_{name}{{queue=\"jobs\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&prefix)?.parse::<u64>().ok()).expect(name)
    };
    assert_eq!(["ready", "delayed", "running", "dead", "finished_total"].map(value), [2, 1, 0, 0, 0]);
    assert!((3_599..3_700).contains(&value("oldest_seconds")), "{metrics}");
    assert!(metrics.contains("# TYPE slimcluster_queue_finished_total counter\n"));
}

#[tokio::test]
async fn queues_do_not_keep_a_node_running_after_their_last_handle() {
    let network = slimcluster::MemoryNetwork::new();
    let builder = slimcluster::Cluster::builder("alone").transport(network.port(1)).handle_signals(false);
    let cluster = builder.consensus(slimcluster::Raft::nodes(1)).storage(slimcluster::Memory).start().await.unwrap();
    let queue = slimcluster_queue::Queues::attach(&cluster).await.unwrap().queue::<u32>("jobs").unwrap();
    queue.push(1).await.unwrap();
    let stopping = cluster.stopping();
    drop((cluster, queue));
    soon(stopping).await;
}

#[tokio::test]
async fn a_released_job_starts_again_after_its_handler_and_loses_no_attempt() {
    let (test, mut desk) = (start(3).await, Desk::new());
    let id = test[0].push(NewJob::new(1).attempts(1)).await.unwrap().id();
    assert_eq!(test[1].release(id).await, Ok(false));
    desk.work(&test[0], 2);
    let hanging = desk.next().await;
    assert_eq!(test[1].release(id).await, Ok(true));
    assert_eq!((desk.next().await.is(), hanging.answer.is_closed()), ((1, 1), true));
}

#[tokio::test]
async fn a_retry_ends_every_kind_of_delay_and_keeps_the_order() {
    let (test, mut desk) = (start(1).await, Desk::new());
    desk.work(&test[0], 2);
    let first = test[0].push(NewJob::new(1).ordered().delay(HOUR)).await.unwrap().id();
    let second = test[0].push(NewJob::new(2).ordered().at(SystemTime::now() + HOUR)).await.unwrap().id();
    assert_eq!((test[0].retry(second).await, test[0].retry(first).await), (Ok(true), Ok(true)));
    for (attempt, answer) in [(1, JobError::retry_after(HOUR, "busy")), (2, JobError::snooze(HOUR))] {
        let started = desk.next().await;
        assert_eq!((started.is(), test[0].retry(first).await), ((1, attempt), Ok(false)));
        started.end(Err(answer));
        until(&test[0], |counts| counts.delayed == 1).await;
        assert_eq!(test[0].retry(first).await, Ok(true));
    }
    assert_eq!(desk.finish(2).await, [1, 2]);
}

#[tokio::test]
async fn lists_and_clearing_select_by_state_and_key_and_no_cleared_job_starts() {
    let (test, mut desk, all) = (start_for_flood().await, Desk::new(), JobFilter::default);
    let queue = &test[0];
    desk.work(queue, 4);
    queue.push_all([1, 2]).await;
    desk.next().await.end(Err(JobError::give_up("gone")));
    let running = desk.next().await;
    let flood = |job: u32| NewJob::new(job).key("flood").ordered().unique_while_waiting(job.to_string());
    queue.push_all(std::iter::once(flood(3).delay(HOUR)).chain((4..10_000).map(flood))).await;
    queue.push(NewJob::new(10_000).key("anna").delay(HOUR)).await.unwrap();
    until(queue, |counts| counts.dead == 1).await;
    for (filter, after, expected) in [
        (all().state(JobState::Dead), 0, &[1][..]),
        (all().state(JobState::Running), 0, &[2]),
        (all().state(JobState::Delayed), 0, &[3, 10_000]),
        (all().state(JobState::Ready).key("flood"), 5, &[6, 7]),
        (all().state(JobState::Ready).key("anna"), 0, &[]),
        (all().key("anna"), 0, &[10_000]),
    ] {
        let found = queue.find(&filter, Some(after.into()), 2).await.unwrap();
        assert_eq!(found.iter().map(|job| job.payload().unwrap()).collect::<Vec<_>>(), expected, "{filter:?}");
    }

    for invalid in [all().key(""), all().state(JobState::Running)] {
        assert!(matches!(queue.clear(&invalid).await, Err(QueueError::Option { .. })));
    }
    for (filter, count) in [(all().key("flood"), 9_997), (all(), 1), (all(), 0), (all().state(JobState::Dead), 1)] {
        assert_eq!(queue.clear(&filter).await, Ok(count), "{filter:?}");
    }
    running.end(Ok(()));
    assert_eq!(until(queue, |counts| counts.finished == 1).await.bytes, 0);
    queue.push(flood(7)).await.unwrap();
    assert_eq!(desk.finish(1).await, [7]);
}

#[tokio::test]
async fn a_job_shows_its_times_and_only_a_real_change_raises_the_format() {
    let (test, mut desk) = (start(1).await, Desk::new());
    let (queue, began) = (&test[0], SystemTime::now() - SECOND);
    let is_now = |date: Option<SystemTime>| (began..=SystemTime::now() + SECOND).contains(&date.unwrap());
    let push = async |job: NewJob<u32>| queue.job(queue.push(job).await.unwrap().id()).await.unwrap().unwrap();
    let ready = push(NewJob::new(1)).await;
    assert_eq!((queue.retry(ready.id).await, queue.release(ready.id).await), (Ok(false), Ok(false)));
    assert_eq!(queue.clear(&JobFilter::default().key("none")).await, Ok(0));
    let delayed = push(NewJob::new(2).delay(HOUR)).await;
    assert!(is_now(ready.ready_at) && is_now(delayed.ready_at.map(|date| date - HOUR)) && is_now(delayed.pushed_at));
    assert!(!slimcluster::internal::has_format_6(test.node(0)));

    assert_eq!(queue.clear(&JobFilter::default()).await, Ok(2));
    assert!(slimcluster::internal::has_format_6(test.node(0)));
    assert_eq!(push(NewJob::new(3)).await.started_at, None);
    desk.work(queue, 1);
    let started = desk.next().await;
    let running = queue.job(started.job.id).await.unwrap().unwrap();
    assert!(is_now(running.pushed_at) && is_now(running.started_at) && running.ready_at.is_none());
}
