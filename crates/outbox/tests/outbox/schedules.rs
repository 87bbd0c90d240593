//! Transactions that change stored schedules.

use serde::{Deserialize, Serialize};
use slimcluster::testing::TestCluster;
use slimcluster::{BoxError, Cluster};
use slimcluster_harness::eventually;
use slimcluster_outbox::{self as outbox, INSERT, Outbox};
use slimcluster_queue::internal::{remove_owner, schedule_owners};
use slimcluster_queue::{NewJob, Queue, Queues, Schedules};
use slimcluster_sqlite::{Command, Database, SqlError, Statement, Transaction};

use super::{DAY, HANG, IS_EMPTY, KEEP_ROWS, has_metric, take};

const YEARLY: &str = "@yearly";
const OWNER: &str = "slimcluster/outbox/shop";

struct Shop {
    db: Database,
    outbox: Outbox,
    queues: Queues,
    jobs: Queue<u32>,
    schedules: Schedules<u32>,
}

#[derive(Serialize, Deserialize)]
struct Rename(String, String);

impl Command for Rename {
    const NAME: &'static str = "rename";
    type Reply = ();

    fn apply(self, tx: &mut Transaction<'_>) -> Result<(), SqlError> {
        outbox::remove_schedule(tx, "jobs", &self.0)?;
        outbox::set_schedule(tx, "jobs", &self.1, YEARLY, NewJob::new(9))
    }
}

async fn attach(node: Cluster) -> Result<Shop, BoxError> {
    let db = Database::builder("shop").command::<Rename>().attach(&node).await?;
    let queues = Queues::attach(&node).await?;
    let jobs = queues.queue("jobs")?;
    Ok(Shop { outbox: Outbox::start(&db, &queues)?, db, queues, schedules: jobs.stored_schedules(), jobs })
}

async fn start(count: usize) -> TestCluster<Shop> {
    let test = TestCluster::start(count, attach).await.unwrap();
    test[0].outbox.ready().await.unwrap();
    test
}

fn sql(text: &str) -> Statement {
    Statement::new(text, ()).unwrap()
}

impl Shop {
    fn set(&self, name: &str, payload: u32) -> Statement {
        outbox::set_schedule_statement(&self.schedules, name, YEARLY, payload).unwrap()
    }

    fn remove(&self, name: &str) -> Statement {
        outbox::remove_schedule_statement(&self.schedules, name).unwrap()
    }

    async fn commit(&self, statements: impl IntoIterator<Item = Statement>) {
        self.db.transaction(statements).await.unwrap();
    }

    /// Each schedule as `NAME=PAYLOAD`.
    async fn listed(&self) -> Vec<String> {
        let all = self.schedules.list().await.unwrap();
        all.iter().map(|schedule| format!("{}={}", schedule.name, schedule.payload().unwrap())).collect()
    }

    async fn relayed(&self) -> Vec<String> {
        tokio::time::timeout(HANG, self.db.wait_for::<u8>(IS_EMPTY, ())).await.unwrap().unwrap();
        self.listed().await
    }

    async fn has_receipts(&self) -> bool {
        !self.db.cluster().kv().list("slimcluster/receipts/").await.unwrap().is_empty()
    }
}

async fn until_blocked(test: &TestCluster<Shop>) {
    let is_blocked = |node: &Cluster| node.is_leader() && has_metric(node, "blocked_queues", 1);
    eventually(HANG, "a blocked relay", async || test.nodes().any(is_blocked)).await;
}

#[tokio::test]
async fn only_committed_changes_take_effect_in_the_order_of_their_commits() {
    let mut test = start(3).await;
    let job = outbox::statement(&test[0].jobs, 7).unwrap();
    test[0].commit([test[0].set("a", 1), test[0].set("b", 2), job, test[0].remove("a"), test[0].set("c", 3)]).await;
    test[1].db.transaction([test[1].remove("c"), sql("SELECT json('no')")]).await.unwrap_err();
    test[2].db.submit(Rename("b".to_owned(), "d".to_owned())).await.unwrap();
    assert_eq!(test[0].relayed().await, ["c=3", "d=9"]);

    let driver = rusqlite::Connection::open(test[1].db.file().await.unwrap().uri()).unwrap();
    driver.execute(INSERT, [outbox::set_schedule_param(&test[1].schedules, "c", YEARLY, 4).unwrap()]).unwrap();
    driver.execute(INSERT, [outbox::remove_schedule_param(&test[1].schedules, "d").unwrap()]).unwrap();
    assert_eq!(test[0].relayed().await, ["c=4"]);
    assert_eq!(take(&test[0].jobs).await, [7]);
    eventually(HANG, "no receipt is left", async || !test[0].has_receipts().await).await;

    test.advance(366 * DAY).await.unwrap();
    eventually(HANG, "the job of the schedule", async || take(&test[0].jobs).await == [4]).await;
}

#[tokio::test]
async fn a_crash_before_the_deletion_of_the_rows_repeats_no_change() {
    let mut test = start(3).await;
    test[0].commit([sql(KEEP_ROWS), test[0].set("a", 1), test[0].set("b", 2), test[0].remove("c")]).await;
    until_blocked(&test).await;
    assert_eq!(test[0].listed().await, ["a=1", "b=2"]);
    test[0].schedules.remove("a").await.unwrap();
    test[0].schedules.set("b", YEARLY, 3).await.unwrap();
    test[0].schedules.set("c", YEARLY, 4).await.unwrap();

    let leader = test.ready().await.unwrap();
    test.crash(leader).await.unwrap();
    test.restart(leader).await.unwrap();
    test.ready().await.unwrap();
    test[0].commit([sql("DROP TRIGGER keep"), test[0].set("d", 5)]).await;
    assert_eq!(test[0].relayed().await, ["b=3", "c=4", "d=5"]);
    eventually(HANG, "no receipt is left", async || !test[0].has_receipts().await).await;
}

#[tokio::test]
async fn a_wrong_schedule_fails_its_transaction_and_a_damaged_row_waits() {
    let test = start(1).await;
    let shop = &test[0];
    for (name, cron, job, problem) in [
        ("", YEARLY, NewJob::new(1), "the schedule name of 0 bytes"),
        ("a", "0 25 * * *", NewJob::new(1), "no valid hour"),
        ("a", YEARLY, NewJob::new(1).attempts(0), "the number of attempts 0"),
        ("a", YEARLY, NewJob::new(1).idempotency_key("once", DAY), "each due time gets one of its own"),
    ] {
        let error = outbox::set_schedule_statement(&shop.schedules, name, cron, job).unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
    }
    shop.commit([shop.set("a", 1), sql("UPDATE slimcluster_outbox SET options = replace(options, '@', '!')")]).await;
    until_blocked(&test).await;
    shop.commit([sql("UPDATE slimcluster_outbox SET options = replace(options, '!', '@')")]).await;
    assert_eq!(shop.relayed().await, ["a=1"]);
}

#[tokio::test]
async fn an_owner_is_removed_with_its_schedules_and_receipts_and_only_under_a_hold() {
    let test = start(1).await;
    let (shop, node) = (&test[0], test.node(0));
    let other = Database::builder("shop2").attach(node).await.unwrap();
    Outbox::start(&other, &shop.queues).unwrap().ready().await.unwrap();
    other.transaction([shop.set("other", 1)]).await.unwrap();
    shop.commit((0..30).map(|number| shop.set(&number.to_string(), 2))).await;
    shop.commit([outbox::statement(&shop.jobs, 7).unwrap()]).await;
    eventually(HANG, "all schedules", async || shop.relayed().await.len() == 31).await;
    eventually(HANG, "no receipt is left", async || !shop.has_receipts().await).await;
    shop.schedules.set("0", YEARLY, 3).await.unwrap();
    assert_eq!(Vec::from_iter(schedule_owners(&shop.queues).await.unwrap()), [OWNER, "slimcluster/outbox/shop2"]);

    // The relay leaves two receipts. It cannot read its table afterwards, as if the database were removed.
    shop.commit([sql(KEEP_ROWS), shop.set("last", 2), outbox::statement(&shop.jobs, 8).unwrap()]).await;
    until_blocked(&test).await;
    shop.commit([sql("ALTER TABLE slimcluster_outbox RENAME COLUMN token TO gone")]).await;
    let failures = || {
        let series = "slimcluster_outbox_failures_total{outbox=\"shop\"} ";
        node.metrics().to_string().lines().find_map(|line| line.strip_prefix(series)?.parse::<u64>().ok()).unwrap()
    };
    let before = failures();
    eventually(HANG, "the end of the relay's step", async || failures() > before).await;
    assert_eq!(take(&shop.jobs).await, [7, 8]);
    assert!(shop.has_receipts().await && shop.jobs.counts().await.unwrap().bytes > 0);

    let guard = node.lock("relay").acquire().await.unwrap();
    let lost = slimcluster::Hold::clone(&guard.part(1));
    remove_owner(&shop.queues, OWNER, &lost).await.unwrap_err();
    assert_eq!(shop.listed().await.len(), 32);
    remove_owner(&shop.queues, OWNER, &guard).await.unwrap();
    assert_eq!(shop.listed().await, ["0=3", "other=1"]);
    assert_eq!(Vec::from_iter(schedule_owners(&shop.queues).await.unwrap()), ["slimcluster/outbox/shop2"]);
    assert!(!shop.has_receipts().await && shop.jobs.counts().await.unwrap().bytes == 0);
}
