//! The cases `one-process` and `idle`, beside openraft. Each round starts both systems anew, so that a slow minute hits
//! both.

use std::time::{Duration, Instant};

use crate::System;
use crate::cluster::{Cluster, Result};
use crate::counts::{self, Counter};
use crate::load::{Figures, Workload};
use crate::node::{Layout, Order};
use crate::table::{Row, Table};

#[derive(clap::Args)]
pub struct Rounds {
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// How long each measurement takes.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
}

#[derive(clap::Args)]
pub struct Plan {
    /// How many clients there are at a time. Each sends its next request when it has the answer to the last one.
    #[arg(long, value_delimiter = ',', default_value = "1,64,4096")]
    clients: Vec<usize>,
    #[command(flatten)]
    rounds: Rounds,
    /// Also counts system calls, sleeps and syncs, which lowers the throughput. This needs root and `perf`.
    #[arg(long)]
    counts: bool,
}

impl Rounds {
    /// The systems in the order of their measurements.
    fn turns(&self) -> Vec<System> {
        [System::Slimcluster, System::Openraft].repeat(self.rounds)
    }
}

/// Adds the costs of each process to the figures of `measure`: the percent of a core, and the most memory.
async fn with_costs(cluster: &mut Cluster, measure: impl AsyncFnOnce(&mut Cluster) -> Result<Row>) -> Result<Row> {
    cluster.find_leader().await?;
    let (began, mut before) = (Instant::now(), Vec::new());
    for number in cluster.watched() {
        cluster.forget_memory_peak(number)?;
        before.push((number, cluster.processor_time(number)?));
    }
    let mut row = measure(cluster).await?;
    let columns = [("leader_cpu", "leader_mib"), ("follower_cpu", "follower_mib")];
    for ((number, before), (cpu, memory)) in before.into_iter().zip(columns) {
        let used = cluster.processor_time(number)?.saturating_sub(before);
        row.push((cpu, 100.0 * used.div_duration_f64(began.elapsed())));
        row.push((memory, cluster.memory_mib(number, "VmHWM")? as f64));
    }
    Ok(row)
}

pub async fn one_process(plan: &Plan) -> Result<()> {
    let mut table = Table::default();
    for system in plan.rounds.turns() {
        let mut cluster = Cluster::start_as(system, Layout::OneProcess).await?;
        for &clients in &plan.clients {
            let measure = async |cluster: &mut Cluster| {
                let load = Order::Load { clients, work: Workload::USUAL, seconds: plan.rounds.seconds };
                let counter = plan.counts.then(Counter::start).transpose()?;
                let before = counts::processor_time()?;
                let got: Figures = cluster.order(cluster.leader(), load)?;
                // Both the time and `answered` include the warm-up.
                let used = counts::processor_time()? - before;
                let mut row = vec![
                    ("per_second", got.per_second),
                    ("p50_ms", got.p50_ms),
                    ("p99_ms", got.p99_ms),
                    ("errors", got.errors as f64),
                    ("cpu_us_per_command", used.as_secs_f64() * 1e6 / got.answered as f64),
                ];
                if let Some(counter) = counter {
                    row.extend(counter.per_operation(got.answered)?);
                }
                Ok(row)
            };
            table.add(clients, system, with_costs(&mut cluster, measure).await?);
        }
    }
    table.print_medians();
    table.print_ratios(System::Slimcluster);
    Ok(())
}

pub async fn idle(plan: &Rounds) -> Result<()> {
    let mut table = Table::default();
    for system in plan.turns() {
        let mut cluster = Cluster::start(system).await?;
        let rest = async |_: &mut Cluster| {
            tokio::time::sleep(Duration::from_secs(plan.seconds)).await;
            Ok(Row::new())
        };
        // The work of the start must end first.
        rest(&mut cluster).await?;
        table.add(0, system, with_costs(&mut cluster, rest).await?);
    }
    table.print_medians();
    Ok(())
}
