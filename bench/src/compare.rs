//! The cases that compare systems. Each round starts every system anew, so that a slow minute hits all of them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::task::JoinSet;

use crate::System;
use crate::cluster::{Cluster, Result, status, until};
use crate::counts::{self, Counter};
use crate::growth::{self, COMMANDS_PER_GIB};
use crate::load::{Client as _, KEYS, Put, Workload};
use crate::node::Layout;
use crate::table::{Row, Table, percentile};

const KILLS_PER_ROUND: usize = 20;
const CALLERS: usize = 16;
const COMMANDS_PER_CALL: u32 = 256;

#[derive(clap::Args)]
pub struct Plan {
    /// How many clients there are at a time. Each sends its next request when it has the answer to the last one.
    #[arg(long, value_delimiter = ',', default_value = "1,64,256,1024,4096")]
    pub clients: Vec<usize>,
    /// The size of a value.
    #[arg(long, default_value_t = 256)]
    pub bytes: u16,
    /// With one key, the state costs almost nothing.
    #[arg(long, default_value_t = KEYS, value_parser = clap::value_parser!(u32).range(1..=i64::from(KEYS)))]
    keys: u32,
    /// How many slices of 0.3 s each system gets in the case `durable`, before the rounds.
    #[arg(long, default_value_t = 14)]
    pub slices: u64,
    /// This benchmark, built in a tree with an earlier release. It adds that release to the slices.
    #[arg(long)]
    pub earlier: Option<PathBuf>,
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// How long each measurement takes.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Leaves out all other systems.
    #[arg(long, value_delimiter = ',')]
    only: Vec<System>,
    /// Also counts system calls, sleeps and syncs, which lowers the throughput. This needs root and `perf`.
    #[arg(long)]
    counts: bool,
}

impl Plan {
    pub fn puts(&self) -> Workload {
        Workload::Put { bytes: self.bytes.into(), keys: self.keys }
    }

    /// The number of clients and their work, so that `in_flight` requests wait at a time.
    fn load(system: System, in_flight: usize, work: Workload) -> (usize, Workload) {
        match (system, work) {
            (System::SubmitAll, Workload::Put { bytes, keys }) => {
                (in_flight / COMMANDS_PER_CALL as usize, Workload::PutAll { bytes, keys, commands: COMMANDS_PER_CALL })
            }
            _ => (in_flight, work),
        }
    }

    pub fn wanted(&self, systems: &[System]) -> Vec<System> {
        turns(systems, &self.only, 1)
    }

    fn turns(&self, systems: &[System]) -> Vec<System> {
        turns(systems, &self.only, self.rounds)
    }
}

/// The systems in the order of their measurements.
pub fn turns(systems: &[System], only: &[System], rounds: usize) -> Vec<System> {
    let mut systems = systems.to_vec();
    systems.retain(|system| only.is_empty() || only.contains(system));
    if systems.contains(&System::Etcd) && Command::new("etcd").arg("--version").stdout(Stdio::null()).status().is_err()
    {
        eprintln!("etcd is left out, because it is not installed (Debian's package is called etcd-server)");
        systems.retain(|system| *system != System::Etcd);
    }
    systems.repeat(rounds)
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

/// Compares the first of the systems with the others.
pub async fn throughput(
    plan: &Plan,
    systems: &[System],
    layout: Layout,
    work: Workload,
    is_outside: bool,
) -> Result<()> {
    let mut table = Table::default();
    for system in plan.turns(systems) {
        let mut cluster = Cluster::start_as(system, layout).await?;
        if matches!(work, Workload::Get) {
            cluster.measure(256, plan.puts(), 1, is_outside).await?;
        } else if matches!(system, System::Slimcluster | System::NotInline | System::SubmitAll)
            && layout == Layout::Durable
        {
            // A log that has run for a while uses its files again. The ceiling and openraft begin with a complete file.
            growth::write(&cluster, COMMANDS_PER_GIB / 4, 1).await?;
        }
        for &clients in &plan.clients {
            let measure = async |cluster: &mut Cluster| {
                let (callers, work) = Plan::load(system, clients, work);
                let counter = plan.counts.then(Counter::start).transpose()?;
                let before = counts::processor_time()?;
                let got = cluster.measure(callers, work, plan.seconds, is_outside).await?;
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
    table.print_ratios(systems[0]);
    Ok(())
}

/// Each system has the same number of commands in flight, which the table shows as its clients.
pub async fn submit_all(plan: Plan) -> Result<()> {
    let plan = Plan { clients: vec![CALLERS * COMMANDS_PER_CALL as usize], ..plan };
    let systems = [System::SubmitAll, System::Slimcluster, System::Applying];
    throughput(&plan, &systems, Layout::Durable, plan.puts(), false).await
}

/// An entry of the log is useful if a client got its reply. An election ends the run with an error.
pub async fn overload(plan: &Plan) -> Result<()> {
    let mut table = Table::default();
    let look = async |cluster: &Cluster| until(async || status(cluster.leader()).await).await;
    for system in plan.turns(&[System::Slimcluster]) {
        let mut cluster = Cluster::start(system).await?;
        for &clients in &plan.clients {
            let measure = async |cluster: &mut Cluster| {
                let before = look(cluster).await?;
                let got = cluster.measure(clients, plan.puts(), plan.seconds, false).await?;
                let after = look(cluster).await?;
                if after.term != before.term {
                    return Err(format!("{clients} clients have caused an election").into());
                }
                let useful = 100.0 * got.answered as f64 / (after.commit - before.commit) as f64;
                Ok(vec![("per_second", got.per_second), ("errors", got.errors as f64), ("useful_percent", useful)])
            };
            table.add(clients, system, with_costs(&mut cluster, measure).await?);
        }
    }
    table.print_medians();
    Ok(())
}

pub async fn idle(plan: &Plan) -> Result<()> {
    let mut table = Table::default();
    for system in plan.turns(&[System::Slimcluster, System::Openraft, System::Etcd]) {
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

pub async fn recovery(plan: &Plan) -> Result<()> {
    let mut table = Table::default();
    for system in plan.turns(&[System::Slimcluster, System::Etcd]) {
        let mut cluster = Cluster::start(system).await?;
        let refused = growth::write(&cluster, COMMANDS_PER_GIB, COMMANDS_PER_GIB).await?;
        let follower = cluster.find_leader().await? % 3 + 1;
        await_read(&cluster, follower).await?;
        cluster.restart(follower)?;
        let began = Instant::now();
        await_read(&cluster, follower).await?;
        let row = vec![
            ("seconds_per_gib", began.elapsed().as_secs_f64()),
            ("errors", refused.into()),
            ("cpu_seconds", cluster.processor_time(follower)?.as_secs_f64()),
            ("mib", cluster.memory_mib(follower, "VmHWM")? as f64),
        ];
        table.add(1, system, row);
    }
    table.print_medians();
    Ok(())
}

pub async fn await_read(cluster: &Cluster, number: u16) -> Result<()> {
    let read = async || cluster.connect(number, 1).await.ok()?[0].get(0).await.ok();
    until(async || tokio::time::timeout(Duration::from_millis(200), read()).await.ok()?).await
}

pub async fn fail_over(plan: &Plan) -> Result<()> {
    let mut gaps: BTreeMap<System, Vec<f64>> = BTreeMap::new();
    for system in plan.turns(&[System::Slimcluster, System::Etcd]) {
        let mut cluster = Cluster::start(system).await?;
        for _ in 0..KILLS_PER_ROUND {
            for number in 1..=3 {
                await_read(&cluster, number).await?;
            }
            let leader = cluster.find_leader().await?;
            cluster.kill(leader)?;
            let killed = Instant::now();
            await_commit(&cluster, leader % 3 + 1).await?;
            gaps.entry(system).or_default().push(killed.elapsed().as_secs_f64() * 1e3);
            cluster.restart(leader)?;
        }
    }
    let mut table = Table::default();
    for (system, gaps) in gaps {
        let [p50, p99] = [50, 99].map(|percent| percentile(gaps.clone(), percent));
        table.add(1, system, vec![("runs", gaps.len() as f64), ("p50_ms", p50), ("p99_ms", p99)]);
    }
    table.print_medians();
    Ok(())
}

/// Sends a command every 20 ms until one succeeds, because etcd loses commands that it has sent to a dead leader.
async fn await_commit(cluster: &Cluster, number: u16) -> Result<()> {
    let mut commands = JoinSet::new();
    for _ in 0..500 {
        let mut client = cluster.connect(number, 1).await?.remove(0);
        commands.spawn(async move { client.put(Put { key: 0, value: Bytes::new() }).await });
        tokio::select! {
        Some(Ok(Ok(()))) = commands.join_next() => return Ok(()),
        () = tokio::time::sleep(Duration::from_millis(20)) => {}
        }
    }
    Err("no command was committed within 10 s".into())
}
