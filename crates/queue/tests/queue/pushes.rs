//! Delays, dates, schedules, limits and bad input.

use std::time::{Duration, SystemTime};

use slimcluster::testing::TestCluster;
use slimcluster_queue::{JobError, NewJob, Pushed, QueueError, Queues, Work};

use super::{Desk, HOUR, SECOND, start, start_queues, until};

#[tokio::test]
async fn a_delay_and_a_date_come_in_time() {
    let (mut test, mut desk) = (start(1).await, Desk::new());
    desk.work(&test[0], 1);
    let (now, job) = (SystemTime::now(), NewJob::new);
    test[0].push_all([job(1).delay(3 * HOUR), job(2).at(now + 2 * HOUR), job(3).at(now - HOUR)]).await;
    assert_eq!(desk.finish(1).await, [3]);
    test.advance(HOUR).await.unwrap();
    assert_eq!(test[0].counts().await.unwrap().delayed, 2);
    test.advance(HOUR + SECOND).await.unwrap();
    assert_eq!((desk.finish(1).await, test[0].counts().await.unwrap().delayed), (vec![2], 1));
    test.advance(HOUR).await.unwrap();
    assert_eq!(desk.finish(1).await, [1]);
}

#[tokio::test]
async fn many_jobs_that_are_due_together_all_become_ready() {
    let mut test = start(1).await;
    test[0].push_all((0..3_000).map(|job| NewJob::new(job).delay(HOUR))).await;
    test.advance(HOUR + SECOND).await.unwrap();
    until(&test[0], |counts| counts.ready == 3_000).await;
}

#[tokio::test]
async fn a_schedule_pushes_one_job_for_each_due_time() {
    let setup = |cluster| async move {
        let queue = Queues::attach(&cluster).await?.queue::<SystemTime>("reports")?;
        queue.schedule("report", "0 3 1 1 *", |due| due)?;
        Ok(queue)
    };
    let mut test = TestCluster::start(3, setup).await.unwrap();
    let before = test[0].counts().await.unwrap().ready;
    test.advance(366 * 24 * HOUR).await.unwrap();
    until(&test[0], |counts| counts.ready > before).await;
    let leader = test.ready().await.unwrap();
    test.crash(leader).await.unwrap();
    test.advance(SECOND).await.unwrap();
    assert_eq!(test[(leader + 1) % 3].counts().await.unwrap().ready, before + 1);
}

#[tokio::test]
async fn a_full_queue_refuses_pushes_and_still_takes_completions() {
    let (test, mut desk) = (start(1).await, Desk::new());
    let (queue, once) = (test[0].clone().with_bytes_max(700), NewJob::new(1).idempotency_key("a", HOUR));
    let pushed = queue.push_all([once.clone(), 2.into(), 3.into(), once]).await;
    let first = pushed[0].clone().unwrap().id();
    assert_eq!(pushed[2..], [Err(QueueError::Full { bytes_max: 700 }), Ok(Pushed::Duplicate(first))]);
    desk.work(&queue, 1);
    assert_eq!(desk.finish(2).await, [1, 2]);
    until(&queue, |counts| counts.finished == 2).await;
    assert!(queue.push(3).await.unwrap().is_added());
}

#[tokio::test]
async fn each_wrong_value_is_named_and_the_other_jobs_of_its_list_are_added() {
    let test = start_queues(1).await;
    let (queue, job, long) = (test[0].queue::<f64>("jobs").unwrap(), || NewJob::new(1.0), "k".repeat(513));
    let wrong = [
        (job().key(""), "the key of 0 bytes is refused: give it 1 to 512 bytes"),
        (job().key(&long), "the key of 513 bytes is refused"),
        (job().unique_while_waiting(&long), "the unique name of 513 bytes is refused"),
        (job().idempotency_key(&long, HOUR), "the idempotency key of 513 bytes is refused"),
        (job().idempotency_key("k", Duration::MAX), "the time of the idempotency key 18446744073709551615."),
        (job().concurrency(0), "the concurrency 0 is refused: give 1 to 65535"),
        (job().rate(0, HOUR), "the rate 0 is refused: give 1 to 1000000"),
        (job().rate(1, Duration::ZERO), "the period of the rate 0ns is refused: give 1ms to"),
        (job().attempts(65_537), "the number of attempts 65537 is refused: give 1 to 10000"),
        (job().delay(9_000 * HOUR), "the delay 32400000s is refused: give at most 366 days"),
        (job().at(SystemTime::now() + 9_000 * HOUR), "the date of the job is refused: give one within 366 days"),
        (NewJob::new(f64::NAN), "the payload does not fit its type: it was written as JSON and cannot be read back"),
    ];
    let mut results = queue.push_all(wrong.iter().map(|(job, _)| job.clone()).chain([job()])).await;
    assert!(results.pop().unwrap().unwrap().is_added());
    for (result, (_, sentence)) in results.into_iter().zip(wrong) {
        assert!(result.as_ref().unwrap_err().to_string().starts_with(sentence), "{result:?}");
    }

    let texts = test[0].queue::<String>("texts").unwrap();
    let largest = NewJob::new("x".repeat((1 << 20) - 2)).key(&long[1..]).unique_while_waiting(&long[1..]);
    assert!(texts.push(largest).await.unwrap().is_added());
    let too_large = QueueError::TooLarge { bytes: (1 << 20) + 1, bytes_max: 1 << 20 };
    assert_eq!(texts.push("x".repeat((1 << 20) - 1)).await, Err(too_large));
    assert!(test[0].queue::<u32>("").is_err() && test[0].queue::<u32>(&long[..129]).is_err());
    for work in [Work::slots(0), Work::slots(1).time_limit(Duration::ZERO), Work::slots(1).back_off(HOUR, SECOND)] {
        assert!(matches!(texts.work(work, |_| async { Ok(()) }), Err(QueueError::Option { .. })));
    }
}

#[tokio::test]
async fn the_limits_warn_before_they_refuse() {
    let test = start_queues(1).await;
    let shows = async |expected: &[&str]| {
        let mut status = test[0].cluster().watch_status();
        let shown = status.wait_for(|status| status.problems.iter().map(|problem| &problem.text).eq(expected));
        crate::soon(shown).await.unwrap();
        assert_eq!(test[0].cluster().why_not_ready(), None);
    };
    let queue = |number: u32| test[0].queue::<u32>(&number.to_string()).unwrap();
    let pauses: tokio::task::JoinSet<_> = (0..820).map(queue).map(|it| async move { it.pause().await }).collect();
    pauses.join_all().await.into_iter().for_each(Result::unwrap);
    shows(&["80 % of the limit of 1024 queues are in use"]).await;
    assert!(queue(0).remove().await.unwrap());
    shows(&[]).await;
    queue(1).with_bytes_max(1_000).push_all(0..4).await;
    shows(&["80 % of the limit of 1000 bytes of the queue \"1\" are in use"]).await;
}

#[tokio::test]
async fn a_removed_queue_makes_room_for_another_and_never_repeats_an_id() {
    let test = start_queues(1).await;
    let queue = |number: u32| test[0].queue::<u32>(&number.to_string()).unwrap();
    let pushes: tokio::task::JoinSet<_> = (0..1_024).map(queue).map(|it| async move { it.push(1).await }).collect();
    let id = pushes.join_all().await[0].clone().unwrap().id();
    assert_eq!(queue(1_024).push(1).await, Err(QueueError::TooManyQueues));
    assert!(!queue(0).remove().await.unwrap());
    assert!(queue(0).cancel(id).await.unwrap() && queue(0).remove().await.unwrap());
    assert!(queue(0).push(1).await.unwrap().id() > id);
}

#[tokio::test]
async fn errors_do_not_take_a_queue_far_beyond_its_limit() {
    let (test, bytes_max) = (start(1).await, 100_000);
    let queue = test[0].clone().with_bytes_max(bytes_max);
    let added = queue.push_all(0..1_000).await.iter().flatten().count() as u64;
    queue.work(64, |_| async { Err(JobError::retry_after(HOUR, "<html>".repeat(200))) }).unwrap();
    let counts = until(&queue, |counts| counts.delayed == added).await;
    assert!(counts.bytes <= 2 * bytes_max, "{counts:?}");
}

#[tokio::test]
async fn a_queue_that_is_full_of_idempotency_keys_says_so() {
    let test = start(1).await;
    let queue = test[0].clone().with_bytes_max(2_000);
    queue.work(1, |_| async { Ok(()) }).unwrap();
    for job in 0.. {
        match queue.push(NewJob::new(job).idempotency_key(job.to_string(), 24 * HOUR)).await {
            Ok(_) => drop(until(&queue, |counts| counts.finished == u64::from(job) + 1).await),
            Err(error) => return assert!(error.to_string().contains("idempotency"), "no job is left, but: {error}"),
        }
    }
}
