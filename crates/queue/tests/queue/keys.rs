//! Order, limits, rates and priorities.

use slimcluster_queue::{JobError, NewJob, Priority};

use super::{Desk, HOUR, start, until};

#[tokio::test]
async fn a_failing_job_blocks_its_ordered_key_until_it_is_dead() {
    let (mut test, mut desk) = (start(3).await, Desk::new());
    test.iter().for_each(|queue| drop(desk.work(queue, 4)));
    let ordered = |job| NewJob::new(job).key("anna").ordered().attempts(2);
    let first = test[0].push(ordered(1)).await.unwrap().id();
    test[1].push_all([ordered(2).priority(Priority::High), ordered(3)]).await;
    desk.next().await.end(Err(JobError::retry_after(HOUR, "busy")));
    assert_eq!(until(&test[0], |counts| counts.delayed == 1).await.running, 0);
    test.advance(HOUR).await.unwrap();
    assert_eq!(desk.next().await.end(Err("busy".into())), 1);

    let second = desk.next().await;
    assert!(test[2].retry(first).await.unwrap());
    assert_eq!(test[2].counts().await.unwrap().running, 1);
    assert_eq!((second.end(Ok(())), desk.finish(2).await), (2, vec![1, 3]));
}

#[tokio::test]
async fn the_limit_of_a_key_counts_on_all_copies_and_a_later_push_changes_it() {
    let (test, desk) = (start(3).await, Desk::new());
    test.iter().for_each(|queue| drop(desk.work(queue, 4)));
    test[0].push_all((0..9).map(|job| NewJob::new(job).key("anna").concurrency(2))).await;
    assert_eq!(until(&test[0], |counts| counts.slots == 12).await.running, 2);
    test[0].push(NewJob::new(9).key("anna").concurrency(5)).await.unwrap();
    assert_eq!(test[0].counts().await.unwrap().running, 5);
}

#[tokio::test]
async fn a_rate_outlasts_the_jobs_of_its_key_and_holds_for_retried_dead_ones() {
    let (mut test, mut desk) = (start(1).await, Desk::new());
    desk.work(&test[0], 4);
    let slow = |job| NewJob::new(job).key("anna").rate(1, HOUR);
    test[0].push(slow(1)).await.unwrap();
    desk.finish(1).await;
    until(&test[0], |counts| counts.finished == 1).await;
    let id = test[0].push(slow(2)).await.unwrap().id();
    test[0].push(NewJob::new(3).key("bob").rate(1, HOUR)).await.unwrap();
    assert_eq!(desk.finish(1).await, [3]);

    test.advance(HOUR).await.unwrap();
    assert_eq!(desk.next().await.end(Err(JobError::give_up("gone"))), 2);
    until(&test[0], |counts| counts.dead == 1).await;
    assert!(test[0].retry(id).await.unwrap());
    assert_eq!(test[0].counts().await.unwrap().ready, 1);
    test.advance(2 * HOUR).await.unwrap();
    assert_eq!(desk.finish(1).await, [2]);
    test.advance(2 * HOUR).await.unwrap();
    until(&test[0], |counts| counts.bytes == 0).await;
}

#[tokio::test]
async fn high_jobs_come_first_and_low_ones_do_not_starve() {
    // The limit closes the line at each start, and it must keep its turns meanwhile.
    for concurrency in [1, 100] {
        let (test, mut desk) = (start(1).await, Desk::new());
        for (payload, priority) in [(3, Priority::Low), (2, Priority::Normal), (1, Priority::High)] {
            test[0].push_all((0..100).map(|_| NewJob::new(payload).priority(priority).concurrency(concurrency))).await;
        }
        desk.work(&test[0], 1);
        let order = desk.finish(102).await;
        let count = |payload| order.iter().filter(|job| **job == payload).count();
        assert_eq!((&order[..5], [1, 2, 3].map(count)), (&[1, 1, 1, 1, 2][..], [77, 19, 6]));
    }
}

#[tokio::test]
async fn a_normal_job_of_a_limited_key_does_not_starve_while_other_keys_work() {
    let (test, mut desk) = (start(1).await, Desk::new());
    let (normal, high, other) = (1, 2, 3);
    let limited = |job| NewJob::new(job).key("anna").concurrency(1);
    test[0].push(limited(normal)).await.unwrap();
    test[0].push_all((0..100).map(|_| limited(high).priority(Priority::High))).await;
    desk.work(&test[0], 2);
    for _ in 0..100 {
        let running = desk.next().await;
        if running.job.payload == normal {
            return;
        }
        test[0].push(NewJob::new(other).key("bob")).await.unwrap();
        assert_eq!(desk.finish(1).await, [other]);
        running.end(Ok(()));
    }
    panic!("100 high jobs of the key have started, and its normal job has not");
}
