//! The time from sending a put to its event at each watcher of the key. The next put waits for the last event.

use std::time::{Duration, Instant};

use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::client::{Etcd, Watch};
use super::{Plan, VALUE};
use crate::cluster::{Cluster, ETCD_CONNECTIONS, Result};
use crate::load::{Client as _, Put, WARM_UP};
use crate::node::client_address;
use crate::table::{Row, percentile};

const WATCHERS: usize = 1_000;
/// The cluster comes to rest between two puts.
const PAUSE: Duration = Duration::from_millis(2);
/// Only a lost answer or event exceeds this time.
const PATIENCE: Duration = Duration::from_secs(30);

pub async fn measure(plan: &Plan, cluster: &Cluster) -> Result<Vec<(usize, Row)>> {
    let (mut rows, duration) = (Vec::new(), WARM_UP + Duration::from_secs(plan.seconds));
    for (key, streams) in [(0, 6), (1, WATCHERS)] {
        let delays = timeout(duration + PATIENCE, delays_ms(cluster, key, streams, duration)).await;
        let delays = delays.map_err(|_| "a watcher has missed an event")??;
        let [p50, p99] = [50, 99].map(|percent| percentile(delays.clone(), percent));
        rows.push((streams, vec![("p50_ms", p50), ("p99_ms", p99), ("puts", (delays.len() / WATCHERS) as f64)]));
    }
    Ok(rows)
}

async fn delays_ms(cluster: &Cluster, key: u32, streams: usize, duration: Duration) -> Result<Vec<f64>> {
    let mut connections = Vec::new();
    for number in (1..=3).cycle().take(streams.min(3 * ETCD_CONNECTIONS)) {
        connections.push(Etcd::connect(client_address(number)).await?);
    }
    // The channel holds the events of at most one put.
    let (sender, mut arrivals) = unbounded_channel();
    let mut tasks = JoinSet::new();
    for (stream, mut connection) in (0..streams).zip(connections.into_iter().cycle()) {
        let watch = connection.watch(key, (WATCHERS + stream) / streams).await?;
        tasks.spawn(report(watch, sender.clone()));
    }

    let mut writer = Etcd::connect(client_address(cluster.leader())).await?;
    let (began, mut delays) = (Instant::now(), Vec::new());
    while began.elapsed() < duration || delays.is_empty() {
        let sent = Instant::now();
        writer.put(Put { key, value: VALUE }).await?;
        for _ in 0..WATCHERS {
            let arrived = arrivals.recv().await.ok_or("all watchers have ended")??;
            let delay = arrived.checked_duration_since(sent).ok_or("a watcher got an event twice")?;
            if sent - began >= WARM_UP {
                delays.push(delay.as_secs_f64() * 1e3);
            }
        }
        sleep(PAUSE).await;
    }
    Ok(delays)
}

async fn report(mut watch: Watch, arrivals: UnboundedSender<std::result::Result<Instant, String>>) {
    loop {
        match watch.next().await {
            Ok(answer) => answer.events.iter().for_each(|()| drop(arrivals.send(Ok(Instant::now())))),
            Err(error) => return drop(arrivals.send(Err(error))),
        }
    }
}
