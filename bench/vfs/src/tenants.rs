//! The row `tenants`: what a cluster pays for many databases. `tenant_copy.rs` has the work of its nodes.

use std::fs;
use std::time::{Duration, Instant};

use slimcluster_backup::{Backups, Contents};
use tokio::time::sleep;

use crate::Plan;
use crate::cluster::System::{Single, Tenants};
use crate::cluster::{Cluster, Result};
use crate::counts::Stopwatch;
use crate::goals::Goals;
use crate::load::{Samples, Workload};
use crate::node::{Order, State};
use crate::rows::{in_slices, slice};
use crate::slices::{SLICE, Slices, THROUGHPUT};
use crate::table::{Row, Table};
use crate::tenant_copy::Order::{Change, Connect, Fill, Insert, SignUp};
use crate::tenant_copy::{BACKUP_FOLDER, backups};

/// The pools of unused tenants are closed after this time, and their threads have ended.
const POOLS_CLOSED_WITHIN: Duration = Duration::from_secs(50);
/// This is longer than the pause after which a database begins its checkpoint.
const QUIET_TIME: Duration = Duration::from_secs(8);
/// An idle cluster writes less than this in any second.
const IDLE_BYTES_MAX: u64 = 32 << 10;
const IDLE_TIME: Duration = Duration::from_secs(10);
const SIGN_UPS: u16 = 41;
/// The connections of the spread inserts, and their databases.
const SPREAD: u16 = 100;
const POLL_EVERY: Duration = Duration::from_millis(50);
const BACKUP_POLL_EVERY: Duration = Duration::from_secs(3);

/// The goals for any number of databases.
const LIMITS: [(&str, f64); 5] =
    [("threads", 64.0), ("rss_mib", 200.0), ("idle_percent", 3.0), ("create_ms", 20.0), ("restart_seconds", 5.0)];

pub async fn run(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let mut table = Table::new(["databases", "system"]);
    for &count in &plan.databases {
        let mut cluster = Cluster::start(plan, Tenants).await?;
        let mut row = fill(&mut cluster, count)?;
        row.push(("settle_seconds", settle(&cluster).await?));
        row.extend(idle_costs(&cluster, IDLE_TIME).await?);
        row.push(("create_ms", median_sign_up(&mut cluster)?));
        eprintln!("{row:?}");

        let mut clusters = [(Tenants, cluster), (Single, Cluster::start(plan, Single).await?)];
        for &connections in &plan.connections {
            let slices = in_slices(plan, &mut clusters, connections, Workload::Insert)?;
            let load = format!("{count} databases, {connections} connections");
            slices.print(&load, Tenants.name());
            let figure = slices.ratio(THROUGHPUT, Tenants.name(), Single.name());
            goals.at_least(0.95, &format!("{load} / a cluster with one database"), figure);
        }
        let [(_, mut cluster), single] = clusters;
        drop(single);
        spread(plan, &mut cluster, count, goals)?;
        row.push(("new_terms", cluster.new_terms()? as f64));
        row.push(("restart_seconds", restart(&mut cluster, count).await?));
        eprintln!("{row:?}");
        let (first_seconds, share) = second_backup(&mut cluster, count).await?;
        row.extend([("first_backup_seconds", first_seconds), ("second_backup_percent", 100.0 * share)]);
        table.add(count.into(), Tenants.name(), row);
        for (column, goal) in LIMITS.into_iter().chain([("second_backup_percent", 1.0)]) {
            let name = format!("{count} databases: {}", column.replace('_', " "));
            goals.at_most(goal, &name, table.median(count.into(), Tenants.name(), column));
        }
    }
    table.print_medians();
    Ok(())
}

fn fill(cluster: &mut Cluster, count: u16) -> Result<Row> {
    let began = Instant::now();
    cluster.order::<()>(1, &Order::Tenants(Fill(count)))?;
    Ok(vec![("fill_seconds", began.elapsed().as_secs_f64())])
}

/// Waits until the nodes are idle. Returns the seconds for which they kept writing their checkpoints.
async fn settle(cluster: &Cluster) -> Result<f64> {
    let written = || cluster.process_ids().into_iter().map(written_bytes).sum::<Result<u64>>();
    let began = Instant::now();
    let (mut bytes, mut last_write) = (written()?, began);
    while began.elapsed() < POOLS_CLOSED_WITHIN || last_write.elapsed() < QUIET_TIME {
        sleep(Duration::from_secs(1)).await;
        let now = written()?;
        if now - bytes > IDLE_BYTES_MAX {
            last_write = Instant::now();
        }
        bytes = now;
    }
    Ok((last_write - began).as_secs_f64())
}

fn written_bytes(node: u32) -> Result<u64> {
    let counts = fs::read_to_string(format!("/proc/{node}/io"))?;
    let bytes = counts.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    Ok(bytes.ok_or("the system does not say how much a process has written")?.parse()?)
}

fn median_sign_up(cluster: &mut Cluster) -> Result<f64> {
    let Samples { mut nanos, last_error, .. } = cluster.copies[0].order(&Order::Tenants(SignUp(SIGN_UPS)))?;
    last_error.map_or(Ok(()), Err)?;
    nanos.sort_unstable();
    Ok(nanos[nanos.len() / 2] as f64 / 1e6)
}

/// Compares connections that each have their own database with as many on one database, in the same cluster.
fn spread(plan: &Plan, cluster: &mut Cluster, count: u16, goals: &mut Goals) -> Result<()> {
    let connections = SPREAD.min(count);
    cluster.order::<()>(1, &Order::Connect { count: connections.into(), work: Workload::Insert })?;
    cluster.order::<()>(1, &Order::Tenants(Connect(connections)))?;
    let [spread, together] = ["spread", "on one database"];
    let orders = [Order::Tenants(Insert(SLICE)), Order::Run { work: Workload::Insert, time: SLICE }];
    let run = |place: usize| slice(cluster, |cluster| cluster.copies[0].order(&orders[place]));
    let slices = Slices::measure(vec![spread.to_owned(), together.to_owned()], plan.slices, run)?;
    let load = format!("{count} databases, inserts into {connections} of them");
    slices.print(&load, spread);
    goals.at_least(1.0, &format!("{load} / into one"), slices.ratio(THROUGHPUT, spread, together));
    Ok(())
}

/// The seconds from the kill of a follower until it is ready, and has committed in the last tenant.
async fn restart(cluster: &mut Cluster, count: u16) -> Result<f64> {
    let began = Instant::now();
    cluster.restart(Tenants, 2..3)?;
    while !cluster.copies[2].order::<State>(&Order::Describe)?.is_healthy {
        sleep(POLL_EVERY).await;
    }
    cluster.copies[2].order::<u64>(&Order::Tenants(Change(count - 1)))?;
    Ok(began.elapsed().as_secs_f64())
}

/// Restarts all nodes with backups. Returns the seconds until the first backup is complete, and the share of its bytes
/// that a backup uploads after a change of one tenant. Both sizes include the manifest.
async fn second_backup(cluster: &mut Cluster, count: u16) -> Result<(f64, f64)> {
    let folder = cluster.folder.join(BACKUP_FOLDER);
    fs::create_dir(&folder)?;
    let (target, began) = (backups(&folder)?, Instant::now());
    cluster.restart(Tenants, 0..3)?;
    let first = backup_from(&target, 0).await?;
    let seconds = began.elapsed().as_secs_f64();
    let changed = cluster.copies[0].order(&Order::Tenants(Change(count / 2)))?;
    let second = backup_from(&target, changed).await?;
    let uploaded = |backup: Contents| {
        Result::Ok((backup.sent_bytes + fs::metadata(folder.join("backups").join(backup.name))?.len()) as f64)
    };
    Ok((seconds, uploaded(second)? / uploaded(first)?))
}

/// Waits for the first backup that has this entry.
async fn backup_from(target: &Backups, index: u64) -> Result<Contents> {
    loop {
        let all = target.list().await?.into_iter().filter_map(|backup| backup.contents.ok());
        match all.filter(|backup| backup.index >= index).min_by_key(|backup| backup.index) {
            Some(backup) => return Ok(backup),
            None => sleep(BACKUP_POLL_EVERY).await,
        }
    }
}

/// The costs of the node that needs most.
async fn idle_costs(cluster: &Cluster, time: Duration) -> Result<Row> {
    let nodes = cluster.process_ids();
    let stopwatches = nodes.iter().map(|node| Stopwatch::start(&[*node])).collect::<Result<Vec<_>>>()?;
    let began = Instant::now();
    sleep(time).await;
    let elapsed = began.elapsed();
    let percent =
        100.0 * stopwatches.iter().map(Stopwatch::processor_time).max().unwrap_or_default().div_duration_f64(elapsed);
    let (mut kib, mut threads, mut descriptors) = (0.0_f64, 0, 0);
    for node in &nodes {
        let status = fs::read_to_string(format!("/proc/{node}/status"))?;
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next());
        kib = kib.max(resident.ok_or("the system does not say how much memory a process has")?.parse()?);
        threads = threads.max(fs::read_dir(format!("/proc/{node}/task"))?.count());
        descriptors = descriptors.max(fs::read_dir(format!("/proc/{node}/fd"))?.count());
    }
    Ok(vec![
        ("idle_percent", percent),
        ("rss_mib", kib / 1024.0),
        ("threads", threads as f64),
        ("descriptors", descriptors as f64),
    ])
}
