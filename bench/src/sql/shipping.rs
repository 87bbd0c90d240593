//! The case `shipping`. The folder of the log shares its disk with all three nodes.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use slimcluster_backup::{Backups, Restore, Span};
use tokio::time::sleep;

use super::inside::Order;
use super::large::{fill, mib};
use super::{Goal, Plan, backup, order, row};
use crate::System;
use crate::cluster::{Cluster, Result, until};
use crate::load::Workload;
use crate::table::{Table, percentile};

/// The inserts of one round do not double this, so they cause no backup.
const STATE_MIB: u32 = 128;
/// A change of these rows makes about 4 MiB of log.
const CHANGED_ROWS: u64 = 16_000;
const IDLE_MINUTES: u32 = 3;

pub fn settings(data: &Path) -> Result<Backups> {
    Ok(backup::settings(data)?.ship_log(Duration::from_secs(86_400)))
}

pub(super) async fn run(plan: &Plan) -> Result<Vec<Goal>> {
    let goal = |name: &str, ratio, wanted| Goal { name: name.to_owned(), ratio, wanted };
    let (mut table, mut lost) = (Table::default(), Vec::new());
    for round in 0..plan.rounds {
        for (system, name) in [(System::SqlBackedUp, "without"), (System::SqlShipped, "shipping")] {
            let mut cluster = start(system).await?;
            for &clients in &plan.clients {
                table.add(clients, name, row(&cluster.measure(clients, Workload::USUAL, plan.seconds, false).await?));
            }
            if system == System::SqlShipped {
                lost.push(lose_all_disks(&mut cluster, Duration::from_secs(round.into()) / plan.rounds.into()).await?);
            }
        }
    }
    table.print_medians();
    println!("\nSeconds of writes that were lost with all disks: {lost:.2?}");
    let mut goals = vec![goal("lost seconds, in the worst round", Some(percentile(lost, 100)), "at most 2")];
    for &clients in &plan.clients {
        let [with, without] = ["shipping", "without"].map(|name| table.median(clients, name, "per_second"));
        let ratio = with.zip(without).map(|(with, without)| with / without);
        goals.push(goal(
            &format!("commits of {clients} clients, against those without shipping"),
            ratio,
            "at least 0.9",
        ));
    }
    let mut cluster = start(System::SqlShipped).await?;
    goals.push(goal("objects of an idle cluster per minute", Some(idle_objects(&cluster).await?), "at most 1"));
    let [tool, node] = long_restore(&mut cluster, plan.mib).await?.map(|mib| Some(mib as f64 / 256.0));
    goals.push(goal("memory of the restore, against 256 MiB", tool, "at most 1"));
    goals.push(goal("memory of the node that replays it, against 256 MiB", node, "at most 1"));
    Ok(goals)
}

/// Returns once no backup and no base is due.
async fn start(system: System) -> Result<Cluster> {
    let mut cluster = Cluster::start(system).await?;
    fill(&mut cluster, STATE_MIB)?;
    backup::settle(&cluster).await?;
    sleep(Duration::from_secs(5)).await;
    std::process::Command::new("sync").status()?;
    cluster.find_leader().await?;
    Ok(cluster)
}

fn wipe(cluster: &mut Cluster) -> Result<()> {
    (1..=3).try_for_each(|number| cluster.kill(number))?;
    Ok((1..=3).try_for_each(|number| fs::remove_dir_all(cluster.data(number)))?)
}

/// Each round strikes at another `phase` of a second.
async fn lose_all_disks(cluster: &mut Cluster, phase: Duration) -> Result<f64> {
    order::<()>(cluster, cluster.leader(), Order::BeginSteady)?;
    sleep(Duration::from_secs(3) + phase).await;
    let killed = SystemTime::now();
    wipe(cluster)?;
    let reached = settings(&cluster.data(1))?.restore(Restore::to(cluster.data(1)).force()).await?;
    Ok(killed.duration_since(reached.time).unwrap_or_default().as_secs_f64())
}

async fn idle_objects(cluster: &Cluster) -> Result<f64> {
    let history = fs::read_dir(backup::place(&cluster.data(1)).join("log"))?.next().ok_or("there is no log")??.path();
    sleep(Duration::from_secs(10)).await;
    let before = fs::read_dir(&history)?.count();
    sleep(IDLE_MINUTES * Duration::from_secs(60)).await;
    Ok((fs::read_dir(&history)?.count() - before) as f64 / f64::from(IDLE_MINUTES))
}

/// Returns the peak memory of this process and of the node, in MiB. The restore ignores all later bases.
async fn long_restore(cluster: &mut Cluster, log_mib: u32) -> Result<[u64; 2]> {
    let backups = settings(&cluster.data(1))?;
    let span = async || until(async || backups.list_log().await.ok()?.spans.pop()).await;
    let first = span().await?.base;
    let Span { to, bytes, .. } = loop {
        for _ in 0..8 {
            order::<u64>(cluster, cluster.leader(), Order::Change { first: 1, last: CHANGED_ROWS })?;
        }
        match span().await? {
            span if span.base != first => return Err("shipping has not kept up, so the log has a gap".into()),
            span if span.bytes >> 20 >= log_mib.into() => break span,
            _ => {}
        }
    };
    let rows: u64 = order(cluster, 1, Order::LastId)?;
    wipe(cluster)?;
    let began = Instant::now();
    backups.restore(Restore::to(cluster.data(1)).name(first).at(to).force()).await?;
    let written = began.elapsed();
    cluster.restart(1)?;
    if order::<u64>(cluster, 1, Order::LastId)? != rows {
        return Err("the restored node has other rows".into());
    }
    println!(
        "\n{:.0} MiB of log were written after {written:.1?}, and applied after {:.1?}.",
        mib(bytes),
        began.elapsed()
    );
    let status = fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim_end_matches("kB").trim().parse().ok());
    Ok([peak.map_or(u64::MAX, |kib: u64| kib >> 10), cluster.memory_mib(1, "VmHWM")?])
}
