//! Schedules that a queue stores.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use slimcluster::Cluster;
use slimcluster::testing::TestCluster;
use slimcluster_harness::eventually;
use slimcluster_queue::{Job, JobError, NewJob, Queue, QueueError, Queues, Schedules};

use super::{Desk, HOUR, PATIENCE, soon, start_queues, until};

const DAY: Duration = Duration::from_secs(86_400);

type Test = TestCluster<(Queue<u32>, Schedules<u32>)>;

async fn start(count: usize) -> Test {
    let setup = |cluster| async move {
        let queue = Queues::attach(&cluster).await?.queue("jobs")?;
        let schedules = queue.stored_schedules();
        Ok((queue, schedules))
    };
    TestCluster::start(count, setup).await.unwrap()
}

/// Each day, about half a day from now. So only `advance` lets a due time pass.
fn daily(cluster: &Cluster, minute: u64) -> String {
    format!("{minute} {} * * *", (cluster.wall_time().0 / 3_600_000_000 + 12) % 24)
}

/// Waits until the cluster has `count` keys, and each node has a cron job for each definition among them.
async fn settled(test: &Test, count: usize) {
    eventually(PATIENCE, &format!("{count} keys"), async || {
        let keys = test.node(0).kv().list("").await.map_err(|error| error.to_string())?;
        let keys: Vec<&str> = keys.iter().map(|entry| &*entry.key).collect();
        let defined = keys.iter().filter(|key| key.starts_with("slimcluster/queue/")).count();
        let jobs = |node: &Cluster| node.metrics().to_string().matches("task_overdue_seconds{").count();
        let jobs: Vec<usize> = test.nodes().map(jobs).collect();
        let is_settled = keys.len() == count && jobs.iter().all(|jobs| *jobs == defined);
        if is_settled { Ok(()) } else { Err(format!("{keys:?}, and {jobs:?} cron jobs")) }
    })
    .await;
}

#[tokio::test]
async fn a_schedule_is_set_replaced_listed_and_removed_on_any_node() {
    let (mut test, mut desk) = (start(3).await, Desk::new());
    desk.work(&test[0].0, 1);
    let (first, second) = (daily(test.node(0), 1), daily(test.node(0), 2));
    test[1].1.set("acme", &first, NewJob::new(1).key("tenant")).await.unwrap();
    test.advance(DAY).await.unwrap();
    let started = desk.next().await;
    assert_eq!((started.job.key.clone(), started.end(Ok(()))), (Some("tenant".to_owned()), 1));

    test[2].1.set("acme", &second, 2).await.unwrap();
    let listed = test[0].0.stored_schedules().list().await.unwrap();
    let listed: Vec<_> = listed.iter().map(|it| (&*it.name, &it.cron, it.payload().unwrap())).collect();
    assert_eq!(listed, [("acme", &second, 2)]);
    for node in 0..3 {
        test.crash(node).await.unwrap();
    }
    for node in 0..3 {
        test.restart(node).await.unwrap();
    }
    desk.work(&test[0].0, 1);
    test.advance(DAY).await.unwrap();
    assert_eq!(desk.finish(1).await, [2]);

    settled(&test, 4).await;
    test[1].1.remove("acme").await.unwrap();
    settled(&test, 0).await;

    // An operator deletes only the definition.
    test[1].1.set("acme", &first, 3).await.unwrap();
    settled(&test, 3).await;
    test.node(1).kv().delete("slimcluster/queue/jobs/acme").await.unwrap();
    settled(&test, 0).await;
}

#[tokio::test]
async fn the_key_of_a_due_time_lasts_only_until_the_next_one() {
    let mut test = start(1).await;
    let minute = (test.node(0).wall_time().0 / 60_000_000 + 30) % 60;
    test[0].1.set("acme", &format!("{minute} * * * *"), 1).await.unwrap();
    test[0].0.work(1, |_| async { Ok(()) }).unwrap();
    for hour in 1..=6 {
        test.advance(HOUR).await.unwrap();
        let counts = until(&test[0].0, |counts| counts.finished == hour).await;
        assert!((1..=2 * 270).contains(&counts.bytes), "{counts:?}");
    }
}

#[tokio::test]
async fn a_new_leader_deletes_the_keys_that_the_last_one_has_left() {
    let test = start(3).await;
    test[0].1.set("stays", &daily(test.node(0), 0), 1).await.unwrap();
    let kv = test.node(0).kv();
    let left = ["schedule", "cron", "run", "job"].map(|kind| format!("slimcluster/{kind}/slimcluster/queue/jobs/gone"));
    kv.put(&left[3], "1 1").await.unwrap();
    kv.put(&left[0], "1 done").put(&left[1], "").put(&left[2], "").put("slimcluster/cron/jobs/own", "").await.unwrap();
    let next = test.node((test.ready().await.unwrap() + 1) % 3);
    eventually(PATIENCE, "another leader", async || next.transfer_leadership(next.node_name()).await.ok()).await;
    settled(&test, 4).await;
}

#[tokio::test]
async fn a_node_that_has_missed_a_removal_and_its_compaction_ends_the_job() {
    let mut test = start(3).await;
    test[0].1.set("acme", &daily(test.node(0), 0), 1).await.unwrap();
    test[0].1.set("other", &daily(test.node(0), 0), 1).await.unwrap();
    // The first compaction needs all nodes to have announced their builds.
    eventually(PATIENCE, "a compaction", async || test.node(0).kv().compact().await.ok()).await;
    settled(&test, 6).await;
    test.cut(2).unwrap();
    eventually(PATIENCE, "the removal", async || test[0].1.remove("acme").await.ok()).await;
    eventually(PATIENCE, "a compaction", async || test.node(0).kv().compact().await.ok()).await;
    test.heal();
    settled(&test, 3).await;
}

#[tokio::test]
async fn wrong_schedules_are_refused_and_queues_keep_theirs_apart() {
    let test = start_queues(1).await;
    let [outer, inner] = ["a", "a/b"].map(|name| test[0].queue::<String>(name).unwrap().stored_schedules());
    let job = || NewJob::new(String::new());
    let longest = "x".repeat(471);
    for (name, cron, job, problem) in [
        ("", "@daily", job(), "the schedule name of 0 bytes is refused: give it 1 to 471 bytes"),
        (&"x".repeat(472), "@daily", job(), "the schedule name of 472 bytes"),
        ("n", "0 25 * * *", job(), "\"25\" is no valid hour"),
        ("n", "@daily", job().attempts(0), "the number of attempts 0"),
        ("n", "@daily", job().idempotency_key("once", HOUR), "each due time gets one of its own"),
        ("n", "@daily", NewJob::new("x".repeat(64 << 10)), "larger than the limit of 65536"),
    ] {
        let error: QueueError = outer.set(name, cron, job).await.unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
    }
    test.node(0).kv().put("slimcluster/queue/a/garbage", "no definition").await.unwrap();
    outer.set("b/c", "@yearly", job()).await.unwrap();
    inner.set("c", "@yearly", job()).await.unwrap();
    outer.set(&longest, "@yearly", job()).await.unwrap();
    let names = async |of: &Schedules<String>| -> Vec<String> {
        of.list().await.unwrap().into_iter().map(|schedule| schedule.name).collect()
    };
    assert_eq!((names(&outer).await, names(&inner).await), (vec!["b/c".to_owned(), longest], vec!["c".to_owned()]));
    let begun = async || test.node(0).kv().list("slimcluster/cron/").await.unwrap().len() == 3;
    eventually(PATIENCE, "three cron jobs", begun).await;
}

/// The metric of a schedule on this node, in seconds.
fn overdue(node: &Cluster, name: &str) -> Option<u64> {
    let series = format!("slimcluster_task_overdue_seconds{{task=\"slimcluster/queue/jobs/{name}\"}} ");
    node.metrics().to_string().lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

/// Lets a day pass, and waits until the leader has run a cron job for that day.
async fn next_day(test: &mut Test) {
    let (sender, mut runs) = tokio::sync::mpsc::unbounded_channel();
    let name = format!("day {}", test.node(0).wall_time().0);
    let schedule = |node: &Cluster| {
        let sender = sender.clone();
        node.schedule(&name, &daily(node, 59), move |_| std::future::ready(sender.send(()).map_err(Into::into)))
    };
    let tasks: Vec<_> = test.nodes().map(|node| schedule(node).unwrap()).collect();
    test.advance(DAY).await.unwrap();
    soon(runs.recv()).await;
    for task in tasks {
        task.remove().await.unwrap();
    }
}

/// Whether the due time of a job is the last one that has passed.
fn is_of_today(test: &Test, job: &Job<u32>) -> bool {
    let due = job.due.unwrap().duration_since(UNIX_EPOCH).unwrap();
    assert_eq!(due.as_micros() % 3_600_000_000, 0);
    Duration::from_micros(test.node(0).wall_time().0) - due < DAY
}

#[tokio::test]
async fn a_run_waits_for_the_last_job_also_after_a_failover_and_then_has_the_last_due_time() {
    let (mut test, mut desk) = (start(3).await, Desk::new());
    desk.work(&test[0].0, 8);
    test[0].1.set("acme", &daily(test.node(0), 0), NewJob::new(1).key("tenant")).await.unwrap();
    settled(&test, 3).await;
    test.advance(DAY).await.unwrap();
    let first = desk.next().await;
    assert!(is_of_today(&test, &first.job));
    settled(&test, 4).await;

    // The key has no limit, so the tenant's other jobs still start.
    test[0].0.push(NewJob::new(2).key("tenant")).await.unwrap();
    let other = desk.next().await;
    assert_eq!((other.job.due, other.end(Ok(()))), (None, 2));

    // The idempotency key of the job expires meanwhile.
    next_day(&mut test).await;
    let next = test.node((test.ready().await.unwrap() + 1) % 3);
    eventually(PATIENCE, "another leader", async || next.transfer_leadership(next.node_name()).await.ok()).await;
    next_day(&mut test).await;
    next_day(&mut test).await;
    assert!(test.nodes().all(|node| overdue(node, "acme").unwrap() > 2 * DAY.as_secs()));
    assert_eq!(test[0].0.jobs(None, 10).await.unwrap().len(), 1);

    let due = first.job.due;
    first.end(Err(JobError::retry_after(Duration::ZERO, "once more")));
    let retry = desk.next().await;
    assert_eq!((retry.is(), retry.job.due), ((1, 2), due));
    // A dead job is in nobody's way.
    retry.end(Err(JobError::give_up("no")));
    let second = desk.next().await;
    assert!(is_of_today(&test, &second.job));
    second.end(Ok(()));
    let counts = until(&test[0].0, |counts| counts.finished == 2).await;
    assert_eq!((counts.ready, counts.running, counts.dead), (0, 0, 1));
}

#[tokio::test]
async fn a_job_with_a_higher_concurrency_overlaps_but_does_not_pile_up() {
    let (mut test, mut desk) = (start(1).await, Desk::new());
    desk.work(&test[0].0, 8);
    test[0].1.set("acme", &daily(test.node(0), 0), NewJob::new(1).key("tenant").concurrency(2)).await.unwrap();
    settled(&test, 3).await;
    let mut running = Vec::new();
    for _ in 0..2 {
        test.advance(DAY).await.unwrap();
        running.push(desk.next().await);
    }
    for _ in 0..3 {
        next_day(&mut test).await;
    }
    let counts = until(&test[0].0, |counts| counts.ready > 0).await;
    assert_eq!((counts.running, counts.ready), (2, 1));
}

#[tokio::test]
async fn a_job_without_a_note_holds_up_the_next_run_too() {
    let mut test = start(1).await;
    test[0].1.set("acme", &daily(test.node(0), 0), 1).await.unwrap();
    settled(&test, 3).await;
    test.advance(DAY).await.unwrap();
    settled(&test, 4).await;
    // A leader of release 0.1.8 writes none.
    test.node(0).kv().delete("slimcluster/job/slimcluster/queue/jobs/acme").await.unwrap();
    test.advance(HOUR).await.unwrap();
    assert!(overdue(test.node(0), "acme").unwrap() >= HOUR.as_secs());
}

#[tokio::test]
async fn a_schedule_is_late_while_its_job_waits_and_the_metrics_name_only_a_hundred() {
    let (mut test, mut desk) = (start(1).await, Desk::new());
    let names: Vec<String> = (0..120).map(|number| format!("tenant {number:03}")).collect();
    for name in &names {
        test[0].1.set(name, &daily(test.node(0), 0), 1).await.unwrap();
    }
    let kv = test.node(0).kv();
    eventually(PATIENCE, "all plans", async || kv.list("slimcluster/cron/").await.unwrap().len() == 120).await;
    assert_eq!((overdue(test.node(0), &names[99]), overdue(test.node(0), &names[119])), (Some(0), None));

    // This is `slimcluster run`.
    kv.put("slimcluster/run/slimcluster/queue/jobs/tenant 119", "").await.unwrap();
    until(&test[0].0, |counts| counts.ready == 1).await;
    test.advance(HOUR).await.unwrap();
    assert!(overdue(test.node(0), &names[119]).unwrap() >= HOUR.as_secs());
    assert_eq!(test.node(0).metrics().to_string().matches("{task=").count(), 300);

    desk.work(&test[0].0, 1);
    let _running = desk.next().await;
    assert_eq!(overdue(test.node(0), &names[119]), None);
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }
}

/// Ends the leader within the next few milliseconds, in which it reads changes or pushes jobs, and starts it again.
async fn fail_over(test: &mut Test, random: &mut Random) {
    let leader = test.ready().await.unwrap();
    tokio::time::sleep(Duration::from_millis(random.below(8))).await;
    if random.below(4) > 0 {
        test.crash(leader).await.unwrap();
    }
    test.restart(leader).await.unwrap();
}

/// Cancels all jobs, and returns their keys and payloads.
async fn take(queue: &Queue<u32>) -> Vec<(String, u32)> {
    let jobs = eventually(PATIENCE, "the jobs", async || queue.jobs(None, 1_000).await.ok()).await;
    for job in &jobs {
        eventually(PATIENCE, "a cancellation", async || queue.cancel(job.id).await.ok()).await;
    }
    jobs.iter().map(|job| (job.key.clone().unwrap(), job.payload().unwrap())).collect()
}

/// Each day changes some schedules, and has one due time for each. The seed chooses the changes and the failovers, and
/// the threads choose the rest. `SCHEDULE_SEED` gives another one.
#[tokio::test(flavor = "multi_thread")]
async fn changes_and_failovers_neither_lose_nor_double_a_job() {
    let seed = std::env::var("SCHEDULE_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut test, mut random) = (start(3).await, Random(seed));
    let crons = [0, 1, 2].map(|minute| daily(test.node(0), minute));
    // The payload of each schedule, and the key and the payload of each job so far.
    let (mut live, mut expected, mut found) = (BTreeMap::new(), Vec::new(), Vec::new());
    for day in 0..6 {
        for change in 0..12 {
            let (name, payload) = (format!("tenant {}", random.below(16)), 100 * day + change);
            let (schedules, cron) = (&test[random.below(3) as usize].1, &crons[random.below(3) as usize]);
            if random.below(3) == 0 {
                eventually(PATIENCE, "a removal", async || schedules.remove(&name).await.ok()).await;
                live.remove(&name);
            } else {
                let set = async || schedules.set(&name, cron, NewJob::new(payload).key(&name)).await.ok();
                eventually(PATIENCE, "a change", set).await;
                live.insert(name, payload);
            }
        }
        if random.below(2) == 0 {
            fail_over(&mut test, &mut random).await;
        }
        test.advance(DAY).await.unwrap();
        fail_over(&mut test, &mut random).await;
        expected.extend(live.clone());
        expected.sort();
        until(&test[0].0, |counts| counts.ready >= live.len() as u64).await;
        // The next runs wait for these jobs.
        found.extend(take(&test[0].0).await);
    }
    // No job can follow once all keys are gone.
    for name in live.keys() {
        eventually(PATIENCE, "a removal", async || test[0].1.remove(name).await.ok()).await;
    }
    fail_over(&mut test, &mut random).await;
    settled(&test, 0).await;
    found.extend(take(&test[0].0).await);
    found.sort();
    assert_eq!(found, expected, "seed {seed}");
}
