//! The case `queue`: jobs per second from push to finish, over HTTP, beside a job table in PostgreSQL. Each round
//! starts both systems anew.

mod agent;
mod broker;
mod flow;
mod postgresql;

use tokio::task::JoinSet;

use crate::System;
use crate::cluster::{Cluster, Result};
use crate::growth::{self, COMMANDS_PER_GIB};
use crate::table::{Row, Table};
use broker::{Broker, WORKERS};
use flow::{Flow, Rate};
use postgresql::Postgresql;

#[derive(clap::Args)]
pub struct Plan {
    /// How many pushers there are at a time. Each pushes its next job when it has the answer to the last one.
    #[arg(long, value_delimiter = ',', default_value = "1,64")]
    clients: Vec<usize>,
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// How long each measurement takes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

pub async fn run(plan: &Plan) -> Result<()> {
    let has_postgresql =
        crate::standby::programs().inspect_err(|missing| eprintln!("{missing}, so it is left out")).is_ok();
    let mut table = Table::default();
    for _ in 0..plan.rounds {
        measure(plan, warm_cluster().await?, "agent", &mut table).await?;
        if has_postgresql {
            measure(plan, Postgresql::start().await?, "postgresql", &mut table).await?;
        }
    }
    table.print_medians();
    table.print_ratios("agent");
    Ok(())
}

/// A log that has run for a while uses its files again.
async fn warm_cluster() -> Result<Cluster> {
    let cluster = Cluster::start(System::Queue).await?;
    growth::write(&cluster, COMMANDS_PER_GIB / 4, 1).await?;
    Ok(cluster)
}

fn row(rate: &Rate) -> Row {
    vec![
        ("per_second", rate.per_second),
        ("p50_ms", rate.p50_ms),
        ("p99_ms", rate.p99_ms),
        ("errors", rate.errors as f64),
        ("backlog", rate.backlog as f64),
    ]
}

async fn measure(plan: &Plan, broker: impl Broker, name: &'static str, table: &mut Table<&str>) -> Result<()> {
    let (flow, mut workers) = (Flow::new(), JoinSet::new());
    for number in 0..WORKERS {
        workers.spawn(broker.worker(number, flow.clone()).await?);
    }
    for &clients in &plan.clients {
        let pushers = broker.pushers(clients).await?;
        tokio::select! {
            rate = flow.measure(pushers, plan.seconds) => table.add(clients, name, row(&rate?)),
            Some(failure) = workers.join_next() => {
                return Err(format!("a worker of {name} failed: {}", failure?).into());
            }
        }
    }
    if broker.waiting().await? > 0 {
        return Err(format!("{name} still has jobs that its workers have finished").into());
    }
    Ok(())
}
