//! The outbox on running nodes. Without a worker, each job stays in its queue.

#[cfg(feature = "database")]
mod database;
mod driver;
#[cfg(feature = "database")]
mod schedules;
mod tenants;

use std::time::Duration;

use serde::de::DeserializeOwned;
use slimcluster::Cluster;
use slimcluster_harness::eventually;
use slimcluster_queue::Queue;

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);
/// Generous: only a hang exceeds it.
const HANG: Duration = Duration::from_secs(60);

/// Stops the relay between the push and the deletion.
const KEEP_ROWS: &str = "CREATE TRIGGER keep BEFORE DELETE ON slimcluster_outbox BEGIN SELECT RAISE(ABORT, 'no'); END";
const IS_EMPTY: &str = "SELECT 1 WHERE NOT EXISTS (SELECT 1 FROM slimcluster_outbox)";

async fn until_metric(node: &Cluster, column: &str, value: u64) {
    eventually(HANG, &format!("{column} = {value}"), async || has_metric(node, column, value)).await;
}

fn has_metric(node: &Cluster, column: &str, value: u64) -> bool {
    node.metrics().to_string().contains(&format!("slimcluster_outbox_{column}{{outbox=\"shop\"}} {value}\n"))
}

/// Removes the jobs from the queue, and returns their payloads.
async fn take<J: DeserializeOwned>(queue: &Queue<J>) -> Vec<J> {
    let mut payloads = Vec::new();
    for job in queue.jobs(None, 1_000).await.unwrap() {
        assert!(queue.cancel(job.id).await.unwrap());
        payloads.push(job.payload().unwrap());
    }
    payloads
}
