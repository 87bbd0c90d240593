//! Copies that crash or are cut off, and jobs that kill their process.

use slimcluster::testing::TestCluster;
use slimcluster_queue::{NewJob, Queue, Queues};
use tokio::time::timeout;

use super::{Desk, SECOND, start, start_queues, until};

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
    assert_eq!((alone.job.payload, test[1].counts().await.unwrap().running), (poison, 1));
    test.crash(0).await.unwrap();
    assert!(desk.started.is_empty());
    desk.work(&test[1], 2);
    assert_eq!(desk.finish(1).await, [innocent]);
    until(&test[1], |counts| counts.running == 0).await;
    let [dead] = &test[1].dead(None, 10).await.unwrap()[..] else { panic!("one dead job") };
    let cause = format!("the claim has ended, because {} has died or was cut off", alone.node);
    assert_eq!((dead.payload(), dead.error.as_ref()), (Ok(poison), Some(&cause)));
}

#[tokio::test]
async fn a_job_that_kills_its_process_spares_the_job_of_another_queue() {
    let (mut test, mut desk) = (start_queues(3).await, Desk::new());
    let both = |queues: &Queues| ["images", "mails"].map(|name| queues.queue::<u32>(name).unwrap());
    let ([images, mails], poison, innocent) = (both(&test[1]), 1, 2);
    images.push(NewJob::new(poison).attempts(1)).await.unwrap();
    mails.push(NewJob::new(innocent).attempts(1)).await.unwrap();
    for _ in 0..2 {
        both(&test[0]).iter().for_each(|queue| drop(desk.work(queue, 2)));
        let mut running = Vec::new();
        // The poison takes a moment. A job that runs alone ends well.
        while let Ok(started) = timeout(2 * SECOND, desk.next()).await {
            running.push(started);
        }
        if !running.iter().any(|started| started.job.payload == poison) {
            running.drain(..).for_each(|started| assert_eq!(started.end(Ok(())), innocent));
            running.push(desk.next().await);
        }
        test.crash(0).await.unwrap();
        test.restart(0).await.unwrap();
        for queue in [&images, &mails] {
            until(queue, |counts| counts.running == 0).await;
        }
    }
    assert_eq!([images.counts().await.unwrap().dead, mails.counts().await.unwrap().dead], [1, 0]);
}

/// Node 0 crashes with these jobs, each in its only attempt, and starts again without a worker.
async fn lose(test: &mut TestCluster<Queue<u32>>, desk: &mut Desk, jobs: &[u32]) {
    test[1].push_all(jobs.iter().map(|job| NewJob::new(*job).attempts(1))).await;
    desk.work(&test[0], 8);
    let mut running = Vec::new();
    for _ in jobs {
        running.push(desk.next().await);
    }
    test.crash(0).await.unwrap();
    test.restart(0).await.unwrap();
    until(&test[1], |counts| counts.running == 0).await;
}

#[tokio::test]
async fn a_job_that_waits_for_its_trial_goes_to_an_idle_worker() {
    let (mut test, mut desk) = (start(3).await, Desk::new());
    lose(&mut test, &mut desk, &[1, 2]).await;
    desk.work(&test[0], 2);
    let _long = desk.next().await;
    desk.work(&test[1], 2);
    assert_eq!(desk.next().await.node, test.node(1).node_name());
}

#[tokio::test]
async fn a_job_that_waits_for_its_trial_goes_back_to_a_paused_queue() {
    let (mut test, mut desk) = (start(3).await, Desk::new());
    lose(&mut test, &mut desk, &[1, 2]).await;
    desk.work(&test[0], 2);
    let _first = desk.next().await;
    test[1].pause().await.unwrap();
    until(&test[1], |counts| (counts.ready, counts.running) == (1, 1)).await;
}
