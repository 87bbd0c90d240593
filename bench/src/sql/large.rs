//! The case `large`. Its cluster has one voter and one learner, so that the disk holds only two copies.

use std::fs;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::inside::{Latencies, Order, ROWS_PER_STATEMENT};
use super::schema::BODY_BYTES;
use super::{Goal, Plan, files, order};
use crate::System;
use crate::cluster::{Cluster, Receiving, Result, is_ready, status, until};
use crate::table::{Row, Table};

const VOTER: u16 = 1;
/// The benchmark looks at the files after each such step of the fill. It is about 16 MiB.
const ROWS_PER_STEP: u32 = 256 * ROWS_PER_STATEMENT;
const STEADY_BEFORE_KILL: Duration = Duration::from_secs(1);
const STEADY_BEFORE_TRANSFER: Duration = Duration::from_secs(10);

pub async fn run(plan: &Plan) -> Result<Goal> {
    let mut cluster = Cluster::start(System::SqlAlone).await?;
    let [mut sizes, mut starts, mut transfers] = [(); 3].map(|()| Table::new(["data_mib", "node"]));
    for mib in [plan.mib / 10, plan.mib] {
        sizes.add(mib as usize, "voter", fill(&mut cluster, mib)?);
        for _ in 0..plan.rounds {
            starts.add(mib as usize, "voter", restart(&mut cluster).await?);
        }
    }
    for _ in 0..plan.rounds {
        let learner = transfer(&mut cluster, plan.mib as usize, &mut transfers, &mut sizes).await?;
        cluster.stop(learner).await?;
        fs::remove_dir_all(cluster.data(learner))?;
    }
    [&sizes, &starts, &transfers].into_iter().for_each(Table::print_medians);
    let p99 = |column| transfers.median(plan.mib as usize, "learner", column);
    Ok(Goal {
        name: format!("p99 of writes while a new node gets {} MiB, against that before", plan.mib),
        ratio: p99("p99_ms_during").zip(p99("p99_ms_before")).map(|(during, before)| during / before),
        wanted: "at most 3",
    })
}

pub fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Only the bodies count as data, and not their ids.
fn size_row(cluster: &mut Cluster, number: u16, memory_mib: u64) -> Result<Row> {
    let data_bytes = order::<u64>(cluster, number, Order::LastId)? * BODY_BYTES as u64;
    let usage = files::usage(&cluster.data(number));
    Ok(vec![
        ("memory_mib_max", memory_mib as f64),
        ("disk_per_data", usage.other_bytes as f64 / data_bytes as f64),
        ("disk_mib", mib(usage.other_bytes)),
        ("log_mib", mib(usage.log_bytes)),
    ])
}

/// Inserts rows until the table has `data_mib`.
pub fn fill(cluster: &mut Cluster, data_mib: u32) -> Result<Row> {
    let wanted = (u64::from(data_mib) << 20) / BODY_BYTES as u64;
    let missing = wanted.saturating_sub(order(cluster, VOTER, Order::LastId)?) as u32;
    let (began, mut disk_bytes_max, mut log_bytes_max) = (Instant::now(), 0, 0);
    for first in (0..missing).step_by(ROWS_PER_STEP as usize) {
        let rows = ROWS_PER_STEP.min(missing - first).next_multiple_of(ROWS_PER_STATEMENT);
        order::<()>(cluster, VOTER, Order::Fill { rows })?;
        let usage = files::usage(&cluster.data(VOTER));
        disk_bytes_max = usage.other_bytes.max(disk_bytes_max);
        log_bytes_max = usage.log_bytes.max(log_bytes_max);
    }
    let seconds = began.elapsed().as_secs_f64();
    let mut row = size_row(cluster, VOTER, cluster.memory_mib(VOTER, "VmHWM")?)?;
    row.extend([("disk_mib_max", mib(disk_bytes_max)), ("log_mib_max", mib(log_bytes_max)), ("fill_seconds", seconds)]);
    Ok(row)
}

/// Kills the voter while it inserts, and measures the time from SIGKILL to the answer of a linearizable query.
async fn restart(cluster: &mut Cluster) -> Result<Row> {
    order::<()>(cluster, VOTER, Order::BeginSteady)?;
    sleep(STEADY_BEFORE_KILL).await;
    let before: u64 = order(cluster, VOTER, Order::LastId)?;
    let began = Instant::now();
    cluster.restart(VOTER)?;
    if order::<u64>(cluster, VOTER, Order::LastId)? < before {
        return Err("the node has lost rows".into());
    }
    Ok(vec![
        ("start_ms", began.elapsed().as_secs_f64() * 1e3),
        ("read_mib", mib(cluster.read_bytes(VOTER)?)),
        ("memory_mib_max", cluster.memory_mib(VOTER, "VmHWM")? as f64),
    ])
}

/// A new learner gets the database, and is killed half way. Returns its number.
async fn transfer(
    cluster: &mut Cluster,
    data_mib: usize,
    transfers: &mut Table<&str>,
    sizes: &mut Table<&str>,
) -> Result<u16> {
    order::<()>(cluster, VOTER, Order::BeginSteady)?;
    sleep(STEADY_BEFORE_TRANSFER).await;
    let before: Latencies = order(cluster, VOTER, Order::EndSteady)?;

    cluster.forget_memory_peak(VOTER)?;
    order::<()>(cluster, VOTER, Order::BeginSteady)?;
    let (began, sent_before) = (Instant::now(), loopback_bytes()?);
    let learner = cluster.add()?;
    // The snapshot of the machines in memory arrives first, and is much smaller.
    let is_half = |receiving: &Receiving| receiving.of >> 20 >= data_mib as u64 && receiving.bytes >= receiving.of / 2;
    let killed_at = until(async || progress(learner).await.filter(is_half)).await?;
    let first_memory_mib = cluster.memory_mib(learner, "VmHWM")?;
    cluster.restart(learner)?;
    until(async || is_ready(learner).await).await?;
    order::<u64>(cluster, learner, Order::LastId)?;
    let (seconds, sent) = (began.elapsed().as_secs_f64(), loopback_bytes()? - sent_before);
    let during: Latencies = order(cluster, VOTER, Order::EndSteady)?;

    if order::<u64>(cluster, VOTER, Order::LastId)? != order::<u64>(cluster, learner, Order::LastId)? {
        return Err("the learner has other rows than the voter".into());
    }
    let row = vec![
        ("seconds", seconds),
        ("image_mib", mib(killed_at.of)),
        ("killed_at_mib", mib(killed_at.bytes)),
        ("sent_mib", mib(sent)),
        ("p50_ms_before", before.p50_ms),
        ("p50_ms_during", during.p50_ms),
        ("p99_ms_before", before.p99_ms),
        ("p99_ms_during", during.p99_ms),
        ("max_ms_during", during.max_ms),
        ("errors", (before.errors + during.errors) as f64),
    ];
    transfers.add(data_mib, "learner", row);
    let memory_mib = first_memory_mib.max(cluster.memory_mib(learner, "VmHWM")?);
    sizes.add(data_mib, "learner", size_row(cluster, learner, memory_mib)?);
    sizes.add(data_mib, "voter that has sent", size_row(cluster, VOTER, cluster.memory_mib(VOTER, "VmHWM")?)?);
    Ok(learner)
}

/// The pause keeps the requests of the benchmark from loading the node.
async fn progress(number: u16) -> Option<Receiving> {
    sleep(Duration::from_millis(50)).await;
    status(number).await?.receiving
}

/// All traffic on the loopback device, with its headers. Other programs count, too.
fn loopback_bytes() -> Result<u64> {
    let devices = fs::read_to_string("/proc/net/dev")?;
    let bytes = devices.lines().find_map(|line| line.trim_start().strip_prefix("lo:")?.split_whitespace().next());
    Ok(bytes.ok_or("the system has no loopback device")?.parse()?)
}
