//! SlimCluster: how long locks, keys and their watchers take. Three nodes in this process, durable, on loopback.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use slimcluster::prelude::*;
use tokio::sync::Notify;

use crate::table::median;

const REPEATS: usize = 2_000;
const WATCHERS: usize = 10_000;
const CHANGES: usize = 100;

pub async fn run() -> Result<(), Box<dyn std::error::Error>> {
    let folder = std::env::temp_dir().join(format!("slimcluster-coordination-{}", std::process::id()));
    let start = |number: u16| {
        let seeds = (1..=3).map(|number| format!("127.0.0.1:{}", 7_300 + number));
        let builder = Cluster::builder("coordination").node_name(format!("n{number}")).seeds(seeds);
        let builder = builder.transport(IpTransport::port(7_300 + number)).consensus(Raft::nodes(3));
        builder.storage(Wal::at(folder.join(number.to_string()))).start()
    };
    let nodes = [start(1).await?, start(2).await?, start(3).await?];
    nodes[0].kv().put("begin", "").await?;
    let leader = nodes.iter().position(Cluster::is_leader).ok_or("no node leads")?;
    let (leader, follower) = (&nodes[leader], &nodes[(leader + 1) % 3]);
    let result = measure(leader, follower).await;
    for node in &nodes {
        node.shutdown().await;
    }
    std::fs::remove_dir_all(&folder)?;
    result
}

async fn measure(leader: &Cluster, follower: &Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let (kv, lock) = (leader.kv(), leader.lock("x"));
    let (mut writes, mut locks, mut handovers) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..REPEATS {
        let began = Instant::now();
        kv.put("key", "value").await?;
        writes.push(micros(began));
        let began = Instant::now();
        let guard = lock.acquire().await?;
        locks.push(micros(began));
        guard.release().await?;
    }
    for _ in 0..REPEATS / 10 {
        let guard = lock.acquire().await?;
        let next = follower.lock("x");
        let waiting = tokio::spawn(async move { next.acquire().await.map(|guard| (guard, Instant::now())) });
        tokio::time::sleep(Duration::from_millis(5)).await;
        let began = Instant::now();
        drop(guard);
        let (guard, ended) = waiting.await??;
        handovers.push((ended - began).as_secs_f64() * 1e6);
        guard.release().await?;
    }
    let [write, lock, handover] = [writes, locks, handovers].map(median);
    println!(
        "one client, medians: a write takes {write:.0} us, an uncontended lock {lock:.0} us ({:.2} times)",
        lock / write
    );
    println!(
        "a lock goes from the leader to a caller on another node in {handover:.0} us ({:.2} times)",
        handover / write
    );

    let began = Instant::now();
    let found = (0..1_000_000).filter(|_| std::hint::black_box(kv.get_local("key")).is_some()).count();
    println!("get_local takes {:.0} ns, of {found} calls", began.elapsed().as_secs_f64() * 1e9 / 1e6);

    let (limit, began) = (leader.rate_limit("busy", 1_000_000_000, Duration::from_secs(1)), Instant::now());
    for _ in 0..5_000_000 {
        limit.acquire().await?;
    }
    println!("a permit of a busy rate limit takes {:.0} ns", began.elapsed().as_secs_f64() * 1e9 / 5e6);
    watch(leader, follower).await
}

/// Measures from the beginning of a write until the last watcher on another node has the change.
async fn watch(leader: &Cluster, follower: &Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let (seen, all_seen) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
    for _ in 0..WATCHERS {
        let (mut watch, seen, all_seen) = (follower.kv().watch("watched/"), Arc::clone(&seen), Arc::clone(&all_seen));
        tokio::spawn(async move {
            while watch.next().await.is_some() {
                if (seen.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(WATCHERS) {
                    all_seen.notify_one();
                }
            }
        });
    }
    let mut times = Vec::new();
    // The first change shows that all watches have begun.
    for number in 0..=CHANGES {
        let began = Instant::now();
        leader.kv().put("watched/key", vec![0; 1_000]).await?;
        all_seen.notified().await;
        if number > 0 {
            times.push(began.elapsed().as_secs_f64() * 1e3);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    times.sort_by(f64::total_cmp);
    println!(
        "{WATCHERS} watchers on another node have a change after {:.0} ms (median) and {:.0} ms (99th percentile)",
        times[times.len() / 2],
        times[times.len() * 99 / 100]
    );
    Ok(())
}

fn micros(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e6
}
