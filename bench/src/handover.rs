//! The case `handover`: the leadership moves under load, in turns by a transfer and by an orderly stop of the leader.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde::Serialize;

use crate::System;
use crate::cluster::{Cluster, Result, connect, is_ready, status, until};
use crate::growth::CLIENTS;
use crate::journal::Journal;
use crate::load;

/// A gap counts only once a command has ended it. So the load continues for this time.
const AFTERWARDS: Duration = Duration::from_millis(500);

#[derive(Serialize)]
struct Handover {
    case: &'static str,
    runs: usize,
    /// Commands that got an error, and acknowledged ones that a node lacks at the end.
    failed: u64,
    /// The longest time of a run without an acknowledged command.
    gap_ms_p50: u128,
    gap_ms_p99: u128,
    /// The same while the stopped node starts again. That loads the disk which all three nodes share.
    restart_gap_ms_p50: u128,
    restart_gap_ms_p99: u128,
}

pub async fn run(runs: usize) -> Result<()> {
    let mut cluster = Cluster::start(System::Slimcluster).await?;
    let (journal, mut gaps, mut restart_gaps, mut failed) = (Journal::default(), Vec::new(), Vec::new(), 0);
    for run in 0..runs {
        for number in 1..=3 {
            until(async || is_ready(number).await).await?;
        }
        let leader: u16 = until(async || status(1).await?.leader?.strip_prefix('n')?.parse().ok()).await?;
        let stops = run % 2 == 1;
        let mut clients = Vec::new();
        // A load balancer sends nothing to a node that is about to stop.
        for number in (1..=3).filter(|number| !stops || *number != leader) {
            clients.extend(connect(number, CLIENTS).await?);
        }
        let hand_over = async {
            journal.take_gap();
            if stops {
                cluster.stop(leader).await?;
            } else {
                let path = format!("/admin/transfer?to=n{}", leader % 3 + 1);
                let moved = connect(1, 1).await?[0].call(Method::POST, &path, Bytes::new()).await;
                moved.map_err(|error| error.to_string())?;
            }
            tokio::time::sleep(AFTERWARDS).await;
            gaps.push(journal.take_gap().as_millis());
            if stops {
                cluster.restart(leader)?;
                until(async || is_ready(leader).await).await?;
                restart_gaps.push(journal.take_gap().as_millis());
            }
            Result::Ok(())
        };
        let (result, figures) = load::run_during(hand_over, journal.witnesses(clients)).await;
        result?;
        failed += figures.errors;
    }
    for number in 1..=3 {
        until(async || is_ready(number).await).await?;
    }
    failed += journal.compare(&[1, 2, 3]).await?.1 as u64;
    eprintln!("the gaps of all runs, in ms: {gaps:?}\nthe gaps of the restarts: {restart_gaps:?}");
    let [[gap_ms_p50, gap_ms_p99], [restart_gap_ms_p50, restart_gap_ms_p99]] = [gaps, restart_gaps].map(|mut gaps| {
        gaps.sort_unstable();
        [50, 99].map(|percent| gaps[(gaps.len() * percent).div_ceil(100) - 1])
    });
    let handover =
        Handover { case: "handover", runs, failed, gap_ms_p50, gap_ms_p99, restart_gap_ms_p50, restart_gap_ms_p99 };
    println!("{}", serde_json::to_string(&handover)?);
    Ok(())
}
