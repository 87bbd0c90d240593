//! A program that has only rusqlite.

use rusqlite::Connection;
use slimcluster::Cluster;
use slimcluster::testing::TestCluster;
use slimcluster_harness::eventually;
use slimcluster_outbox::{INSERT, Outbox, param};
use slimcluster_queue::{NewJob, Queue, Queues};
use slimcluster_vfs::DatabaseFile;

use super::{DAY, HANG, IS_EMPTY, KEEP_ROWS, SECOND, has_metric, take};

struct Shop {
    db: DatabaseFile,
    outbox: Outbox,
    jobs: Queue<u32>,
}

async fn start(count: usize) -> TestCluster<Shop> {
    let test = TestCluster::start(count, |node| async move {
        let (db, queues) = (slimcluster_vfs::attach(&node, "shop").await?, Queues::attach(&node).await?);
        Ok(Shop { outbox: Outbox::start_on_file(&db, &queues)?, db, jobs: queues.queue("jobs")? })
    });
    let test = test.await.unwrap();
    test[0].outbox.ready().await.unwrap();
    test
}

impl Shop {
    fn connect(&self) -> Connection {
        Connection::open(self.db.uri()).unwrap()
    }

    fn push(&self, jobs: impl IntoIterator<Item = NewJob<u32>>, end: &str) {
        let connection = self.connect();
        connection.execute_batch("BEGIN IMMEDIATE").unwrap();
        for job in jobs {
            connection.execute(INSERT, [param(&self.jobs, job).unwrap()]).unwrap();
        }
        connection.execute_batch(end).unwrap();
    }

    async fn relayed(&self) -> Vec<u32> {
        eventually(HANG, IS_EMPTY, async || self.connect().prepare(IS_EMPTY).unwrap().exists(()).unwrap()).await;
        take(&self.jobs).await
    }

    async fn until_no_receipts(&self) {
        eventually(HANG, "the queue takes no room", async || self.jobs.counts().await.unwrap().bytes == 0).await;
    }
}

#[tokio::test]
async fn only_committed_jobs_are_queued_in_the_order_of_their_commits() {
    let test = start(3).await;
    for number in 0..9 {
        let job = NewJob::new(number).key("anna").ordered();
        test[number as usize % 3].push([job], if number % 2 == 0 { "COMMIT" } else { "ROLLBACK" });
    }
    assert_eq!(test[0].relayed().await, [0, 2, 4, 6, 8]);
    test[0].until_no_receipts().await;
}

#[tokio::test]
async fn a_crash_between_push_and_deletion_adds_no_job_even_after_a_year() {
    let mut test = start(3).await;
    test[0].connect().execute_batch(KEEP_ROWS).unwrap();
    let keyed = |number| NewJob::new(number).idempotency_key("key", 3_600 * SECOND);
    let unique = |number| NewJob::new(number).unique_while_waiting("name");
    test[0].push([1.into(), keyed(2), keyed(3), unique(4), unique(5)], "COMMIT");
    let is_blocked = |node: &Cluster| node.is_leader() && has_metric(node, "blocked_queues", 1);
    eventually(HANG, "a blocked relay", async || test.nodes().any(is_blocked)).await;
    assert_eq!(take(&test[0].jobs).await, [1, 2, 4]);

    let leader = test.ready().await.unwrap();
    test.crash(leader).await.unwrap();
    test.restart(leader).await.unwrap();
    test.ready().await.unwrap();
    test.advance(365 * DAY).await.unwrap();
    test[0].push([6.into()], "DROP TRIGGER keep; COMMIT");
    assert_eq!(test[0].relayed().await, [6]);
    test[0].until_no_receipts().await;
}

/// On a slow network, a large first batch would cost each new leader its hold.
#[tokio::test]
async fn a_new_relay_begins_with_one_large_job() {
    let test = start(1).await;
    let node = test.nodes().next().unwrap();
    let large: Queue<String> = Queues::attach(node).await.unwrap().queue("large").unwrap();
    let job = || param(&large, "x".repeat(200_000)).unwrap();
    let connection = test[0].connect();
    connection.execute_batch(&format!("{KEEP_ROWS}; BEGIN IMMEDIATE")).unwrap();
    (0..3).for_each(|_| assert_eq!(connection.execute(INSERT, [job()]), Ok(1)));
    connection.execute_batch("COMMIT").unwrap();
    eventually(HANG, "a blocked relay", async || has_metric(node, "blocked_queues", 1)).await;
    assert_eq!(take(&large).await.len(), 1);
}

#[tokio::test]
async fn an_idle_relay_writes_nothing() {
    let test = start(1).await;
    test[0].push([1.into()], "COMMIT");
    assert_eq!(test[0].relayed().await, [1]);
    test[0].until_no_receipts().await;
    // A revision is an index of the log. One entry may come between the two: the file gives up its write token.
    let before = test.node(0).kv().put("mark", "").await.unwrap();
    tokio::time::sleep(2 * SECOND).await;
    assert!(test.node(0).kv().put("mark", "").await.unwrap() <= before + 2);
}

#[tokio::test]
async fn the_start_waits_for_a_long_writer_on_another_node() {
    let test = TestCluster::start(2, |node| async move {
        Ok((slimcluster_vfs::attach(&node, "shop").await?, Queues::attach(&node).await?))
    });
    let test = test.await.unwrap();
    // This transaction keeps the write lock for the 10 s of `hold_max`, which is longer than a statement waits.
    let writer = Connection::open(test[0].0.uri()).unwrap();
    writer.execute_batch("CREATE TABLE t (a); BEGIN; INSERT INTO t VALUES (1)").unwrap();
    Outbox::start_on_file(&test[1].0, &test[1].1).unwrap().ready().await.unwrap();
}
