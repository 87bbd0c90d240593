//! The time from SIGKILL of the leader to the next successful put at one of the other nodes.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

use super::client::Etcd;
use super::{Plan, VALUE};
use crate::cluster::{Cluster, Result};
use crate::compare::await_read;
use crate::load::{Client as _, Put};
use crate::node::client_address;
use crate::table::Row;

/// Attempts overlap, because etcd holds a put for 7 s after it has sent it to a dead leader.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(10);
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// A restarted node gets several heartbeats before the next kill.
const REST: Duration = Duration::from_millis(400);
const ETCD_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// Each kill is a row, so the table shows the median of the kills of all rounds.
pub async fn measure(plan: &Plan, cluster: &mut Cluster) -> Result<Vec<(usize, Row)>> {
    let mut rows = Vec::new();
    for kill in 0..plan.kills.get() {
        for number in 1..=3 {
            await_read(cluster, number).await?;
        }
        // The kills are spread over the time between two heartbeats.
        sleep(REST + ETCD_HEARTBEAT_INTERVAL * kill / plan.kills.get()).await;
        let leader = cluster.find_leader().await?;
        let mut survivors = Vec::new();
        for number in (1..=3).filter(|number| *number != leader) {
            survivors.push(Etcd::connect(client_address(number)).await?);
        }
        let killed = Instant::now();
        cluster.kill(leader)?;
        timeout(Duration::from_secs(30), await_put(&survivors)).await.map_err(|_| "no put succeeded within 30 s")?;
        rows.push((1, vec![("ms", killed.elapsed().as_secs_f64() * 1e3)]));
        cluster.restart(leader)?;
    }
    Ok(rows)
}

async fn await_put(survivors: &[Etcd]) {
    let (mut attempts, mut ticks) = (JoinSet::new(), interval(ATTEMPT_INTERVAL));
    loop {
        tokio::select! {
            Some(outcome) = attempts.join_next() => if matches!(outcome, Ok(Ok(Ok(())))) {
                return;
            },
            _ = ticks.tick() => for mut client in survivors.iter().cloned() {
                attempts.spawn(timeout(ATTEMPT_TIMEOUT, async move { client.put(Put { key: 0, value: VALUE }).await }));
            },
        }
    }
}
