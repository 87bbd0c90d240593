//! Compares SlimCluster, openraft and etcd: durable commands per second, with three processes each. The cases
//! `growth`, `transfer`, `swap` and `rolling` measure SlimCluster alone: how it lives for long, and replaces its nodes.
//! `coordination` measures its locks and keys, `broadcast` its messages, and `handover` its changes of leader.
//!
//! All processes share this machine. Each round starts every system anew, so that a slow minute hits all systems.

mod broadcast;
mod clients;
mod cluster;
mod coordination;
mod growth;
mod handover;
mod journal;
mod load;
mod node;
mod openraft_node;
mod rolling;
mod slim;
mod swap;
mod transfer;

use std::path::PathBuf;
use std::process::{Command, Stdio};

use clap::{Parser, ValueEnum};
use serde::Serialize;

use cluster::Cluster;
use load::Figures;

#[derive(Parser)]
enum Args {
    /// The clients run in the leader's process. Clients of etcd use gRPC, because etcd is a program of its own.
    Durable(Plan),
    /// The clients run outside the cluster and use HTTP. Clients of etcd use gRPC.
    DurableHttp(Plan),
    /// SlimCluster: 3 GiB of commands change 64 MiB of state. Disk and memory must not grow with the commands.
    Growth,
    /// SlimCluster: a fourth node gets 1 GiB of state, and is killed half way. Memory and commands must not suffer.
    Transfer,
    /// SlimCluster: two new nodes take the places of two founders, also of the leader. No command may be lost or wait.
    Swap,
    /// SlimCluster: rolling restarts that change nothing, bring a key into the cluster, and replace it.
    Rolling,
    /// SlimCluster: 100 transfers and orderly stops of the leader under load. No command may fail or wait long.
    Handover,
    /// SlimCluster: locks, keys and watchers, beside a write.
    Coordination,
    /// SlimCluster: 1,000 broadcasts per second to 19 nodes, with and without a quorum.
    Broadcast,
    /// One process of a cluster. The benchmark starts it.
    #[command(hide = true)]
    Node { system: System, number: u16, folder: PathBuf },
}

#[derive(clap::Args)]
struct Plan {
    /// How many clients there are at a time. Each sends its next command when it has the answer to the last one.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256")]
    clients: Vec<usize>,
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// How long each measurement takes.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum System {
    Slimcluster,
    Openraft,
    Etcd,
}

#[derive(Serialize)]
struct Measurement {
    system: System,
    clients: usize,
    round: usize,
    #[serde(flatten)]
    figures: Figures,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    match Args::parse() {
        Args::Durable(plan) => compare(&plan, false).await,
        Args::DurableHttp(plan) => compare(&plan, true).await,
        Args::Growth => growth::run().await,
        Args::Transfer => transfer::run().await,
        Args::Swap => swap::run().await,
        Args::Handover => handover::run().await,
        Args::Rolling => rolling::run().await,
        Args::Broadcast => broadcast::run().await,
        Args::Coordination => coordination::run().await,
        Args::Node { system: System::Slimcluster, number, folder } => slim::run(number, &folder).await,
        Args::Node { system: System::Openraft, number, folder } => openraft_node::run(number, &folder).await,
        Args::Node { system: System::Etcd, .. } => Err("etcd is a program of its own".into()),
    }
}

/// Prints each measurement as a line of JSON, then the medians as a table.
async fn compare(plan: &Plan, is_outside: bool) -> Result<(), Box<dyn std::error::Error>> {
    let mut systems = vec![System::Slimcluster, System::Openraft];
    if Command::new("etcd").arg("--version").stdout(Stdio::null()).status().is_ok() {
        systems.push(System::Etcd);
    } else {
        eprintln!("etcd is left out, because it is not installed (Debian's package is called etcd-server)");
    }
    let mut measurements = Vec::new();
    for round in 1..=plan.rounds {
        for &system in &systems {
            let mut cluster = Cluster::start(system).await?;
            for &clients in &plan.clients {
                let figures = cluster.measure(clients, plan.seconds, is_outside).await?;
                let measurement = Measurement { system, clients, round, figures };
                println!("{}", serde_json::to_string(&measurement)?);
                measurements.push(measurement);
            }
        }
    }
    println!("\nRequests per second, and the 99th percentile of the time that a request takes:\n");
    let names = systems.iter().map(|system| format!(" {system} |")).collect::<String>();
    println!("| clients |{names}\n| --: |{}", " --: |".repeat(systems.len()));
    for &clients in &plan.clients {
        let cell = |&system: &System| {
            let of = |figure: fn(&Figures) -> f64| {
                let fitting = measurements.iter().filter(|one| one.system == system && one.clients == clients);
                median(fitting.map(|one| figure(&one.figures)).collect())
            };
            let errors = if of(|figures| figures.errors as f64) > 0.0 { ", with errors" } else { "" };
            format!(" {:.0}/s, {:.1} ms{errors} |", of(|figures| figures.per_second), of(|figures| figures.p99_ms))
        };
        println!("| {clients} |{}", systems.iter().map(cell).collect::<String>());
    }
    Ok(())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

impl std::fmt::Display for System {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            System::Slimcluster => "slimcluster",
            System::Openraft => "openraft",
            System::Etcd => "etcd",
        })
    }
}
