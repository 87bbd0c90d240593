//! The outboxes of databases that are created and removed at run time.

use rusqlite::Connection;
use slimcluster::testing::TestCluster;
use slimcluster_harness::eventually;
use slimcluster_outbox::{INSERT, Outboxes, param, set_schedule_param};
use slimcluster_queue::{Queue, Queues, Schedules};
use slimcluster_vfs::{DatabaseFile, Databases};

use super::{HANG, take};

struct Service {
    databases: Databases,
    outboxes: Outboxes,
    jobs: Queue<u32>,
    schedules: Schedules<u32>,
}

async fn start() -> TestCluster<Service> {
    let test = TestCluster::start(3, |node| async move {
        let (databases, queues) = (Databases::attach(&node).await?, Queues::attach(&node).await?);
        let jobs = queues.queue("jobs")?;
        Ok(Service { databases, outboxes: Outboxes::start(&queues)?, schedules: jobs.stored_schedules(), jobs })
    });
    test.await.unwrap()
}

impl Service {
    async fn create(&self, name: &str) -> DatabaseFile {
        let db = self.databases.create(name).await.unwrap();
        self.outboxes.ready(&db).await.unwrap();
        db
    }

    async fn set_schedule(&self, database: &str, name: &str) {
        insert(&self.create(database).await, set_schedule_param(&self.schedules, name, "@yearly", 0).unwrap());
    }

    async fn until_schedules(&self, names: &[&str]) {
        let are_stored = async || self.schedules.list().await.unwrap().iter().map(|it| &it.name).eq(names);
        eventually(HANG, &format!("the schedules {names:?}"), are_stored).await;
    }
}

fn insert(db: &DatabaseFile, param: String) {
    Connection::open(db.uri()).unwrap().execute(INSERT, [param]).unwrap();
}

#[tokio::test]
async fn each_leader_moves_the_jobs_of_more_databases_than_it_keeps_relays() {
    const DATABASES: u32 = 24;
    let mut test = start().await;
    let leader = test.ready().await.unwrap();
    let follower = (leader + 1) % 3;
    let mut databases = Vec::new();
    for number in 0..DATABASES {
        databases.push(test[follower].create(&format!("t{number}")).await);
    }
    for round in 0..2 {
        let jobs = &test[follower].jobs;
        let expected = Vec::from_iter(round * DATABASES..(round + 1) * DATABASES);
        databases.iter().zip(&expected).for_each(|(db, job)| insert(db, param(jobs, *job).unwrap()));
        let has_all = async || jobs.jobs(None, 1_000).await.unwrap().len() >= expected.len();
        eventually(HANG, "a job of each database", has_all).await;
        let mut moved = take(jobs).await;
        moved.sort_unstable();
        assert_eq!(moved, expected);
        if round == 0 {
            test.crash(leader).await.unwrap();
            test.ready().await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_removal_ends_only_the_schedules_that_the_database_has_set() {
    let test = start().await;
    test[0].set_schedule("acme", "first").await;
    test[1].set_schedule("other", "kept").await;
    test[2].schedules.set("plain", "@yearly", 0).await.unwrap();
    test[0].until_schedules(&["first", "kept", "plain"]).await;
    test[1].databases.remove("acme").await.unwrap();
    // The receipts of the removed database must not make its successor's first row look like a duplicate.
    test[2].set_schedule("acme", "second").await;
    test[0].until_schedules(&["kept", "plain", "second"]).await;
}
