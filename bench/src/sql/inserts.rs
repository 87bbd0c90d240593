//! The case `inserts`: single rows from many clients, on three nodes.

use clap::ValueEnum;

use super::inserter::Order;
use super::{Goal, OWN, Plan, files, row};
use crate::System;
use crate::cluster::{Cluster, HIQLITE_PROGRAM, Result};
use crate::counts::processor_time;
use crate::load::{Figures, Workload};
use crate::table::{Row, Table};

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Shape {
    /// The table has only a rising key. All clients run on the leader.
    Rising,
    /// The table also has an index of 16 random bytes.
    Random,
    /// Each node runs a third of the clients.
    Spread,
    /// Both `random` and `spread`.
    RandomSpread,
}

pub async fn run(plan: &Plan) -> Result<Vec<Goal>> {
    if plan.hiqlite && !std::fs::exists(HIQLITE_PROGRAM)? {
        return Err("build hiqlite first: cargo build --release --manifest-path bench/hiqlite/Cargo.toml".into());
    }
    for &shape in &plan.shapes {
        let name = shape.to_possible_value().expect("no shape is hidden");
        println!("\n### {}\n", name.get_name());
        let table = compare(plan, shape).await?;
        table.print_medians();
        if plan.hiqlite && shape == Shape::Rising {
            table.print_ratios(OWN);
        }
    }
    Ok(Vec::new())
}

async fn compare(plan: &Plan, shape: Shape) -> Result<Table<&'static str>> {
    let mut table = Table::default();
    for _ in 0..plan.rounds {
        for &clients in &plan.clients {
            table.add(clients, OWN, measure(shape, clients, plan.seconds).await?);
            if plan.hiqlite && shape == Shape::Rising {
                let mut cluster = Cluster::start(System::Hiqlite).await?;
                table.add(
                    clients,
                    "hiqlite",
                    row(&cluster.measure(clients, Workload::USUAL, plan.seconds, false).await?),
                );
            }
        }
    }
    Ok(table)
}

/// Each measurement has a new cluster, because inserts into a random index get slower as it grows.
async fn measure(shape: Shape, clients: usize, seconds: u64) -> Result<Row> {
    let has_index = matches!(shape, Shape::Random | Shape::RandomSpread);
    let mut cluster = Cluster::start(System::Inserter).await?;
    let leader = cluster.leader();
    cluster.order::<()>(leader, Order::Create { has_index })?;
    // This waits until all nodes have the table.
    cluster.order_each::<u64, _>(|_| Order::Count)?;

    let share = |number: u16| match shape {
        Shape::Spread | Shape::RandomSpread => (clients + usize::from(number) - 1) / 3,
        _ if number == leader => clients,
        _ => 0,
    };
    let before = processor_time()?;
    let figures = sum(&cluster.order_each(|number| Order::Insert { has_index, clients: share(number), seconds })?);
    let used = processor_time()? - before;

    let rows: u64 = cluster.order(leader, Order::Count)?;
    if !(figures.answered..=figures.answered + figures.errors).contains(&rows) {
        return Err(format!("the cluster has acknowledged {} rows, but has {rows}", figures.answered).into());
    }
    if files::has_sqlite_wal(&cluster.data(leader)) {
        return Err("the new database does not run on pages".into());
    }
    let mut row = row(&figures);
    row.push(("cpu_us_per_row", used.as_secs_f64() * 1e6 / figures.answered as f64));
    Ok(row)
}

/// The latencies are those of the slowest node.
fn sum(nodes: &[Figures]) -> Figures {
    Figures {
        per_second: nodes.iter().map(|node| node.per_second).sum(),
        p50_ms: nodes.iter().map(|node| node.p50_ms).fold(0.0, f64::max),
        p99_ms: nodes.iter().map(|node| node.p99_ms).fold(0.0, f64::max),
        errors: nodes.iter().map(|node| node.errors).sum(),
        answered: nodes.iter().map(|node| node.answered).sum(),
    }
}
