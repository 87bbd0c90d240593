//! `slimcluster agent --etcd` beside etcd: three processes each, with default settings and the same gRPC client.
//!
//! The systems take turns, and each turn of each part starts a new cluster. Requests go to the leader.

pub mod agent;
pub mod client;
mod fail_over;
mod goals;
mod keys;
mod messages;
mod rates;
mod watchers;

use std::num::NonZero;
use std::path::PathBuf;

use bytes::Bytes;
use clap::{ValueEnum, value_parser};

use crate::System;
use crate::cluster::{Cluster, Result};
use crate::compare::turns;
use crate::load::Workload;
use crate::table::Table;

/// The same value as that of [`Workload::USUAL`].
const VALUE: Bytes = Bytes::from_static(&[b'x'; 256]);

#[derive(clap::Args)]
pub struct Plan {
    /// The default is all parts.
    parts: Vec<Part>,
    /// The program `slimcluster`. By default, Cargo builds it with the release profile.
    #[arg(long, value_name = "PATH")]
    agent: Option<PathBuf>,
    /// How many clients put or read at a time. Each sends its next request when it has the answer to the last one.
    #[arg(long, value_delimiter = ',', default_value = "1,64,256")]
    clients: Vec<NonZero<usize>>,
    /// The sizes of the store in the part `keys`. The part `scan` uses the smallest.
    #[arg(long, value_delimiter = ',', default_value = "100000,1000000")]
    #[arg(value_parser = value_parser!(u32).range(500..))]
    keys: Vec<u32>,
    /// How often each round kills the leader.
    #[arg(long, default_value = "5")]
    kills: NonZero<u32>,
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// How long each measurement takes.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// Measures only `agent` or only `etcd`.
    #[arg(long, hide_possible_values = true)]
    only: Option<System>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// Durable puts per second, and their processor time.
    Puts,
    /// Linearizable reads per second, and their processor time.
    Reads,
    /// The time from a put to 1,000 watchers on all nodes, with 1,000 streams and with 6.
    Watchers,
    /// The time from SIGKILL of the leader to the next put.
    FailOver,
    /// The memory of a large store, and the time of a page of 500 keys.
    Keys,
    /// The time of a put, while another client reads all keys again and again.
    Scan,
}

pub fn run(plan: &Plan) -> Result<()> {
    // All clients share one thread, which saves the wake-ups between threads.
    tokio::task::block_in_place(|| {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(measure(plan))
    })
}

async fn measure(plan: &Plan) -> Result<()> {
    let turns = turns(&[System::Agent, System::Etcd], plan.only.as_slice(), plan.rounds);
    if turns.is_empty() {
        return Err("nothing to measure: the systems of this case are agent and etcd".into());
    }
    if turns.contains(&System::Agent) {
        agent::choose(plan.agent.clone())?;
    }
    let mut summary = Vec::new();
    for &part in if plan.parts.is_empty() { Part::value_variants() } else { &plan.parts } {
        println!("\n## {}\n", part.to_possible_value().ok_or("a part has no name")?.get_name());
        let mut table = Table::new([part.heading(), "system"]);
        for &system in &turns {
            let mut cluster = Cluster::start(system).await?;
            let rows = match part {
                Part::Puts => rates::measure(plan, &mut cluster, Workload::USUAL).await?,
                Part::Reads => rates::measure(plan, &mut cluster, Workload::Get).await?,
                Part::Watchers => watchers::measure(plan, &cluster).await?,
                Part::FailOver => fail_over::measure(plan, &mut cluster).await?,
                Part::Keys => keys::measure(plan, &mut cluster).await?,
                Part::Scan => keys::scan(plan, &mut cluster).await?,
            };
            rows.into_iter().for_each(|(number, row)| table.add(number, system, row));
        }
        table.print_medians();
        summary.extend(goals::lines(part, &table));
    }
    if !summary.is_empty() {
        println!("\n## goals\n\n{}\n{}", goals::HEADINGS, summary.join("\n"));
    }
    Ok(())
}

impl Part {
    /// The meaning of the number that each row begins with.
    fn heading(self) -> &'static str {
        match self {
            Part::Puts | Part::Reads | Part::FailOver => "clients",
            Part::Watchers => "streams",
            Part::Keys | Part::Scan => "keys",
        }
    }
}
