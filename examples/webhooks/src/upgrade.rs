//! Lets this build work beside release 0.1.2, and hand back to it. A new service needs nothing of this file.
//!
//! That release has no outbox. Its leader gives each event in the state 'new' a job, and then marks it as 'queued'. So
//! an event stays 'new' while its job is in the outbox, and the leader of either build queues it.

use slimcluster::{BoxError, Hold};
use slimcluster_outbox as outbox;
use slimcluster_sqlite::{Database, Statement};

use crate::{Courier, delivery};

/// A migration would wait for the last node, and then end the way back.
const SCHEMA: [&str; 3] = [
    "CREATE INDEX IF NOT EXISTS job_of_event ON slimcluster_outbox (payload)",
    "CREATE TRIGGER IF NOT EXISTS job_has_left AFTER DELETE ON slimcluster_outbox
     BEGIN UPDATE events SET state = 'queued' WHERE id = CAST(OLD.payload AS INTEGER) AND state = 'new'; END",
    "CREATE TRIGGER IF NOT EXISTS event_has_job AFTER UPDATE OF state ON events WHEN OLD.state = 'new'
     BEGIN DELETE FROM slimcluster_outbox WHERE payload = CAST(OLD.id AS TEXT); END",
];

const WITHOUT_JOB: &str = "FROM events INDEXED BY outbox WHERE state = 'new'
    AND NOT EXISTS (SELECT 1 FROM slimcluster_outbox WHERE payload = CAST(id AS TEXT))";

pub(crate) async fn prepare(db: &Database) -> slimcluster_sqlite::Result<()> {
    let statements: Result<Vec<_>, _> = SCHEMA.into_iter().map(|sql| Statement::new(sql, ())).collect();
    db.transaction(statements?).await.map(drop)
}

/// Gives a job to each event that the old build has accepted.
pub(crate) async fn adopt_events(courier: Courier, hold: Hold) -> Result<(), BoxError> {
    courier.ready().await?;
    let first = format!("SELECT customer {WITHOUT_JOB} ORDER BY id");
    let ids = format!("SELECT id {WITHOUT_JOB} AND customer = ? ORDER BY id LIMIT 500");
    loop {
        let customer: String = hold.run(courier.db.wait_for(&first, ())).await??;
        let jobs = outbox::statement_for_each(&courier.queue, delivery(&customer), &ids, [&customer])?;
        courier.db.transaction([jobs]).await?;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use slimcluster::testing::TestCluster;
    use slimcluster_queue::Queues;

    use super::*;

    #[tokio::test]
    async fn each_event_gets_one_job_whichever_build_accepts_or_queues_it() {
        let test = TestCluster::start(1, |node| async move {
            let courier = Courier::attach(&node, &Queues::attach(&node).await?).await?;
            let own = courier.clone();
            node.run_on_leader("old-events", move |hold| adopt_events(own.clone(), hold))?;
            Ok(courier)
        });
        let test = test.await.unwrap();
        let (Courier { db, queue, .. }, sql) = (&test[0], |text: &str| Statement::new(text, ()).unwrap());
        let event = |key: u8| sql(&format!("INSERT INTO events (customer, key, body) VALUES ('anna', {key}, 0)"));
        test[0].ready().await.unwrap();
        db.execute("INSERT INTO customers VALUES ('anna', '')", ()).await.unwrap();

        // The old leader queues event 1 itself. An old node accepts event 2.
        let by_old_leader = sql("UPDATE events SET state = 'queued' WHERE state = 'new' AND id <= 1");
        db.transaction([event(1), outbox::statement(queue, 1).unwrap(), by_old_leader, event(2)]).await.unwrap();
        for _ in 0..2 {
            assert_eq!(test[0].add_event("anna", "3", "0").await, Ok(Some(3)));
        }
        let done = "SELECT 1 WHERE NOT EXISTS
                    (SELECT 1 FROM events WHERE state != 'queued' UNION SELECT 1 FROM slimcluster_outbox)";
        tokio::time::timeout(Duration::from_secs(60), db.wait_for::<u8>(done, ())).await.unwrap().unwrap();
        let mut ids: Vec<u64> = queue.jobs(None, 9).await.unwrap().iter().map(|job| job.payload().unwrap()).collect();
        ids.sort_unstable();
        assert_eq!(ids, [2, 3]);
    }
}
