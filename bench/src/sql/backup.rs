//! The case `backup`. The folder of the backups shares its disk with all three nodes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;
use slimcluster_backup::{Backups, Restore};
use tokio::time::sleep;

use super::inside::{Latencies, Order};
use super::large::{fill, mib};
use super::{Goal, Plan, order};
use crate::System;
use crate::cluster::{Cluster, Result, connect};
use crate::growth::bytes_in;
use crate::table::{Row, Table};

const STEADY_BEFORE: Duration = Duration::from_secs(20);
const BACKUP_MAX: Duration = Duration::from_secs(1_800);

pub fn place(data: &Path) -> PathBuf {
    data.with_file_name("place")
}

fn stored_bytes(place: &Path) -> Result<u64> {
    let folders = fs::read_dir(place.join("chunks")).into_iter().flatten().collect::<std::io::Result<Vec<_>>>()?;
    Ok(folders.iter().map(|folder| bytes_in(&folder.path())).sum::<u64>() + bytes_in(&place.join("backups")))
}

/// The settings of the node with this data directory.
pub fn settings(data: &Path) -> Result<Backups> {
    fs::create_dir_all(place(data))?;
    Ok(Backups::new(&place(data).to_string_lossy(), &"5".repeat(64))?.schedule("@yearly"))
}

pub(super) async fn run(plan: &Plan) -> Result<Vec<Goal>> {
    let mut cluster = Cluster::start(System::SqlBackedUp).await?;
    fill(&mut cluster, plan.mib)?;
    settle(&cluster).await?;
    let size = plan.mib as usize;
    let mut table = Table::new(["data_mib", "backup"]);
    for round in 0..plan.rounds {
        // Deleting them would keep the disk busy while the latencies without a backup are measured.
        for folder in ["backups", "chunks"].map(|name| place(&cluster.data(1)).join(name)) {
            fs::rename(&folder, folder.with_extension(round.to_string()))?;
        }
        table.add(size, "first", back_up(&mut cluster).await?);
        let rows: u64 = order(&mut cluster, 1, Order::LastId)?;
        order::<u64>(&mut cluster, 1, Order::Change { first: rows / 2, last: rows / 2 + rows / 100 })?;
        table.add(size, "next", back_up(&mut cluster).await?);
    }
    table.print_medians();
    cluster.stop(1).await?;
    fs::remove_dir_all(cluster.data(1))?;
    let began = Instant::now();
    settings(&cluster.data(1))?.restore(Restore::to(cluster.data(1)).force()).await?;
    println!("\nA restore has taken {:.1?}.", began.elapsed());

    let ratio = |backup, above, below| Some(table.median(size, backup, above)? / table.median(size, backup, below)?);
    let goal = |name: &str, ratio, wanted| Goal { name: name.to_owned(), ratio, wanted };
    Ok(vec![
        goal("more memory, against 128 MiB", table.median(size, "first", "more_mib").map(|it| it / 128.0), "at most 1"),
        goal("p99 of writes in the first backup", ratio("first", "p99_ms_during", "p99_ms_before"), "at most 2"),
        goal("p99 of writes in the next one", ratio("next", "p99_ms_during", "p99_ms_before"), "at most 2"),
        goal("bytes that the next one sends", ratio("next", "sent_mib", "state_mib"), "at most 0.05"),
    ])
}

/// The growth of the data causes backups too. After this one, none is under way or due.
pub(super) async fn settle(cluster: &Cluster) -> Result<()> {
    let path = format!("/admin/slimcluster/backup/now?name={}", place(&cluster.data(1)).display());
    Ok(connect(1, 1).await?[0].call(Method::POST, &path, Bytes::new()).await.map(drop).map_err(|it| it.to_string())?)
}

async fn back_up(cluster: &mut Cluster) -> Result<Row> {
    let leader = cluster.find_leader().await?;
    let place = place(&cluster.data(1));
    // The disk still works on the step before. That must not raise the latencies without a backup.
    std::process::Command::new("sync").status()?;
    order::<()>(cluster, leader, Order::BeginSteady)?;
    sleep(STEADY_BEFORE / 4).await;
    order::<Latencies>(cluster, leader, Order::EndSteady)?;
    order::<()>(cluster, leader, Order::BeginSteady)?;
    sleep(STEADY_BEFORE).await;
    let before: Latencies = order(cluster, leader, Order::EndSteady)?;

    let memory =
        |cluster: &Cluster, figure| (1..=3).map(|it| cluster.memory_mib(it, figure)).collect::<Result<Vec<_>>>();
    let manifests = || {
        let files = fs::read_dir(place.join("backups")).into_iter().flatten().flatten();
        files.filter(|file| file.path().extension().is_none()).count()
    };
    (1..=3).try_for_each(|number| cluster.forget_memory_peak(number))?;
    let memory_before = memory(cluster, "VmRSS")?;
    let bytes_before = stored_bytes(&place)?;
    let manifests_before = manifests();
    order::<()>(cluster, leader, Order::BeginSteady)?;
    let began = Instant::now();
    connect(leader, 1).await?[0]
        .call(Method::POST, "/admin/run?name=slimcluster/backup", Bytes::new())
        .await
        .map_err(|error| error.to_string())?;
    while manifests() == manifests_before {
        if began.elapsed() > BACKUP_MAX {
            return Err("the backup does not end".into());
        }
        sleep(Duration::from_millis(100)).await;
    }
    let seconds = began.elapsed().as_secs_f64();
    let during: Latencies = order(cluster, leader, Order::EndSteady)?;
    let more = memory(cluster, "VmHWM")?.iter().zip(memory_before).map(|(peak, then)| peak.saturating_sub(then)).max();
    let made = settings(&cluster.data(1))?.list().await?.pop().ok_or("there is no backup")?.contents?;
    Ok(vec![
        ("seconds", seconds),
        ("state_mib", mib(made.bytes)),
        ("sent_mib", mib(stored_bytes(&place)? - bytes_before)),
        ("more_mib", more.unwrap_or(0) as f64),
        ("on_leader", f64::from(made.node == format!("n{leader}"))),
        ("p50_ms_before", before.p50_ms),
        ("p50_ms_during", during.p50_ms),
        ("p99_ms_before", before.p99_ms),
        ("p99_ms_during", during.p99_ms),
        ("max_ms_during", during.max_ms),
        ("errors", (before.errors + during.errors) as f64),
    ])
}
