//! Durable commands beside openraft, in [slices](crate::slices).
//!
//! With large values, snapshots are a large part of the work. Most slices of 0.3 s would miss them, and the median
//! would hide the others. So a slice of large values has as many commands as lie between two snapshots, and each node
//! writes about one in it. The slice ends when the nodes have finished that work. Otherwise the rest of a snapshot
//! would cost its own system nothing, and slow the next one down.

use std::num::NonZero;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::System::{
    self, Ceiling, Earlier, Keyed, KeyedRing, NotInline, Openraft, OpenraftWindow1, OpenraftWindow2, Restartable,
    RestartableWindow1, RestartableWindow2, Slimcluster,
};
use crate::cluster::{Cluster, Result};
use crate::counts::Stopwatch;
use crate::load::{Figures, KEYS, Workload};
use crate::node::Order;
use crate::openraft_node::snapshots;
use crate::slices::{SLICE, Slice, Slices, THROUGHPUT};

const SYSTEMS: [System; 12] = [
    NotInline,
    Slimcluster,
    Keyed,
    KeyedRing,
    Earlier,
    OpenraftWindow1,
    OpenraftWindow2,
    Openraft,
    RestartableWindow1,
    RestartableWindow2,
    Restartable,
    Ceiling,
];
/// Thousands of clients need this time to start.
const RAMP_UP: Duration = Duration::from_millis(100);
/// After this many bytes, our log uses its files again, and that of openraft its memory.
const WARM_BYTES: usize = 320 << 20;
const WARM_VALUE_BYTES: usize = 4 << 10;
const WARM_CLIENTS: usize = 64;
/// With smaller values, the snapshots of 10,000 keys add less than a sixth to the bytes of the log.
const LARGE_VALUE_BYTES: usize = 1 << 10;
/// A cluster is at rest if it uses less than a quarter of a core for this time, and writes no snapshot.
const REST: Duration = Duration::from_millis(20);
/// Generous timeout: only a node that never rests exceeds it.
const REST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
pub struct Plan {
    /// How many clients there are at a time. Each sends its next command when it has the answer to the last one.
    #[arg(long, value_delimiter = ',', default_value = "1,64,4096")]
    clients: Vec<usize>,
    /// The size of a value. From 1,024 on, a slice lasts for the log between two snapshots, instead of 0.3 s.
    #[arg(long, default_value_t = 256)]
    bytes: u16,
    /// With one key, the state and its snapshots cost almost nothing.
    #[arg(long, default_value_t = KEYS, value_parser = clap::value_parser!(u32).range(1..=i64::from(KEYS)))]
    keys: u32,
    /// How many slices each system gets.
    #[arg(long, default_value = "14")]
    slices: NonZero<u64>,
    /// This benchmark, built in a tree with an earlier release. It adds the system `earlier`.
    #[arg(long, value_name = "PROGRAM")]
    earlier: Option<PathBuf>,
    /// This benchmark, built with `--features slimcluster/ring`. It adds the system `keyed-ring`.
    #[arg(long, value_name = "PROGRAM")]
    ring: Option<PathBuf>,
    /// Leaves out all other systems.
    #[arg(long, value_delimiter = ',')]
    only: Vec<System>,
}

impl Plan {
    fn puts(&self) -> Workload {
        Workload { bytes: self.bytes.into(), keys: self.keys }
    }
}

pub async fn compare(plan: &Plan) -> Result<()> {
    let (mut names, mut clusters) = (Vec::new(), Vec::new());
    for (slot, system) in (0..).zip(SYSTEMS) {
        let program = match system {
            Earlier => plan.earlier.clone(),
            KeyedRing => plan.ring.clone(),
            _ => Some(std::env::current_exe()?),
        };
        if program.is_some() && (plan.only.is_empty() || plan.only.contains(&system)) {
            let mut cluster = Cluster::start_beside(system, slot, program).await?;
            warm_up(&mut cluster, plan.puts())?;
            names.push(system.to_string());
            clusters.push(cluster);
        }
    }
    let measure = if plan.puts().bytes < LARGE_VALUE_BYTES { measure_short } else { measure_long };
    let mut summary = String::new();
    for &clients in &plan.clients {
        let slice = |place: usize| measure(&mut clusters[place], clients, plan.puts());
        let slices = Slices::measure(names.clone(), plan.slices.get(), slice)?;
        let keys = if plan.keys == KEYS { String::new() } else { format!(", {} keys", plan.keys) };
        slices.print(&format!("{clients} clients, {} bytes{keys}", plan.bytes), &NotInline.to_string());
        for (own, other) in pairs(&slices) {
            if let Some(ratio) = slices.ratio(THROUGHPUT, &own.to_string(), &other) {
                summary += &format!("| {clients} | {own} | {other} | {ratio} |\n");
            }
        }
    }
    println!("\n| clients | system | compared with | throughput / that |\n| --: | --- | --- | --: |\n{summary}");
    Ok(())
}

/// The pairs of the summary. Each variant of openraft takes part with its best window.
fn pairs(slices: &Slices) -> Vec<(System, String)> {
    let mut pairs = Vec::new();
    for best in [Openraft, Restartable].iter().filter_map(|variant| slices.best(&variant.to_string())) {
        pairs.extend([NotInline, Slimcluster, Keyed, KeyedRing, Earlier].map(|own| (own, best.to_owned())));
    }
    let others =
        [(Keyed, NotInline), (KeyedRing, NotInline), (KeyedRing, Keyed), (NotInline, Earlier), (NotInline, Ceiling)];
    pairs.extend(others.map(|(own, other)| (own, other.to_string())));
    pairs
}

fn warm_up(cluster: &mut Cluster, work: Workload) -> Result<()> {
    let bytes = work.bytes.max(WARM_VALUE_BYTES);
    run_counted(cluster, WARM_CLIENTS, Workload { bytes, ..work }, work.keys.max((WARM_BYTES / bytes) as u32))?;
    // The snapshots must have the size of the measured state.
    if bytes != work.bytes {
        run_counted(cluster, WARM_CLIENTS, work, work.keys)?;
    }
    await_rest(cluster).map(drop)
}

fn measure_short(cluster: &mut Cluster, clients: usize, work: Workload) -> Result<Slice> {
    let stopwatch = Stopwatch::start(&cluster.process_ids())?;
    let order = Order::Slice { clients, work, warm_up: RAMP_UP, time: SLICE };
    let Figures { per_second, answered, errors, .. } = cluster.order(cluster.leader(), order)?;
    check(cluster, errors)?;
    Ok(Slice {
        per_second,
        cpu_micros: stopwatch.processor_time().as_secs_f64() * 1e6 / answered as f64,
        // Each client always has one command under way (Little's law).
        mean_latency_ms: 1e3 * clients as f64 / per_second,
        disk_read_bytes: stopwatch.disk_read_bytes() as f64 / answered as f64,
    })
}

fn measure_long(cluster: &mut Cluster, clients: usize, work: Workload) -> Result<Slice> {
    let bytes = work.bytes as u64;
    // A node also waits for its turn, for about an eighth of the interval.
    let commands = (snapshots::interval(u64::from(work.keys) * bytes) * 9 / 8 / bytes) as u32;
    let stopwatch = Stopwatch::start(&cluster.process_ids())?;
    // The stopwatch would miss a thread that ends with its snapshot.
    let used_before = cluster.nodes_processor_time()?;
    let began = Instant::now();
    run_counted(cluster, clients, work, commands)?;
    let busy = began.elapsed();
    let whole = await_rest(cluster)? - began;
    let commands = f64::from(commands);
    Ok(Slice {
        per_second: commands / whole.as_secs_f64(),
        cpu_micros: (cluster.nodes_processor_time()? - used_before).as_secs_f64() * 1e6 / commands,
        mean_latency_ms: 1e3 * busy.as_secs_f64() * clients as f64 / commands,
        disk_read_bytes: stopwatch.disk_read_bytes() as f64 / commands,
    })
}

fn run_counted(cluster: &mut Cluster, clients: usize, work: Workload, commands: u32) -> Result<()> {
    let errors = cluster.order(cluster.leader(), Order::Count { clients, work, commands })?;
    check(cluster, errors)
}

fn check(cluster: &Cluster, errors: u64) -> Result<()> {
    if errors > 0 {
        return Err(format!("{errors} commands of {} have failed", cluster.system).into());
    }
    Ok(())
}

/// Returns the time at which the rest began.
fn await_rest(cluster: &Cluster) -> Result<Instant> {
    let used = || (1..=3).map(|number| cluster.processor_time(number)).sum::<Result<Duration>>();
    let deadline = Instant::now() + REST_TIMEOUT;
    while let now = Instant::now()
        && now < deadline
    {
        let was_writing = (1..=3).any(|number| cluster.writes_snapshot(number));
        let before = used()?;
        std::thread::sleep(REST);
        // The sum falls if a thread has ended, which is no rest either.
        if !was_writing && used()?.checked_sub(before).is_some_and(|used| used < REST / 4) {
            return Ok(now);
        }
    }
    Err("the nodes are still busy a minute after their last command".into())
}
