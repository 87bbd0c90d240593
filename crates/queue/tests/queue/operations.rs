//! Pauses, cancellations, dead jobs and metrics.

use slimcluster_queue::{JobError, JobState, NewJob};

use super::{Desk, HOUR, soon, start, until};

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
        desk.next().await.end(Err(JobError::give_up(format!("x{}", "é".repeat(1_000)))));
    }
    until(&test[0], |counts| counts.dead == 3).await;
    let page = test[0].dead(None, 2).await.unwrap();
    assert_eq!((page.len(), page[0].error.as_ref().unwrap().len()), (2, 1_023));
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
