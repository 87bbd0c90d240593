//! Old and new builds side by side.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use slimcluster::testing::TestCluster;
use slimcluster::{ProblemKind, Refused, Status, SubmitError};
use slimcluster_queue::{JobState, NewJob, Queue, QueueError, Queues};

use super::{Desk, HOUR, SECOND, soon, start_queues, until};

/// An agent of an earlier release is such a node.
#[tokio::test]
async fn no_job_is_taken_while_a_node_has_no_queues() {
    let test = TestCluster::start(3, |_| async { Ok(()) }).await.unwrap();
    let attach = async |node| Queues::attach(test.node(node)).await.unwrap().queue::<u32>("jobs").unwrap();
    let (queue, _second, mut desk) = (attach(0).await, attach(1).await, Desk::new());
    desk.work(&queue, 1);
    let nodes = vec![test.node(2).node_name().to_owned()];
    let refused = QueueError::Submit(SubmitError::NotCommitted(Refused::Unreadable { nodes }));
    let (one, all, pause) = tokio::join!(queue.push(1), queue.push_all([1]), queue.pause());
    assert_eq!((one, all, pause), (Err(refused.clone()), vec![Err(refused.clone())], Err(refused)));
    let verdict = test.node(0).status().machines[0].to_string();
    assert!(verdict.ends_with("you can still go back, until it is used"), "{verdict}");
    test.node(0).kv().put("still", "works").await.unwrap();
    assert!(test.node(2).kv().get("still").await.unwrap().is_some());

    let _third = attach(2).await;
    queue.push(2).await.unwrap();
    assert_eq!(desk.finish(1).await, [2]);
}

#[tokio::test]
async fn the_first_job_also_waits_for_a_voter_that_is_down() {
    let mut test = TestCluster::start(3, |_| async { Ok(()) }).await.unwrap();
    test.crash(2).await.unwrap();
    test.ready().await.unwrap();
    let attach = async |node| Queues::attach(test.node(node)).await.unwrap().queue::<u32>("jobs").unwrap();
    let (queue, _second) = (attach(0).await, attach(1).await);
    let error = queue.push(1).await.unwrap_err();
    assert!(matches!(error, QueueError::Submit(SubmitError::NotCommitted(Refused::Unreadable { .. }))), "{error}");
}

/// The nodes attach the queues as long as the flag is set.
async fn start_builds() -> (TestCluster<Option<Queue<u32>>>, Arc<AtomicBool>) {
    let has_queues = Arc::new(AtomicBool::new(true));
    let build = Arc::clone(&has_queues);
    let setup = move |cluster| {
        let has_queues = build.load(Ordering::Relaxed);
        async move { Ok(if has_queues { Some(Queues::attach(&cluster).await?.queue("jobs")?) } else { None }) }
    };
    let test = TestCluster::start(3, setup).await.unwrap();
    for queue in test.iter().flatten() {
        until(queue, |_| true).await;
    }
    (test, has_queues)
}

#[tokio::test]
async fn a_request_that_changes_no_queue_keeps_the_way_back_to_a_build_without_queues() {
    let (mut test, has_queues) = start_builds().await;
    assert_eq!(test[1].as_ref().unwrap().cancel(7.into()).await, Ok(false));
    has_queues.store(false, Ordering::Relaxed);
    test.restart(0).await.unwrap();
    soon(test.node(0).kv().put("key", "value").into_future()).await.unwrap();
}

/// The log learns only after 10 s that the node has no queues, so the first push is taken.
#[tokio::test]
async fn a_node_that_goes_back_just_before_the_first_job_stops_no_other() {
    let (mut test, has_queues) = start_builds().await;
    has_queues.store(false, Ordering::Relaxed);
    test.restart(0).await.unwrap();
    test.ready().await.unwrap();
    let queue = test[1].clone().unwrap();
    queue.push(1).await.unwrap();
    let is_reported = |status: &Status| status.problems.iter().any(|it| it.kind == ProblemKind::BuildsDiffer);
    soon(test.node(1).watch_status().wait_for(is_reported)).await.unwrap();
    queue.push(NewJob::new(2).delay(SECOND)).await.unwrap();
    until(&queue, |counts| counts.ready == 2).await;

    has_queues.store(true, Ordering::Relaxed);
    test.restart(0).await.unwrap();
    test[0].as_ref().unwrap().push(3).await.unwrap();
    soon(test.node(1).watch_status().wait_for(|status| !is_reported(status))).await.unwrap();
}

#[tokio::test]
async fn a_payload_that_a_build_cannot_read_waits_for_one_that_can() {
    let mut test = start_queues(1).await;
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
async fn a_payload_that_one_worker_cannot_read_goes_to_a_busier_one_that_can() {
    let (mut test, mut desk) = (start_queues(1).await, Desk::new());
    let (new, old) = (test[0].queue::<u32>("jobs").unwrap(), test[0].queue::<u8>("jobs").unwrap());
    desk.work(&new, 8);
    new.push(1).await.unwrap();
    let _long = desk.next().await;
    old.work(8, |_| async { Ok(()) }).unwrap();
    until(&new, |counts| counts.slots == 16).await;
    let id = new.push(1_000).await.unwrap().id();
    for _ in 0..300 {
        let is_started = || !desk.started.is_empty();
        if until(&new, |counts| is_started() || counts.delayed + counts.dead == 1).await.delayed == 0 {
            break;
        }
        test.advance(600 * SECOND).await.unwrap();
    }
    let job = new.job(id).await.unwrap().unwrap();
    assert_eq!(job.state, JobState::Running, "{job:?}");
}
