//! SlimCluster: how long a broadcast takes to reach 19 other nodes. All run in this process, on loopback.

use std::error::Error;
use std::time::{Duration, Instant};

use slimcluster::prelude::*;
use slimcluster::{Message, Subscription};

const NODES: u16 = 20;
const BROADCASTS: usize = 10_000;

pub async fn run() -> Result<(), Box<dyn Error>> {
    let mut nodes = Vec::new();
    for number in 0..NODES {
        let raft = if number < 3 { Raft::nodes(3) } else { Raft::nodes(3).never_votes() };
        let builder = Cluster::builder("broadcast").node_name(format!("n{number}")).seeds(["127.0.0.1:7400"]);
        nodes.push(builder.transport(IpTransport::port(7_400 + number)).consensus(raft).storage(Memory).start().await?);
    }
    for node in &nodes {
        node.watch_status().wait_for(|status| status.ready && node.members().len() == nodes.len()).await;
    }
    for voters_down in [0, 2] {
        for voter in nodes.drain(..voters_down) {
            voter.abort().await;
        }
        let mut times = measure(&nodes).await?;
        times.sort_by(f64::total_cmp);
        let lost = BROADCASTS * (nodes.len() - 1) - times.len();
        let [p50, p99] = [50, 99].map(|percent| times.get(times.len() * percent / 100));
        let line = serde_json::json!({
            "case": "broadcast", "voters_down": voters_down, "lost": lost, "p50_ms": p50, "p99_ms": p99,
        });
        println!("{line}");
    }
    Ok(())
}

/// The first node sends 200 bytes every millisecond. Returns the milliseconds that each delivery took.
async fn measure(nodes: &[Cluster]) -> Result<Vec<f64>, Box<dyn Error>> {
    let (began, mut listeners) = (Instant::now(), tokio::task::JoinSet::new());
    for node in &nodes[1..] {
        listeners.spawn(listen(node.subscribe("time")?, began));
    }
    let mut pace = tokio::time::interval(Duration::from_millis(1));
    for _ in 0..BROADCASTS {
        pace.tick().await;
        nodes[0].broadcast("time", began.elapsed().as_secs_f64().to_le_bytes().repeat(25))?;
    }
    Ok(listeners.join_all().await.concat())
}

async fn listen(mut subscription: Subscription, began: Instant) -> Vec<f64> {
    let mut times = Vec::new();
    while let Ok(Some(message)) = tokio::time::timeout(Duration::from_secs(2), subscription.next()).await {
        if let Message::Heard { bytes, .. } = message {
            times.extend(
                bytes.first_chunk().map(|sent| (began.elapsed().as_secs_f64() - f64::from_le_bytes(*sent)) * 1e3),
            );
        }
    }
    times
}
