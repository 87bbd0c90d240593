//! The cases of the work queue. Each round starts its systems anew.

mod agent;
mod flow;
pub mod inside;
mod outside;
mod postgresql;
mod rabbitmq;
mod view;
mod waiting;

use std::time::Duration;

use clap::ValueEnum;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

use crate::System;
use crate::cluster::{Cluster, Result};
use crate::growth::{self, COMMANDS_PER_GIB};
use crate::load::Workload;
use crate::node;
use crate::table::{Row, Table};
use flow::{Flow, Rate};
use inside::Order;
use outside::{Broker, WORKERS};
use postgresql::Postgresql;
use rabbitmq::Rabbitmq;

#[derive(clap::Args)]
pub struct Plan {
    /// The default is all cases.
    cases: Vec<Case>,
    /// How many pushers there are at a time. Each pushes its next job when it has the answer to the last one.
    #[arg(long, value_delimiter = ',', default_value = "1,64,256")]
    clients: Vec<usize>,
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// How long each measurement takes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Leaves out all other systems of the case `outside`.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Product>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// Jobs per second from push to finish, beside durable commands.
    Inside,
    /// The same over HTTP, beside RabbitMQ and PostgreSQL.
    Outside,
    /// The time from a push to the start of the handler at rest, beside a `submit`.
    Latency,
    /// The time from a push to the start of the handler, while another key has a million jobs waiting.
    Fairness,
    /// Time and memory per job, with 100,000 and 1,000,000 waiting jobs.
    Backlog,
    /// The time to clear a million jobs, and the latency of other commands before and meanwhile.
    Clear,
    /// The log entries of idle workers, beside those of one lock.
    Idle,
    /// The requests of the page's view of a queue, with a thousand jobs and with a million.
    View,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Product {
    Agent,
    Rabbitmq,
    Postgresql,
}

pub async fn run(plan: &Plan) -> Result<()> {
    let cases = if plan.cases.is_empty() { Case::value_variants() } else { &plan.cases };
    for case in cases {
        println!("\n## {}\n", format!("{case:?}").to_lowercase());
        match case {
            Case::Inside => inside(plan).await?,
            Case::Outside => outside(plan).await?,
            Case::Latency => waiting::latency(plan).await?,
            Case::Fairness => waiting::fairness(plan).await?,
            Case::Backlog => waiting::backlog(plan).await?,
            Case::Clear => waiting::clear(plan).await?,
            Case::View => view::run(plan).await?,
            Case::Idle => waiting::idle().await?,
        }
    }
    Ok(())
}

/// A log that has run for a while uses its files again.
async fn warm_cluster() -> Result<Cluster> {
    let cluster = Cluster::start(System::Queue).await?;
    growth::write(&cluster, COMMANDS_PER_GIB / 4, 1).await?;
    Ok(cluster)
}

/// Each node has a worker.
async fn working_cluster() -> Result<Cluster> {
    let mut cluster = warm_cluster().await?;
    for number in 1..=3 {
        cluster.order::<()>(number, node::Order::Queue(Order::Workload))?;
    }
    order::<()>(&mut cluster, Order::Open)?;
    Ok(cluster)
}

/// Gives an order to the leader.
fn order<A: DeserializeOwned>(cluster: &mut Cluster, order: Order) -> Result<A> {
    cluster.order(cluster.leader(), node::Order::Queue(order))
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

async fn inside(plan: &Plan) -> Result<()> {
    let mut table = Table::default();
    for _ in 0..plan.rounds {
        let mut cluster = working_cluster().await?;
        for &clients in &plan.clients {
            let got = cluster.measure(clients, Workload::USUAL, plan.seconds, false).await?;
            let (per_second, p50_ms, p99_ms, errors) = (got.per_second, got.p50_ms, got.p99_ms, got.errors);
            table.add(clients, "commands", row(&Rate { per_second, p50_ms, p99_ms, errors, backlog: 0 }));
            table.add(clients, "jobs", row(&order(&mut cluster, Order::Flow { clients, seconds: plan.seconds })?));
        }
    }
    table.print_medians();
    table.print_ratios("jobs");
    Ok(())
}

async fn outside(plan: &Plan) -> Result<()> {
    let mut products = if plan.only.is_empty() { Product::value_variants() } else { &plan.only }.to_vec();
    products.retain(|product| {
        let installed = match product {
            Product::Agent => Ok(()),
            Product::Rabbitmq => rabbitmq::check_installed(),
            Product::Postgresql => crate::standby::programs().map(drop),
        };
        installed.inspect_err(|missing| eprintln!("{missing}, so it is left out")).is_ok()
    });
    let mut table = Table::default();
    for product in products.repeat(plan.rounds) {
        match product {
            Product::Agent => measure(plan, warm_cluster().await?, "agent", &mut table).await?,
            Product::Rabbitmq => measure(plan, Rabbitmq::start().await?, "rabbitmq", &mut table).await?,
            Product::Postgresql => measure(plan, Postgresql::start().await?, "postgresql", &mut table).await?,
        }
    }
    table.print_medians();
    table.print_ratios("agent");
    Ok(())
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
            Some(failure) = workers.join_next() => return Err(format!("a worker of {name} failed: {}", failure?).into()),
        }
    }
    // RabbitMQ renews its counts only every 5 s.
    for _ in 0..100 {
        if broker.waiting().await? == 0 {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Err(format!("{name} still has jobs that its workers have finished").into())
}
