//! The cases in which jobs or workers wait: latencies, large backlogs and rest.

use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;

use super::inside::{Keys, Order, PAYLOAD_BYTES};
use super::{Plan, order, working_cluster};
use crate::System;
use crate::cluster::{Cluster, Result, status, until};
use crate::load::Workload;
use crate::node;
use crate::table::{Table, median, percentile};

const MILLION: u32 = 1_000_000;
/// Each process renews its locks every 1.5 s.
const IDLE: Duration = Duration::from_secs(15);

/// Jobs and commands take turns, so that a slow second hits both.
pub async fn latency(plan: &Plan) -> Result<()> {
    let mut table = Table::new(["clients", "pusher"]);
    for _ in 0..plan.rounds {
        let mut cluster = working_cluster().await?;
        let leader = cluster.leader();
        for (name, number) in [("leader", leader), ("follower", leader % 3 + 1)] {
            let submit = median(cluster.order(number, node::Order::Queue(probe(plan, true)))?);
            let start = median(take_delays(&mut cluster).await?);
            table.add(1, name, vec![("start_p50_ms", start), ("submit_p50_ms", submit), ("ratio", start / submit)]);
        }
    }
    table.print_medians();
    Ok(())
}

/// The busy key runs as many jobs with the small backlog as with the large one. So the small one shows which part of
/// a rise comes from the work, and which from the backlog.
pub async fn fairness(plan: &Plan) -> Result<()> {
    let mut table = Table::new(["waiting", "measured"]);
    for _ in 0..plan.rounds {
        let (mut cluster, mut alone) = (working_cluster().await?, None);
        for waiting in [0, 50_000, MILLION] {
            let jobs = waiting - order::<u32>(&mut cluster, Order::Count)?;
            order::<f64>(&mut cluster, Order::Fill { jobs, keys: Keys::Busy })?;
            await_snapshots(&cluster).await?;
            order::<Value>(&mut cluster, probe(plan, false))?;
            let delays = take_delays(&mut cluster).await?;
            let [p50, p99] = [50, 99].map(|percent| percentile(delays.clone(), percent));
            let row = vec![("p50_ms", p50), ("p99_ms", p99), ("p99_ratio", p99 / *alone.get_or_insert(p99))];
            table.add(waiting as usize, "another key", row);
        }
    }
    table.print_medians();
    Ok(())
}

fn probe(plan: &Plan, submits: bool) -> Order {
    Order::Probe { seconds: plan.seconds, submits }
}

async fn take_delays(cluster: &mut Cluster) -> Result<Vec<f64>> {
    // The last probe may not have started yet.
    sleep(Duration::from_millis(200)).await;
    let mut delays = Vec::new();
    for number in 1..=3 {
        delays.extend(cluster.order::<Vec<f64>>(number, node::Order::Queue(Order::TakeDelays))?);
    }
    if delays.is_empty() { Err("no job has started".into()) } else { Ok(delays) }
}

/// Both sizes pass a million jobs: the small backlog is filled and drained ten times. So both write the same log.
pub async fn backlog(plan: &Plan) -> Result<()> {
    let mut table = Table::new(["waiting", "keys"]);
    for (name, keys) in [("one key", Keys::One), ("a key each", Keys::Each)].repeat(plan.rounds) {
        let mut of_the_small = None;
        for jobs in [MILLION / 10, MILLION] {
            let mut cluster = working_cluster().await?;
            // These commands fill the buffers and caches of the log, which must not count as memory of the jobs.
            cluster.measure(1_024, Workload::Put { bytes: PAYLOAD_BYTES, keys: 1 }, 0, false).await?;
            let empty = resident_bytes(&mut cluster).await?;
            let (mut push_s, mut work_s, mut bytes_per_job) = (0.0, 0.0, 0.0);
            for pass in 0..MILLION / jobs {
                order::<()>(&mut cluster, Order::Pause)?;
                push_s += order::<f64>(&mut cluster, Order::Fill { jobs, keys })?;
                if pass == 0 {
                    let full = resident_bytes(&mut cluster).await?;
                    let grown = full.iter().zip(&empty).map(|(full, empty)| full - empty).fold(0.0, f64::max);
                    bytes_per_job = grown / f64::from(jobs) - PAYLOAD_BYTES as f64;
                }
                work_s += order::<f64>(&mut cluster, Order::Drain)?;
            }
            // The seconds of a million jobs are the microseconds of one.
            let total = push_s + work_s;
            let row = vec![
                ("push_us", push_s),
                ("work_us", work_s),
                ("time_ratio", total / *of_the_small.get_or_insert(total)),
                ("bytes_beyond_payload", bytes_per_job),
            ];
            table.add(jobs as usize, name, row);
        }
    }
    table.print_medians();
    Ok(())
}

pub async fn clear(plan: &Plan) -> Result<()> {
    let mut table = Table::new(["waiting", "keys"]);
    for (name, keys) in [("one key", Keys::One), ("a key each", Keys::Each)].repeat(plan.rounds) {
        let mut cluster = working_cluster().await?;
        order::<()>(&mut cluster, Order::Pause)?;
        order::<f64>(&mut cluster, Order::Fill { jobs: MILLION, keys })?;
        await_snapshots(&cluster).await?;
        let before: Vec<f64> = order(&mut cluster, probe(plan, true))?;
        let (seconds, meanwhile): (f64, Vec<f64>) = order(&mut cluster, Order::Clear)?;
        let row = vec![
            ("clear_s", seconds),
            ("before_p50_ms", median(before.clone())),
            ("before_p99_ms", percentile(before, 99)),
            ("p50_ms", median(meanwhile.clone())),
            ("p99_ms", percentile(meanwhile.clone(), 99)),
            ("max_ms", meanwhile.into_iter().fold(0.0, f64::max)),
        ];
        table.add(MILLION as usize, name, row);
    }
    table.print_medians();
    Ok(())
}

/// The resident memory of each node, without a running snapshot and without free pages.
async fn resident_bytes(cluster: &mut Cluster) -> Result<Vec<f64>> {
    await_snapshots(cluster).await?;
    let resident = |number| {
        cluster.order::<bool>(number, node::Order::Queue(Order::Trim))?;
        Ok(1024.0 * cluster.memory_kib(number, "VmRSS")? as f64)
    };
    (1..=3).map(resident).collect()
}

/// Waits until the nodes write less than 1 MiB in half a second. A snapshot writes much more.
async fn await_snapshots(cluster: &Cluster) -> Result<()> {
    let size = || (1..=3).map(|number| crate::growth::bytes_in(&cluster.data(number))).sum::<u64>();
    until(async || {
        let before = size();
        sleep(Duration::from_millis(500)).await;
        (size().abs_diff(before) < 1 << 20).then_some(())
    })
    .await
}

/// Timers decide these counts, so one round is enough.
pub async fn idle() -> Result<()> {
    let mut table = Table::new(["seconds", "three_processes_with"]);
    let mut count = async |name, cluster: Cluster| -> Result<()> {
        let commit = async || Ok::<_, &str>(status(cluster.leader()).await.ok_or("the leader has no status")?.commit);
        sleep(Duration::from_secs(2)).await;
        let before = commit().await?;
        sleep(IDLE).await;
        table.add(IDLE.as_secs() as usize, name, vec![("log_entries", (commit().await? - before) as f64)]);
        Ok(())
    };
    count("idle workers", working_cluster().await?).await?;
    let mut cluster = Cluster::start(System::Slimcluster).await?;
    for number in 1..=3 {
        cluster.order::<()>(number, node::Order::WantLock)?;
    }
    count("one lock", cluster).await?;
    table.print_medians();
    Ok(())
}
