//! A store with many keys under one prefix: its memory, its pages, and puts beside ranges over all of it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use tokio::task::{JoinSet, spawn_blocking};

use super::client::Etcd;
use super::messages::{PutRequest, RangeRequest};
use super::{Plan, VALUE};
use crate::cluster::{Cluster, Result};
use crate::compare::await_read;
use crate::load::{Client as _, Put};
use crate::node::client_address;
use crate::table::{Row, median, percentile};

const PREFIX: &str = "/registry/pods/";
const PREFIX_END: &str = "/registry/pods0";
const PAGE_KEYS: u32 = 500;
/// The pages begin at this many places, evenly spread: a server may visit all keys behind a page to count them.
const PAGES: u32 = 11;
/// The limit of etcd.
const PUTS_PER_TRANSACTION: usize = 128;
const WRITERS: usize = 8;
/// Work in the background, such as a snapshot, gets this time to end.
const REST: Duration = Duration::from_secs(2);
const PUT_INTERVAL: Duration = Duration::from_millis(5);

/// The memory is that of the largest node. Its anonymous part leaves out mapped files, such as etcd's database.
pub async fn measure(plan: &Plan, cluster: &mut Cluster) -> Result<Vec<(usize, Row)>> {
    let (mut rows, mut stored) = (Vec::new(), 0);
    for &keys in BTreeSet::from_iter(&plan.keys) {
        fill(cluster, stored..keys, name).await?;
        stored = keys;
        tokio::time::sleep(REST).await;
        let mut row = Row::new();
        for (column, figure) in [("resident_mib", "VmRSS"), ("anonymous_mib", "RssAnon"), ("peak_mib", "VmHWM")] {
            let mib = |number| cluster.memory_mib(number, figure);
            row.push((column, mib(1)?.max(mib(2)?).max(mib(3)?) as f64));
        }
        let mut client = Etcd::connect(client_address(cluster.find_leader().await?)).await?;
        let (began, mut times) = (Instant::now(), Vec::new());
        while began.elapsed().as_secs() < plan.seconds {
            for page in 0..PAGES {
                times
                    .push(range_ms(&mut client, (keys - PAGE_KEYS) / (PAGES - 1) * page..keys, Some(PAGE_KEYS)).await?);
            }
        }
        row.push(("page_ms", median(times)));
        rows.push((keys as usize, row));
    }
    Ok(rows)
}

pub async fn scan(plan: &Plan, cluster: &mut Cluster) -> Result<Vec<(usize, Row)>> {
    let (keys, seconds) = (*plan.keys.iter().min().ok_or("the store has no size")?, plan.seconds);
    fill(cluster, 0..keys, name).await?;
    let address = client_address(cluster.find_leader().await?);
    let writer = Etcd::connect(address).await?;
    let began = Instant::now();
    let alone = puts_ms(&writer, || began.elapsed().as_secs() >= seconds).await?;

    let read = async move {
        let mut reader = Etcd::connect(address).await.map_err(|error| error.to_string())?;
        let (began, mut times) = (Instant::now(), Vec::new());
        while began.elapsed().as_secs() < seconds {
            times.push(range_ms(&mut reader, 0..keys, None).await?);
        }
        Ok::<_, String>(times)
    };
    // The reader has its own thread, so that a large answer does not delay the puts inside this process.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let reading = spawn_blocking(move || runtime.block_on(read));
    let beside = puts_ms(&writer, || reading.is_finished()).await?;
    let row = vec![
        ("p50_ms", median(beside.clone())),
        ("p99_ms", percentile(beside.clone(), 99)),
        ("max_ms", percentile(beside, 100)),
        ("alone_p50_ms", median(alone.clone())),
        ("alone_p99_ms", percentile(alone, 99)),
        ("scan_ms", median(reading.await??)),
    ];
    Ok(vec![(keys as usize, row)])
}

/// Returns when all nodes have the keys.
pub async fn fill(cluster: &Cluster, keys: Range<u32>, name: fn(u32) -> String) -> Result<()> {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let (mut client, keys) = (Etcd::connect(client_address(cluster.leader())).await?, keys.clone());
        writers.spawn(async move {
            for first in keys.clone().step_by(PUTS_PER_TRANSACTION).skip(writer).step_by(WRITERS) {
                let batch = (first..keys.end).take(PUTS_PER_TRANSACTION);
                client.transact(batch.map(|key| PutRequest { key: name(key), value: VALUE })).await?;
            }
            Ok::<_, String>(())
        });
    }
    while let Some(outcome) = writers.join_next().await {
        outcome??;
    }
    for number in 1..=3 {
        await_read(cluster, number).await?;
    }
    Ok(())
}

/// Reads from the first of the keys to the end of the prefix, as Kubernetes does.
async fn range_ms(client: &mut Etcd, keys: Range<u32>, limit: Option<u32>) -> std::result::Result<f64, String> {
    let request =
        RangeRequest { key: name(keys.start), range_end: PREFIX_END.into(), limit: limit.unwrap_or(0).into() };
    let sent = Instant::now();
    let answer = client.range(request).await?;
    let got = (answer.kvs.len(), answer.count as usize);
    let expected = (limit.map_or(keys.len(), |limit| limit as usize), keys.len());
    if got != expected {
        return Err(format!("the keys and the count of a range are {got:?}, not {expected:?}"));
    }
    Ok(sent.elapsed().as_secs_f64() * 1e3)
}

/// Puts at a fixed rate. A client that waits for each answer would count a long stall only once.
async fn puts_ms(client: &Etcd, is_done: impl Fn() -> bool) -> Result<Vec<f64>> {
    let (mut puts, mut ticks) = (JoinSet::new(), tokio::time::interval(PUT_INTERVAL));
    while puts.is_empty() || !is_done() {
        ticks.tick().await;
        let (mut client, sent) = (client.clone(), Instant::now());
        puts.spawn(async move {
            client.put(Put { key: 0, value: VALUE }).await.map(|()| sent.elapsed().as_secs_f64() * 1e3)
        });
    }
    puts.join_all().await.into_iter().map(|time| Ok(time?)).collect()
}

fn name(key: u32) -> String {
    format!("{PREFIX}{key:010}")
}
