//! A job that kills its process harms only itself.

use slimcluster::testing::TestCluster;
use slimcluster_queue::{JobError, JobState, NewJob, Queue, Queues};

use super::{Desk, HOUR, SECOND, start_queues, until};

fn queue(test: &TestCluster<Queues>, name: &str) -> Queue<u32> {
    test[0].queue(name).unwrap()
}

/// The only node crashes, and starts again without a worker.
async fn crash(test: &mut TestCluster<Queues>) {
    test.crash(0).await.unwrap();
    test.restart(0).await.unwrap();
    until(&queue(test, "images"), |counts| counts.running + counts.slots + counts.delayed == 0).await;
}

/// The next run of job 1 in `images` is its trial.
async fn with_suspect() -> (TestCluster<Queues>, Desk) {
    let (mut test, mut desk) = (start_queues(1).await, Desk::new());
    queue(&test, "images").push(NewJob::new(1).attempts(1)).await.unwrap();
    desk.work(&queue(&test, "images"), 4);
    let _lost = desk.next().await;
    crash(&mut test).await;
    (test, desk)
}

#[tokio::test]
async fn a_job_with_many_attempts_is_dead_after_three_crashes_and_its_neighbour_is_not() {
    let (mut test, mut desk) = (start_queues(1).await, Desk::new());
    queue(&test, "images").push_all([1, 2]).await;
    for _ in 0..2 {
        desk.work(&queue(&test, "images"), 4);
        let _both = (desk.next().await, desk.next().await);
        crash(&mut test).await;
    }
    desk.work(&queue(&test, "images"), 4);
    let poison = desk.next().await;
    crash(&mut test).await;
    let images = queue(&test, "images");
    let dead = images.job(poison.job.id).await.unwrap().unwrap();
    assert_eq!((dead.state, desk.started.len()), (JobState::Dead, 0), "{dead:?}");
    desk.work(&images, 4);
    let neighbour = desk.next().await;
    assert_eq!(neighbour.is(), (2, 2));
    // A retry ends the suspicion.
    neighbour.end(Ok(()));
    assert!(images.retry(dead.id).await.unwrap());
    images.push(3).await.unwrap();
    assert_eq!([desk.next().await, desk.next().await].map(|started| started.is()), [(1, 1), (3, 1)]);
}

#[tokio::test]
async fn failures_between_the_crashes_neither_count_nor_hide_them() {
    let (mut test, mut desk) = (start_queues(1).await, Desk::new());
    queue(&test, "images").push(1).await.unwrap();
    for dead in [0, 0, 1] {
        desk.work(&queue(&test, "images"), 1);
        for _ in 0..3 {
            desk.next().await.end(Err(JobError::retry_after(std::time::Duration::ZERO, "busy")));
        }
        let _lost = desk.next().await;
        crash(&mut test).await;
        assert_eq!(queue(&test, "images").counts().await.unwrap().dead, dead);
    }
}

#[tokio::test]
async fn no_job_of_any_queue_runs_beside_a_trial() {
    let (test, mut desk) = with_suspect().await;
    let [images, mails, later] = ["images", "mails", "later"].map(|name| queue(&test, name));
    desk.work(&mails, 4);
    mails.push(2).await.unwrap();
    let earlier = desk.next().await;
    desk.work(&images, 4);
    until(&mails, |counts| counts.slots == 0).await;
    assert!(desk.started.is_empty());
    earlier.end(Ok(()));

    let trial = desk.next().await;
    desk.work(&later, 4);
    for queue in [&later, &images, &mails] {
        queue.push(3).await.unwrap();
    }
    for queue in [&images, &mails, &later] {
        assert_eq!(queue.counts().await.unwrap().ready, 1, "{queue:?}");
    }
    assert_eq!((trial.end(Ok(())), desk.finish(3).await), (1, vec![3; 3]));
}

#[tokio::test]
async fn a_long_job_does_not_hold_up_a_trial_and_a_long_trial_holds_up_no_queue() {
    let (mut test, mut desk) = with_suspect().await;
    let mails = queue(&test, "mails");
    desk.work(&mails, 4);
    mails.push(2).await.unwrap();
    let _long = desk.next().await;
    desk.work(&queue(&test, "images"), 4);
    until(&mails, |counts| counts.slots == 0).await;
    mails.push(3).await.unwrap();
    test.advance(31 * SECOND).await.unwrap();
    let trial = desk.next().await;
    test.advance(HOUR).await.unwrap();
    assert_eq!((desk.finish(1).await, trial.end(Ok(()))), (vec![3], 1));
}
