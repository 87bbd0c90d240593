//! A program with a `Database`.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use slimcluster::testing::TestCluster;
use slimcluster::{BoxError, Cluster, Refused, SubmitError};
use slimcluster_harness::eventually;
use slimcluster_outbox::{INSERT, Outbox, param, push, statement, statement_for_each};
use slimcluster_queue::{JobFilter, NewJob, Queue, QueueError, Queues};
use slimcluster_sqlite::{Command, Database, SqlError, Statement, Transaction};

use super::{DAY, HANG, IS_EMPTY, KEEP_ROWS, take, until_metric};

struct Shop {
    db: Database,
    outbox: Outbox,
    mails: Queue<String>,
    numbers: Queue<u32>,
}

#[derive(Serialize, Deserialize)]
struct SignUp(String);

impl Command for SignUp {
    const NAME: &'static str = "sign-up";
    type Reply = ();

    fn apply(self, tx: &mut Transaction<'_>) -> Result<(), SqlError> {
        push(tx, "mails", NewJob::new(self.0.clone()).key(&self.0))?;
        tx.execute("INSERT INTO users VALUES (?)", [self.0]).map(drop)
    }
}

async fn attach(node: Cluster) -> Result<Shop, BoxError> {
    let db = Database::builder("shop").migration(1, "CREATE TABLE users (name TEXT UNIQUE)").command::<SignUp>();
    let (db, queues) = (db.attach(&node).await?, Queues::attach(&node).await?);
    let outbox = Outbox::start(&db, &queues)?;
    Ok(Shop { db, outbox, mails: queues.queue("mails")?, numbers: queues.queue("numbers")? })
}

async fn start(count: usize) -> TestCluster<Shop> {
    let test = TestCluster::start(count, attach).await.unwrap();
    test[0].outbox.ready().await.unwrap();
    test
}

fn sql(text: &str) -> Statement {
    Statement::new(text, ()).unwrap()
}

fn user(name: &str) -> Statement {
    Statement::new("INSERT INTO users VALUES (?)", [name]).unwrap()
}

impl Shop {
    fn mail(&self, text: &str) -> Statement {
        statement(&self.mails, text.to_owned()).unwrap()
    }

    async fn commit(&self, statements: impl IntoIterator<Item = Statement>) {
        self.db.transaction(statements).await.unwrap();
    }

    async fn relayed(&self) -> Vec<String> {
        tokio::time::timeout(HANG, self.db.wait_for::<u8>(IS_EMPTY, ())).await.unwrap().unwrap();
        take(&self.mails).await
    }

    async fn assert_only_mails_are_blocked(&self, waiting: u64) {
        until_metric(self.db.cluster(), "blocked_queues", 1).await;
        let problems = || self.db.cluster().status().problems;
        eventually(HANG, "health shows it", async || problems().iter().any(|it| it.kind.name() == "outbox_blocked"))
            .await;
        self.commit([statement(&self.numbers, 7).unwrap()]).await;
        eventually(HANG, "the other queue has its job", async || take(&self.numbers).await == [7]).await;
        until_metric(self.db.cluster(), "waiting", waiting).await;
    }
}

#[tokio::test]
async fn a_job_is_queued_if_and_only_if_its_row_is_committed() {
    let (test, odd) = (start(3).await, "'ä\"\n\0");
    test[0].commit([test[0].mail(odd), user("anna")]).await;
    test[1].db.transaction([test[1].mail("again"), user("anna")]).await.unwrap_err();
    for (name, is_valid) in [("anna", false), ("", false), ("bob", true)] {
        assert_eq!(test[2].db.submit(SignUp(name.to_owned())).await.is_ok(), is_valid);
    }
    let driver = rusqlite::Connection::open(test[1].db.file().await.unwrap().uri()).unwrap();
    driver.execute(INSERT, [param(&test[1].mails, "by a driver".to_owned()).unwrap()]).unwrap();
    assert_eq!(test[0].relayed().await, [odd, "bob", "by a driver"]);
    eventually(HANG, "no receipt is left", async || test[0].mails.counts().await.unwrap().bytes == 0).await;
}

#[tokio::test]
async fn a_query_gives_one_job_for_each_row_in_their_order() {
    let test = start(1).await;
    let each = |select, from: u32| statement_for_each(&test[0].numbers, NewJob::new(()), select, [from]).unwrap();
    let many = "WITH n(i) AS (SELECT $1 UNION SELECT i + 1 FROM n WHERE i < 600) SELECT i FROM n ORDER BY i DESC;";
    let id = "SELECT last_insert_rowid() WHERE ? -- of the user";
    test[0].commit([user("anna"), each(many, 2), each(id, 0), each(id, 1)]).await;
    test[0].relayed().await;
    assert_eq!(take(&test[0].numbers).await, Vec::from_iter((1..=600).rev()));
}

#[tokio::test]
async fn an_invalid_job_or_a_full_outbox_fails_the_transaction() {
    let test = start(1).await;
    let (shop, job) = (&test[0], || NewJob::new("text".to_owned()));
    statement(&shop.mails, job().attempts(0)).unwrap_err();
    statement(&shop.mails, "x".repeat(1 << 20)).unwrap_err();
    statement(&shop.mails.clone().with_bytes_max(300), job()).unwrap_err();
    let each = |select| statement_for_each(&shop.mails, NewJob::new(()), select, ()).unwrap();
    let fill = sql("UPDATE slimcluster_outbox SET position = 1000000 WHERE position = 2");
    for (statements, reason) in [
        (vec![statement(&shop.mails, job().at(SystemTime::now() + 367 * DAY)).unwrap()], "366 days"),
        (vec![each("SELECT 'text'")], "no JSON"),
        (vec![each("SELECT NULL")], "no JSON"),
        (vec![each("SELECT json_quote(hex(zeroblob(600000)))")], "1 MiB"),
        (vec![shop.mail("1"), shop.mail("2"), fill, shop.mail("3")], "limit of 1000000"),
    ] {
        let error = shop.db.transaction([user("anna")].into_iter().chain(statements)).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    let largest = "\"".repeat((1 << 19) - 1);
    let dated = statement(&shop.mails, job().at(SystemTime::now() + 365 * DAY)).unwrap();
    shop.commit([user("anna"), shop.mail(&largest), dated]).await;
    assert!(shop.relayed().await == [&largest, "text"]);
}

#[tokio::test]
async fn a_full_queue_keeps_the_order_and_blocks_no_other() {
    let test = start(1).await;
    let (shop, small) = (&test[0], test[0].mails.clone().with_bytes_max(10_000));
    let ballast = small.push("x".repeat(8_000)).await.unwrap().id();
    let texts = ["x".repeat(3_000), "this one would fit".to_owned()];
    shop.commit(texts.clone().map(|text| statement(&small, NewJob::new(text).key("anna").ordered()).unwrap())).await;
    shop.assert_only_mails_are_blocked(2).await;
    small.cancel(ballast).await.unwrap();
    assert!(shop.relayed().await == texts);
    until_metric(test.node(0), "blocked_queues", 0).await;
}

#[tokio::test]
async fn receipts_do_not_fill_a_queue() {
    let test = start(1).await;
    let small = test[0].mails.clone().with_bytes_max(2_000);
    for number in 0..20 {
        test[0].commit([statement(&small, number.to_string()).unwrap()]).await;
        assert_eq!(test[0].relayed().await, [number.to_string()]);
    }
}

#[tokio::test]
async fn a_bad_row_stays_until_it_is_corrected_and_blocks_no_other_queue() {
    let test = start(1).await;
    let damage = sql(r#"UPDATE slimcluster_outbox SET options = '[{"unknown":1},null]' WHERE position = 2"#);
    test[0].commit([test[0].mail("1"), test[0].mail("2"), test[0].mail("3"), damage]).await;
    test[0].assert_only_mails_are_blocked(2).await;
    test[0].commit([sql("UPDATE slimcluster_outbox SET options = '[{},null]'")]).await;
    assert_eq!(test[0].relayed().await, ["1", "2", "3"]);
}

#[tokio::test]
async fn a_row_has_one_job_after_a_long_stop_and_one_in_a_cluster_that_imports_it() {
    let (mut test, other, folder) = (start(1).await, start(1).await, tempfile::tempdir().unwrap());
    test[0].commit([sql(KEEP_ROWS), test[0].mail("kept")]).await;
    until_metric(test.node(0), "blocked_queues", 1).await;
    test[0].db.backup(folder.path().join("file"), |_| {}).await.unwrap();
    test.crash(0).await.unwrap();
    test.restart(0).await.unwrap();
    test.ready().await.unwrap();
    test.advance(365 * DAY).await.unwrap();

    // This row has the same position as the imported one.
    other[0].commit([other[0].mail("earlier")]).await;
    assert_eq!(other[0].relayed().await, ["earlier"]);
    other[0].db.import(folder.path().join("file"), |_| {}).await.unwrap();
    for shop in [&test[0], &other[0]] {
        shop.commit([sql("DROP TRIGGER keep")]).await;
        assert_eq!(shop.relayed().await, ["kept"]);
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "LEFT OUT: needs Linux, for a memory limit")]
async fn full_memory_stops_every_kind_of_push_and_lets_jobs_end() {
    static LIMIT: AtomicU64 = AtomicU64::new(u64::MAX);
    let mut test = TestCluster::start_with(1, |_, node| node.memory_limit(LIMIT.load(Relaxed)), attach).await.unwrap();
    test[0].outbox.ready().await.unwrap();
    test[0].numbers.push_all([NewJob::new(1), NewJob::new(2).delay(DAY)]).await;
    LIMIT.store(1 << 20, Relaxed);
    test.restart(0).await.unwrap();
    test.ready().await.unwrap();
    eventually(HANG, "the memory is full", async || test.node(0).check_memory().is_err()).await;

    let numbers = &test[0].numbers;
    for pushed in [numbers.push(3).await, numbers.push_all([3]).await.remove(0)] {
        assert!(matches!(pushed, Err(QueueError::Submit(SubmitError::NotCommitted(Refused::MemoryFull { .. })))));
    }
    test[0].commit([test[0].mail("later")]).await;
    until_metric(test.node(0), "blocked_queues", 1).await;
    numbers.work(1, |_| async { Ok(()) }).unwrap();
    eventually(HANG, "a job has finished", async || numbers.counts().await.unwrap().finished == 1).await;
    assert_eq!(numbers.clear(&JobFilter::default()).await, Ok(1));

    LIMIT.store(u64::MAX, Relaxed);
    test.restart(0).await.unwrap();
    assert_eq!(test[0].relayed().await, ["later"]);
}
