//! Puts of `slimcluster agent --etcd` beside those of etcd, in [slices](crate::slices).
//!
//! Each system has three processes with default settings, and answers when a majority has the put on disk. The same
//! gRPC client sends all requests to the leader.

pub mod client;
pub mod keys;
mod messages;

use std::net::SocketAddr;
use std::num::NonZero;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tokio::runtime::Runtime;

use crate::System;
use crate::cluster::{Cluster, Result};
use crate::counts::Stopwatch;
use crate::load::{self, Figures, Workload};
use crate::slices::{Slice, Slices};
use client::Etcd;

/// The clients share these connections. gRPC carries many requests on each.
const CONNECTIONS: usize = 8;
/// etcd commits its store every 100 ms, so a slice meets ten of these commits.
const SLICE: Duration = Duration::from_secs(1);
const RAMP_UP: Duration = Duration::from_millis(100);
/// The stores get their keys in this time, and our log its first files.
const WARM_UP: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
pub struct Plan {
    /// The program `slimcluster`, from a release build.
    #[arg(long, value_name = "PROGRAM")]
    agent: PathBuf,
    /// The program `etcd`. Debian's package is called etcd-server.
    #[arg(long, value_name = "PROGRAM", default_value = "etcd")]
    etcd: PathBuf,
    /// How many clients put at a time. Each sends its next request when it has the answer to the last one.
    #[arg(long, value_delimiter = ',', default_value = "1,64")]
    clients: Vec<NonZero<usize>>,
    /// How many slices of 1 s each system gets.
    #[arg(long, default_value = "14")]
    slices: NonZero<u64>,
}

pub fn run(plan: &Plan) -> Result<()> {
    // All clients share one thread, which saves the wake-ups between threads.
    tokio::task::block_in_place(|| compare(plan, &tokio::runtime::Builder::new_current_thread().enable_all().build()?))
}

fn compare(plan: &Plan, runtime: &Runtime) -> Result<()> {
    let systems = [(System::Agent, &plan.agent), (System::Etcd, &plan.etcd)];
    let mut clusters = Vec::new();
    for (slot, (system, program)) in (0..).zip(systems) {
        let cluster = runtime.block_on(Cluster::start_beside(system, slot, Some(program.clone())))?;
        runtime.block_on(async { put(connect(&cluster, 64).await?, WARM_UP).await })?;
        clusters.push(cluster);
    }
    for clients in &plan.clients {
        let mut connections = Vec::new();
        for cluster in &mut clusters {
            runtime.block_on(cluster.find_leader())?;
            connections.push(runtime.block_on(connect(cluster, clients.get()))?);
        }
        let names = systems.iter().map(|(system, _)| system.to_string()).collect();
        let slice = |place: usize| runtime.block_on(measure(&clusters[place], connections[place].clone()));
        let slices = Slices::measure(names, plan.slices.get(), slice)?;
        slices.print(&format!("{clients} clients, {} bytes", Workload::USUAL.bytes), &System::Agent.to_string());
    }
    Ok(())
}

async fn connect(cluster: &Cluster, clients: usize) -> Result<Vec<Etcd>> {
    let mut connections = Vec::new();
    for _ in 0..clients.min(CONNECTIONS) {
        connections.push(Etcd::connect(cluster.client_address(cluster.leader())).await?);
    }
    Ok(connections.into_iter().cycle().take(clients).collect())
}

async fn measure(cluster: &Cluster, clients: Vec<Etcd>) -> Result<Slice> {
    let count = clients.len();
    let stopwatch = Stopwatch::start(&cluster.process_ids())?;
    let Figures { per_second, answered, .. } = put(clients, SLICE).await?;
    Ok(Slice {
        per_second,
        cpu_micros: stopwatch.processor_time().as_secs_f64() * 1e6 / answered as f64,
        // Each client always has one put under way (Little's law).
        mean_latency_ms: 1e3 * count as f64 / per_second,
        disk_read_bytes: stopwatch.disk_read_bytes() as f64 / answered as f64,
    })
}

async fn put(clients: Vec<Etcd>, time: Duration) -> Result<Figures> {
    let ((), figures) =
        load::measure(RAMP_UP, async { tokio::time::sleep(time).await }, clients, Workload::USUAL).await;
    if figures.errors > 0 {
        return Err(format!("{} puts have failed, perhaps after an election", figures.errors).into());
    }
    Ok(figures)
}

fn http_address(cluster: &Cluster, number: u16) -> SocketAddr {
    cluster.client_address(number + 3)
}

pub fn add_agent_arguments(command: &mut Command, cluster: &Cluster, number: u16) {
    let seeds = [1, 2, 3].map(|number| cluster.peer_address(number).to_string()).join(",");
    command.args(["agent", "--cluster", "bench", "--nodes", "3", "--name", &format!("n{number}")]);
    command.args(["--port", &cluster.peer_address(number).port().to_string(), "--seeds", &seeds]);
    command.args(["--etcd", &cluster.client_address(number).to_string()]);
    command.args(["--http", &http_address(cluster, number).to_string()]);
    command.arg("--data").arg(cluster.data(number)).env("RUST_LOG", "error");
}

pub fn add_etcd_arguments(command: &mut Command, cluster: &Cluster, number: u16) {
    let peer = |number| format!("http://{}", cluster.peer_address(number));
    let all = [1, 2, 3].map(|number| format!("n{number}={}", peer(number))).join(",");
    let client = format!("http://{}", cluster.client_address(number));
    command.args(["--name", &format!("n{number}"), "--initial-cluster", &all]);
    command.args(["--logger", "zap", "--log-level", "error"]);
    command.args(["--listen-peer-urls", &peer(number), "--initial-advertise-peer-urls", &peer(number)]);
    command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
    command.arg("--data-dir").arg(cluster.data(number));
}
