//! The case `transfer`: an empty fourth node gets 1 GiB of state, and is killed half way.

use serde::Serialize;

use crate::System;
use crate::cluster::{Cluster, Receiving, Result, connect, is_ready, status, until};
use crate::growth::{CLIENTS, COMMANDS_PER_GIB, write};
use crate::load;

const STATE_MIB: u64 = 1 << 10;
const SECONDS_AT_REST: u64 = 5;

#[derive(Serialize)]
struct Transfer {
    case: &'static str,
    /// How much memory the leader takes while it sends, in addition to what it had before.
    sender_extra_mib: u64,
    /// The most memory of the new node at any time, without the state.
    receiver_extra_mib: u64,
    /// What the new node received before and after it was killed.
    received_mib: u64,
    /// The 99th percentile of the time that a command takes: at rest, while the leader writes a snapshot, and from the
    /// start of the new node until that is ready.
    p99_ms: [f64; 3],
}

pub async fn run() -> Result<()> {
    let mut cluster = Cluster::start(System::Slimcluster).await?;
    let leader = cluster.leader();
    write(&cluster, COMMANDS_PER_GIB, COMMANDS_PER_GIB).await?;
    until(async || (1..=3).all(|number| !cluster.writes_snapshot(number)).then_some(())).await?;
    let at_rest = load::run(connect(leader, CLIENTS).await?, load::Workload::USUAL, SECONDS_AT_REST).await;

    while !cluster.writes_snapshot(leader) {
        write(&cluster, COMMANDS_PER_GIB / 64, COMMANDS_PER_GIB).await?;
    }
    let written = until(async || (!cluster.writes_snapshot(leader)).then_some(()));
    let (written, while_written) = load::run_during(written, connect(leader, CLIENTS).await?).await;
    written?;

    let before = cluster.memory_mib(leader, "VmRSS")?;
    cluster.forget_memory_peak(leader)?;
    let (received, while_sent) = load::run_during(receive(&mut cluster), connect(leader, CLIENTS).await?).await;
    let (receiver_mib, received_mib) = received?;
    let transfer = Transfer {
        case: "transfer",
        sender_extra_mib: cluster.memory_mib(leader, "VmHWM")?.saturating_sub(before),
        receiver_extra_mib: receiver_mib.saturating_sub(STATE_MIB),
        received_mib,
        p99_ms: [at_rest, while_written, while_sent].map(|figures| figures.p99_ms),
    };
    println!("{}", serde_json::to_string(&transfer)?);
    Ok(())
}

/// Returns the most memory that the new node had, and how much it received, both in MiB.
async fn receive(cluster: &mut Cluster) -> Result<(u64, u64)> {
    let number = cluster.add()?;
    let progress = async || status(number).await?.receiving;
    let is_half = |receiving: &Receiving| receiving.bytes >= receiving.of / 2;
    let before = until(async || progress().await.filter(is_half)).await?;
    let peak = cluster.memory_mib(number, "VmHWM")?;
    cluster.restart(number)?;
    let after = until(progress).await?;
    until(async || is_ready(number).await).await?;
    let received = before.bytes + after.of - after.bytes;
    Ok((peak.max(cluster.memory_mib(number, "VmHWM")?), received >> 20))
}
