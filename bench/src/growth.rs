//! The case `growth`: clients change the same 1,000 keys again and again, and then a node restarts.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::Serialize;

use crate::System;
use crate::cluster::{Cluster, Result, connect, is_ready, until};
use crate::load::{self, Client as _, Put, VALUE};

const KEYS: u32 = 1_000;
pub const COMMANDS_PER_GIB: u32 = (1 << 30) / VALUE.len() as u32;
/// Each client sends its next command when it has the answer to the last one.
pub const CLIENTS: usize = 16;

#[derive(Serialize)]
struct Growth {
    case: &'static str,
    refused: u32,
    /// The largest data directory at any time.
    data_mib_max: u64,
    /// The memory of the largest process, after 1 GiB and at the end.
    rss_mib: [u64; 2],
    /// The time from the start of a killed node until it is ready.
    ready_s: f64,
}

pub async fn run() -> Result<()> {
    let mut cluster = Cluster::start(System::Slimcluster).await?;
    let data_bytes_max = Arc::new(AtomicU64::new(0));
    let folders = [1, 2, 3].map(|number| cluster.data(number));
    let largest = Arc::clone(&data_bytes_max);
    let watching = tokio::spawn(async move {
        loop {
            largest.fetch_max(folders.iter().map(|folder| bytes_in(folder)).max().unwrap_or(0), Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    let mut refused = write(&cluster, COMMANDS_PER_GIB, KEYS).await?;
    let after_one = memory_mib(&cluster)?;
    refused += write(&cluster, 2 * COMMANDS_PER_GIB, KEYS).await?;
    let at_the_end = memory_mib(&cluster)?;

    let follower = cluster.leader() % 3 + 1;
    let begin = Instant::now();
    cluster.restart(follower)?;
    until(async || is_ready(follower).await).await?;
    let ready_s = begin.elapsed().as_secs_f64();
    watching.abort();
    let data_mib_max = data_bytes_max.load(Ordering::Relaxed) >> 20;
    let growth = Growth { case: "growth", refused, data_mib_max, rss_mib: [after_one, at_the_end], ready_s };
    println!("{}", serde_json::to_string(&growth)?);
    Ok(())
}

/// Changes keys that [`load::run`] leaves alone. Returns how many commands were refused.
pub async fn write(cluster: &Cluster, commands: u32, keys: u32) -> Result<u32> {
    let mut clients = Vec::new();
    for (first, mut client) in (0..).zip(connect(cluster.leader(), CLIENTS).await?) {
        clients.push(tokio::spawn(async move {
            let mut refused = 0;
            for number in (first..commands).step_by(CLIENTS) {
                let put = Put { key: load::KEYS + number % keys, value: Bytes::from_static(VALUE) };
                refused += u32::from(client.put(put).await.is_err());
            }
            refused
        }));
    }
    let mut refused = 0;
    for client in clients {
        refused += client.await?;
    }
    Ok(refused)
}

/// Files may vanish while this function looks at them.
fn bytes_in(folder: &Path) -> u64 {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// The memory of the largest process.
fn memory_mib(cluster: &Cluster) -> Result<u64> {
    let each = (1..=3).map(|number| cluster.memory_mib(number, "VmRSS"));
    Ok(each.collect::<Result<Vec<_>>>()?.into_iter().max().unwrap_or_default())
}
