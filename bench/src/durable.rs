//! Durable commands beside openraft, in [slices](crate::slices).

use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use crate::System::{
    self, Ceiling, Earlier, Keyed, NotInline, Openraft, OpenraftWindow1, OpenraftWindow2, Slimcluster,
};
use crate::cluster::{Cluster, Result};
use crate::counts::Stopwatch;
use crate::load::{Figures, KEYS, Workload};
use crate::node::Order;
use crate::slices::{SLICE, Slice, Slices, THROUGHPUT};

const SYSTEMS: [System; 8] =
    [NotInline, Slimcluster, Keyed, Earlier, OpenraftWindow1, OpenraftWindow2, Openraft, Ceiling];
/// Thousands of clients need this time to start.
const RAMP_UP: Duration = Duration::from_millis(100);
/// After this many bytes, our log uses its files again, and that of openraft its memory.
const WARM_BYTES: u64 = 320 << 20;
const WARM_VALUE_BYTES: usize = 4 << 10;

#[derive(clap::Args)]
pub struct Plan {
    /// How many clients there are at a time. Each sends its next command when it has the answer to the last one.
    #[arg(long, value_delimiter = ',', default_value = "1,64,4096")]
    clients: Vec<usize>,
    /// The size of a value.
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
    let mut systems = SYSTEMS.to_vec();
    systems.retain(|system| plan.only.is_empty() || plan.only.contains(system));
    systems.retain(|system| *system != Earlier || plan.earlier.is_some());
    let mut clusters = Vec::new();
    for (slot, &system) in (0..).zip(&systems) {
        let program = if system == Earlier { plan.earlier.clone() } else { None };
        let mut cluster = Cluster::start_beside(system, slot, program).await?;
        let mut written = 0;
        while written < WARM_BYTES {
            let work = Workload { bytes: WARM_VALUE_BYTES, keys: KEYS };
            written += run_slice(&mut cluster, 64, work)?.answered * WARM_VALUE_BYTES as u64;
        }
        // The snapshots must have the size of the measured state.
        run_slice(&mut cluster, 256, plan.puts())?;
        clusters.push(cluster);
    }
    let mut against_best = String::new();
    for &clients in &plan.clients {
        let names = systems.iter().map(System::to_string).collect();
        let slices =
            Slices::measure(names, plan.slices.get(), |place| measure(&mut clusters[place], clients, plan.puts()))?;
        slices.print(&format!("{clients} clients, {} bytes", plan.bytes), &NotInline.to_string());
        let Some(best) = slices.best("openraft") else { continue };
        for own in [NotInline, Slimcluster, Keyed, Earlier] {
            if let Some(ratio) = slices.ratio(THROUGHPUT, &own.to_string(), best) {
                against_best += &format!("| {clients} | {own} | {best} | {ratio} |\n");
            }
        }
    }
    println!("\n| clients | system | best window | throughput / that |\n| --: | --- | --- | --: |\n{against_best}");
    Ok(())
}

fn measure(cluster: &mut Cluster, clients: usize, work: Workload) -> Result<Slice> {
    let stopwatch = Stopwatch::start(&cluster.process_ids())?;
    let Figures { per_second, answered, errors, .. } = run_slice(cluster, clients, work)?;
    let cpu_micros = stopwatch.processor_time().as_secs_f64() * 1e6 / answered as f64;
    let disk_read_bytes = stopwatch.disk_read_bytes() as f64 / answered as f64;
    if errors > 0 {
        return Err(format!("{errors} commands have failed, perhaps after an election").into());
    }
    // Each client always has one command under way (Little's law).
    Ok(Slice { per_second, cpu_micros, mean_latency_ms: 1e3 * clients as f64 / per_second, disk_read_bytes })
}

fn run_slice(cluster: &mut Cluster, clients: usize, work: Workload) -> Result<Figures> {
    cluster.order(cluster.leader(), Order::Slice { clients, work, warm_up: RAMP_UP, time: SLICE })
}
