//! Puts and linearizable reads of single keys.

use std::time::Duration;

use super::{Plan, keys};
use crate::cluster::{Cluster, Result, own_processor_time};
use crate::load::{KEYS, Workload};
use crate::table::Row;

pub async fn measure(plan: &Plan, cluster: &mut Cluster, work: Workload) -> Result<Vec<(usize, Row)>> {
    keys::fill(cluster, 0..KEYS, |key| key.to_string()).await?;
    let mut rows = Vec::new();
    for clients in &plan.clients {
        cluster.find_leader().await?;
        let (servers, client) = (cluster.nodes_processor_time()?, own_processor_time()?);
        let got = cluster.measure(clients.get(), work, plan.seconds, true).await?;
        // Both the times and `answered` include the warm-up.
        let per_request = |used: Duration| used.as_secs_f64() * 1e6 / got.answered as f64;
        let row = vec![
            ("per_second", got.per_second),
            ("p50_ms", got.p50_ms),
            ("p99_ms", got.p99_ms),
            ("errors", got.errors as f64),
            ("servers_cpu_us", per_request(cluster.nodes_processor_time()? - servers)),
            ("client_cpu_us", per_request(own_processor_time()? - client)),
        ];
        rows.push((clients.get(), row));
    }
    Ok(rows)
}
