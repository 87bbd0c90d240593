//! SlimCluster: the costs of 1,024 shards, beside those of one lock. Three durable nodes in this process.

use std::error::Error;
use std::hint::black_box;
use std::time::{Duration, Instant};

use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;
use tokio::time::sleep;

use crate::table::median;

const SHARDS: u32 = 1_024;
const KEYS: usize = 1_000_000;
const ROUNDS: usize = 5;
/// Each copy renews its locks every 1.5 s.
const IDLE: Duration = Duration::from_secs(15);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

pub async fn run() -> Result<()> {
    let mut nodes = TestCluster::start(3, |cluster| async move { Ok(cluster.shards("keys", SHARDS)?) }).await?;
    let locks = TestCluster::start(3, |cluster| async move {
        let lock = cluster.lock("one");
        Ok(tokio::spawn(async move { lock.acquire().await.map(std::mem::forget) }))
    })
    .await?;
    for shards in nodes.iter() {
        shards.ready().await?;
    }
    let (idle_entries, idle_entries_of_a_lock) = tokio::join!(idle(nodes.node(0)), idle(locks.node(0)));
    drop(locks);

    let keys: Vec<String> = (0..KEYS).map(|key| format!("customer-{key}")).collect();
    let (memory_before, mut lookups) = (resident_kib()?, Vec::new());
    for _ in 0..ROUNDS {
        let began = Instant::now();
        keys.iter().for_each(|key| drop(black_box(nodes[0].owner_of(key))));
        lookups.push(began.elapsed().as_secs_f64() * 1e9 / KEYS as f64);
    }
    let grown_kib = resident_kib()?.saturating_sub(memory_before);

    let (mut owned, mut locked) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let leader = nodes.ready().await?;
        let (dead, watcher) = ((leader + 1) % 3, nodes[leader].clone());
        let (dead_id, lock) = (nodes.node(dead).node_id(), nodes.node(leader).lock("beside"));
        let _guard = nodes.node(dead).lock("beside").acquire().await?;
        let began = Instant::now();
        nodes.crash(dead).await?;
        let has_moved = |key: &String| watcher.owner_of(key).is_some_and(|owner| owner.node != dead_id);
        let all_owned = async {
            // With so many keys, each shard has one.
            while !keys[..20_000].iter().all(has_moved) {
                sleep(Duration::from_millis(1)).await;
            }
            began.elapsed().as_secs_f64()
        };
        let (seconds, of_the_lock) = tokio::join!(all_owned, async { lock.acquire().await.map(|_| began.elapsed()) });
        owned.push(seconds);
        locked.push(of_the_lock?.as_secs_f64());
        nodes.restart(dead).await?;
        nodes[dead].ready().await?;
    }
    let [owner_of_ns, all_owned_s, lock_s] = [lookups, owned, locked].map(median);
    let line = serde_json::json!({
        "case": "shards", "owner_of_ns": owner_of_ns, "keys": KEYS, "grown_kib": grown_kib, "idle_entries": idle_entries,
        "idle_entries_of_a_lock": idle_entries_of_a_lock, "all_owned_s": all_owned_s, "lock_s": lock_s,
    });
    println!("{line}");
    Ok(())
}

/// The log entries of a cluster at rest.
async fn idle(node: &Cluster) -> u64 {
    sleep(Duration::from_secs(1)).await;
    let before = node.status().commit_index;
    sleep(IDLE).await;
    node.status().commit_index.0 - before.0
}

fn resident_kib() -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).ok_or("no VmRSS")?;
    Ok(line.trim_end_matches("kB").trim().parse()?)
}
