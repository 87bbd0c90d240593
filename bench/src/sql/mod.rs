//! The cases of `slimcluster-sqlite`. Each round of a comparison starts its systems anew.

pub mod bare;
mod files;
pub mod inside;
mod large;
mod schema;

use clap::ValueEnum;
use serde::de::DeserializeOwned;

use crate::System;
use crate::cluster::{Cluster, Result, hiqlite_program};
use crate::load::{Figures, Work};
use crate::node;
use crate::table::{Row, Table};
use bare::Rate;
use inside::Order;

/// The rows that the case `queries` chooses from. They take about 28 MiB.
const QUERIED_ROWS: u32 = 100_000;

#[derive(clap::Args)]
pub struct Plan {
    /// The default is all cases.
    cases: Vec<Case>,
    /// How many clients insert at a time. Each sends its next row when it has the answer to the last one.
    #[arg(long, value_delimiter = ',', default_value = "64,256")]
    clients: Vec<usize>,
    /// How many clients query at a time.
    #[arg(long, value_delimiter = ',', default_value = "1,64")]
    readers: Vec<usize>,
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// How long each measurement takes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// The data of the case `large`, in MiB. The disk must have room for 2.5 times as much.
    #[arg(long, default_value_t = 5 << 10, value_parser = clap::value_parser!(u32).range(10..1 << 20))]
    mib: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// Inserts per second on three nodes, beside hiqlite and three bare SQLite processes.
    Inserts,
    /// Local queries by primary key, beside bare rusqlite.
    Queries,
    /// A large database: memory, disk, the start after SIGKILL, and a new node that is killed half way.
    Large,
}

pub async fn run(plan: &Plan) -> Result<()> {
    let cases = if plan.cases.is_empty() { Case::value_variants() } else { &plan.cases };
    for case in cases {
        println!("\n## {}\n", format!("{case:?}").to_lowercase());
        match case {
            Case::Inserts => inserts(plan).await?,
            Case::Queries => queries(plan).await?,
            Case::Large => large::run(plan).await?,
        }
    }
    Ok(())
}

fn order<A: DeserializeOwned>(cluster: &mut Cluster, number: u16, order: Order) -> Result<A> {
    cluster.order(number, node::Order::Sql(order))
}

fn row(figures: &Figures) -> Row {
    vec![
        ("per_second", figures.per_second),
        ("p50_ms", figures.p50_ms),
        ("p99_ms", figures.p99_ms),
        ("errors", figures.errors as f64),
    ]
}

async fn inserts(plan: &Plan) -> Result<()> {
    let has_hiqlite = hiqlite_program().exists();
    if !has_hiqlite {
        eprintln!("hiqlite is left out. Build it: cargo build --release --manifest-path bench/hiqlite/Cargo.toml");
    }
    let mut table = Table::default();
    for _ in 0..plan.rounds {
        let batches = own_inserts(plan, &mut table).await?;
        bare_inserts(plan, &batches, "bare", &mut table).await?;
        // No batch can be larger, because each client has only one row in flight.
        bare_inserts(plan, &plan.clients, "bare-full-batches", &mut table).await?;
        if has_hiqlite {
            let mut cluster = Cluster::start(System::Hiqlite).await?;
            for &clients in &plan.clients {
                table.add(clients, "hiqlite", measure_inserts(&mut cluster, clients, plan.seconds).await?.1);
            }
        }
    }
    table.print_medians();
    table.print_ratios("slimcluster");
    Ok(())
}

/// Returns the mean rows per transaction of the three nodes, for each number of clients.
async fn own_inserts(plan: &Plan, table: &mut Table<&str>) -> Result<Vec<usize>> {
    let mut cluster = Cluster::start(System::Sql).await?;
    let mut batches = Vec::new();
    for &clients in &plan.clients {
        let before = transactions(&mut cluster)?;
        let (answered, mut row) = measure_inserts(&mut cluster, clients, plan.seconds).await?;
        let batch = 3.0 * answered as f64 / (transactions(&mut cluster)? - before) as f64;
        row.push(("rows_per_transaction", batch));
        table.add(clients, "slimcluster", row);
        batches.push((batch.round() as usize).max(1));
    }
    Ok(batches)
}

/// The transactions of all three nodes, after each has applied all commands.
fn transactions(cluster: &mut Cluster) -> Result<u64> {
    let mut sum = 0;
    for number in 1..=3 {
        order::<u64>(cluster, number, Order::LastId)?;
        sum += u64::from(files::transactions(&cluster.data(number))?);
    }
    Ok(sum)
}

/// Also returns the number of inserted rows, with those of the warm-up.
async fn measure_inserts(cluster: &mut Cluster, clients: usize, seconds: u64) -> Result<(u64, Row)> {
    let before = cluster.total_processor_time()?;
    let figures = cluster.measure(clients, Work::USUAL, seconds, false).await?;
    let used = cluster.total_processor_time()? - before;
    let mut row = row(&figures);
    row.push(("cpu_us_per_row", used.as_secs_f64() * 1e6 / figures.answered as f64));
    Ok((figures.answered, row))
}

/// The three processes work at the same time. Each stands for one copy, so the rate is their mean.
async fn bare_inserts(plan: &Plan, batches: &[usize], name: &'static str, table: &mut Table<&str>) -> Result<()> {
    let mut cluster = Cluster::start(System::Sqlite).await?;
    for (&clients, &batch) in plan.clients.iter().zip(batches) {
        let insert = bare::Order::Insert { batch, seconds: plan.seconds };
        let rates: Vec<Rate> = cluster.order_all(node::Order::Sqlite(insert))?;
        table.add(clients, name, vec![("per_second", rates.iter().sum::<Rate>() / 3.0)]);
    }
    Ok(())
}

async fn queries(plan: &Plan) -> Result<()> {
    let (mut table, seconds) = (Table::default(), plan.seconds);
    for _ in 0..plan.rounds {
        let mut cluster = Cluster::start(System::Sql).await?;
        let leader = cluster.leader();
        order::<()>(&mut cluster, leader, Order::Fill { rows: QUERIED_ROWS })?;
        transactions(&mut cluster)?;
        for &clients in &plan.readers {
            table.add(clients, "slimcluster", row(&order(&mut cluster, leader, Order::Query { clients, seconds })?));
        }
        drop(cluster);

        let mut cluster = Cluster::start(System::Sqlite).await?;
        cluster.order::<()>(1, node::Order::Sqlite(bare::Order::Fill))?;
        for &clients in &plan.readers {
            let rate = cluster.order(1, node::Order::Sqlite(bare::Order::Query { clients, seconds }))?;
            table.add(clients, "bare", vec![("per_second", rate)]);
            let figures = cluster.order(1, node::Order::Sqlite(bare::Order::QueryFromTasks { clients, seconds }))?;
            table.add(clients, "bare-spawn-blocking", row(&figures));
        }
    }
    table.print_medians();
    table.print_ratios("slimcluster");
    Ok(())
}
