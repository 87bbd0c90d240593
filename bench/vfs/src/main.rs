//! Measures `slimcluster-vfs` through sqlx, beside PostgreSQL with two standbys, hiqlite and a plain SQLite file.
//!
//! ```sh
//! cargo run --release --manifest-path bench/vfs/Cargo.toml                 # all rows
//! cargo run --release --manifest-path bench/vfs/Cargo.toml -- commits --only leader --connections 10
//! ```

mod cluster;
#[allow(dead_code, reason = "only `bench` uses some of these")]
#[path = "../../src/counts.rs"]
mod counts;
mod drivers;
mod failover;
mod goals;
#[path = "../../src/hosts.rs"]
mod hosts;
mod http;
mod load;
mod mixed;
mod node;
mod outbox;
mod rates;
mod requests;
mod rows;
#[path = "../../src/servers.rs"]
mod servers;
mod service;
mod shell;
mod shop;
#[path = "../../src/slices.rs"]
mod slices;
#[path = "../../src/standby.rs"]
mod standby;
#[path = "../../src/table.rs"]
mod table;
mod tenant_copy;
mod tenants;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use clap::{Parser, ValueEnum, value_parser};

use cluster::{Result, System};
use goals::Goals;

/// Measures slimcluster-vfs through sqlx.
#[derive(Parser)]
struct Plan {
    /// The default is all rows.
    rows: Vec<Case>,
    /// Leaves out all other systems.
    #[arg(long, value_delimiter = ',')]
    only: Vec<System>,
    /// The connections of the rows `commits`, `transactions`, `queries`, `http`, `outbox`, `rates` and `tenants`.
    #[arg(long, value_delimiter = ',', default_value = "1,10,64")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..=256))]
    connections: Vec<usize>,
    /// The clients of the rows `service` and `mixed`.
    #[arg(long, default_value_t = requests::CLIENTS)]
    clients: usize,
    /// The sizes of the data in the row `mixed`.
    #[arg(long, value_delimiter = ',', default_value = "100,1024", value_parser = value_parser!(u16).range(1..))]
    mixed_mib: Vec<u16>,
    /// The program of `bench/hiqlite`. It adds hiqlite to the row `mixed`.
    #[arg(long)]
    hiqlite: Option<PathBuf>,
    /// This benchmark, built in a tree with an earlier release. It adds that release to most rows.
    #[arg(long)]
    earlier: Option<PathBuf>,
    /// The program `slimcluster` from a release build, for the row `shell`.
    #[arg(long)]
    cli: Option<PathBuf>,
    /// The same from the release of `--earlier`.
    #[arg(long)]
    earlier_cli: Option<PathBuf>,
    /// The sizes of the table in the row `shell`.
    #[arg(long, value_delimiter = ',', default_value = "1000,1000000", value_parser = value_parser!(u32).range(1..))]
    shell_rows: Vec<u32>,
    /// Also counts system calls, sleeps and syncs, which lowers the throughput. This needs root and `perf`.
    #[arg(long)]
    counts: bool,
    /// How many slices of 0.3 s each contestant gets in the rows that compare slices.
    #[arg(long, default_value_t = 14, value_parser = value_parser!(u64).range(2..))]
    slices: u64,
    /// The long runs of each system.
    #[arg(long, default_value_t = 3)]
    rounds: u64,
    /// How long each long run takes. The default is 60 in the row `mixed`, and 3 elsewhere.
    #[arg(long, value_parser = value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    /// The further databases of the row `tenants`.
    #[arg(long, value_delimiter = ',', default_value = "100,1000,10000", value_parser = value_parser!(u16).range(1..))]
    databases: Vec<u16>,
    #[arg(long, hide = true, requires = "data")]
    node: Option<u16>,
    #[arg(long, hide = true)]
    data: Option<PathBuf>,
    #[command(flatten)]
    tuning: node::Tuning,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// Requests to three copies of a small service. Run this row under `torture zones`.
    Service,
    /// The same with 90 % requests that read, and 10 % that write.
    Mixed,
    /// Commits on one copy.
    Commits,
    /// Explicit transactions, `RETURNING` and scans on one copy.
    Transactions,
    /// Commits with 10 connections on each of three copies.
    Spread,
    /// One client that takes the three copies in turn.
    Turns,
    /// Local and linearizable queries by key.
    Queries,
    /// The pause of the service after a kill of its leader, and under `torture zones` after the loss of its host.
    Failover,
    /// SQL over HTTP as libSQL's clients send it, beside PostgreSQL behind a minimal service.
    Http,
    /// Transactions that add a row and a job, beside a job table in PostgreSQL.
    Outbox,
    /// Rate limits for 10,000 customers, beside Redis.
    Rates,
    /// Imports and exports of `slimcluster sql`, beside `sqlite3`. It needs `--cli`.
    Shell,
    /// The costs of many databases: their creation, an idle node, commits beside them, a restart and backups.
    Tenants,
}

impl Plan {
    fn wants(&self, system: System) -> bool {
        self.program(system).is_some() && (self.only.is_empty() || self.only.contains(&system))
    }

    fn run_time(&self) -> Duration {
        Duration::from_secs(self.seconds.unwrap_or(3))
    }

    fn program(&self, system: System) -> Option<PathBuf> {
        match system {
            System::Earlier => self.earlier.clone(),
            System::Hiqlite => self.hiqlite.clone(),
            _ => std::env::current_exe().ok(),
        }
    }

    /// The systems alternate, so that a slow minute of the machine affects all of them.
    fn turns(&self, systems: &[System]) -> Vec<System> {
        (0..self.rounds).flat_map(|_| systems).copied().filter(|system| self.wants(*system)).collect()
    }
}

#[tokio::main]
async fn run(plan: &Plan) -> Result<()> {
    if let (Some(number), Some(data)) = (plan.node, &plan.data) {
        return node::run(number, data, plan.tuning).await;
    }
    let cases = if plan.rows.is_empty() { Case::value_variants() } else { &plan.rows };
    let mut goals = Goals::default();
    for case in cases {
        println!("\n## {}\n", format!("{case:?}").to_lowercase());
        match case {
            Case::Service => rows::service(plan, &mut goals).await?,
            Case::Mixed => mixed::service(plan, &mut goals).await?,
            Case::Commits => rows::commits(plan, &mut goals).await?,
            Case::Transactions => rows::transactions(plan, &mut goals).await?,
            Case::Spread => rows::spread(plan, &mut goals).await?,
            Case::Turns => rows::turns(plan, &mut goals).await?,
            Case::Queries => rows::queries(plan, &mut goals).await?,
            Case::Failover => failover::run(plan, &mut goals).await?,
            Case::Http => http::run(plan, &mut goals).await?,
            Case::Outbox => outbox::run(plan, &mut goals).await?,
            Case::Rates => rates::run(plan, &mut goals).await?,
            Case::Shell if plan.rows.is_empty() && plan.cli.is_none() => println!("This row needs --cli."),
            Case::Shell => shell::run(plan, &mut goals).await?,
            Case::Tenants => tenants::run(plan, &mut goals).await?,
        }
    }
    goals.print();
    Ok(())
}

fn main() -> ExitCode {
    let Err(error) = run(&Plan::parse()) else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}
