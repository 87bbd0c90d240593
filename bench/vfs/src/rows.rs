//! One function for each row of the goals.

use std::time::{Duration, Instant};

use crate::cluster::System::{self, Earlier, File, Follower, Layer, Leader, Postgresql};
use crate::cluster::{Cluster, Result};
use crate::counts::{Counter, Stopwatch};
use crate::goals::Goals;
use crate::load::{self, Samples, Workload};
use crate::node::Order;
use crate::service::{Driver, Pool};
use crate::slices::{SLICE, Slice, Slices, THROUGHPUT};
use crate::table::{Row, Table, percentile};
use crate::{Plan, requests, service};

const ALL: [System; 5] = [Leader, Follower, Earlier, Postgresql, File];
const OURS: [System; 2] = [Leader, Follower];
const HEADINGS: [&str; 2] = ["connections", "system"];
const WARM_UP: Duration = Duration::from_millis(500);
const ONE_COMMIT: Order = Order::Run { work: Workload::Insert, time: Duration::ZERO };

pub async fn service(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let name = |system: System| if system == Leader { "no layer" } else { system.name() };
    let pool = |system| Pool::for_all_clients(if system == Postgresql { Driver::Sqlx } else { Driver::Readme });
    let tables = format!("{}; {}", load::create_items(), service::CREATE_ACCOUNTS);
    let mut clusters = start_all(plan, &[Layer, Leader, Earlier, Postgresql], &tables).await?;
    let mut sockets = Vec::new();
    for (system, cluster) in &mut clusters {
        sockets.push(cluster.serve(*system != Leader, pool(*system))?);
    }
    for (request, goal) in [("GET /page", 3.0), ("POST /insert", 1.1), ("POST /transfer", 3.0)] {
        let names = clusters.iter().map(|(system, _)| name(*system).to_owned()).collect();
        let slices = Slices::measure(names, plan.slices, |place| {
            let (system, cluster) = &mut clusters[place];
            slice(cluster, |_| requests::run(&sockets[place], pool(*system), plan.clients, &[request], SLICE))
        })?;
        slices.print(request, Layer.name());
        let figure = slices.ratio(THROUGHPUT, Layer.name(), Postgresql.name());
        goals.at_least(goal, &format!("{request} / PostgreSQL"), figure);
    }
    Ok(())
}

pub async fn commits(plan: &Plan, goals: &mut Goals) -> Result<()> {
    commits_in_slices(plan, goals).await?;
    let mut table = Table::new(HEADINGS);
    for system in plan.turns(&ALL) {
        let mut cluster = Cluster::start(plan, system).await?;
        for &count in &plan.connections {
            table.add(count, system.name(), under_load(plan, &mut cluster, 1, count, Workload::Insert)?);
        }
    }
    table.print_medians();
    for (column, goal) in [("system_calls", 50.0), ("sleeps", 18.0)] {
        let name = format!("{} of a lone commit", column.replace('_', " "));
        goals.at_most(goal, &name, table.median(1, Leader.name(), column));
    }
    Ok(())
}

async fn commits_in_slices(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let mut clusters = start_all(plan, &ALL, "").await?;
    for &count in &plan.connections {
        let slices = in_slices(plan, &mut clusters, count, Workload::Insert)?;
        slices.print(&format!("{count} connections"), Leader.name());
        let name = format!("commits, {count} on the leader / earlier release");
        goals.at_least(1.0, &name, slices.ratio(THROUGHPUT, Leader.name(), Earlier.name()));
        if count == 1 {
            goals.at_least(
                1.25,
                "a lone insert / PostgreSQL",
                slices.ratio(THROUGHPUT, Leader.name(), Postgresql.name()),
            );
        }
    }
    Ok(())
}

pub async fn transactions(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let tables = format!("{}; {}", load::create_items(), load::create_counters());
    let mut clusters = start_all(plan, &[&ALL[..], &[System::Confirmed]].concat(), &tables).await?;
    for (_, cluster) in clusters.iter_mut().filter(|(system, _)| *system == System::Confirmed) {
        cluster.order::<()>(1, &Order::Confirm)?;
    }
    for (kind, work) in [
        ("BEGIN, a query and an insert", Workload::Plain),
        ("BEGIN, one of 100,000 counters", Workload::Increment(load::ITEMS)),
        ("BEGIN, one of 10 counters", Workload::Increment(10)),
        ("BEGIN IMMEDIATE", Workload::Immediate),
        ("RETURNING", Workload::Returning),
        ("scans", Workload::Scan),
    ] {
        for &count in &plan.connections {
            let slices = in_slices(plan, &mut clusters, count, work)?;
            let load = format!("{kind}, {count} connections");
            slices.print(&load, Leader.name());
            if plan.wants(System::Confirmed) {
                slices.print(&load, System::Confirmed.name());
            }
            if count == 1 && work == Workload::Returning {
                goals.at_least(
                    1.1,
                    &format!("{load} / PostgreSQL"),
                    slices.ratio(THROUGHPUT, Leader.name(), Postgresql.name()),
                );
            }
            if count >= 64 && matches!(work, Workload::Plain | Workload::Increment(load::ITEMS)) {
                let figure = slices.ratio(THROUGHPUT, System::Confirmed.name(), Postgresql.name());
                goals.at_least(1.0, &format!("{load}, in confirm / PostgreSQL"), figure);
            }
        }
    }
    Ok(())
}

/// Starts the wanted systems side by side, and runs the statements `tables` on each.
pub async fn start_all(plan: &Plan, systems: &[System], tables: &str) -> Result<Vec<(System, Cluster)>> {
    let mut clusters = Vec::new();
    for &system in systems.iter().filter(|system| plan.wants(**system)) {
        let mut cluster = Cluster::start(plan, system).await?;
        cluster.order::<()>(1, &Order::Execute(tables.to_owned()))?;
        clusters.push((system, cluster));
    }
    Ok(clusters)
}

/// Compares `count` connections on the first copy of each system.
pub fn in_slices(plan: &Plan, clusters: &mut [(System, Cluster)], count: usize, work: Workload) -> Result<Slices> {
    for (_, cluster) in &mut *clusters {
        cluster.order::<()>(1, &Order::Connect { count, work })?;
    }
    let names = clusters.iter().map(|(system, _)| system.name().to_owned()).collect();
    let run = |cluster: &mut Cluster| cluster.copies[0].order(&Order::Run { work, time: SLICE });
    Slices::measure(names, plan.slices, |place| slice(&mut clusters[place].1, run))
}

pub async fn spread(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let (mut table, own) = (Table::new(HEADINGS), "three copies");
    for system in plan.turns(&[Leader, Postgresql, File]) {
        let mut cluster = Cluster::start(plan, system).await?;
        table.add(1, system.name(), under_load(plan, &mut cluster, 1, 1, Workload::Insert)?);
        let name = if system == Leader { own } else { system.name() };
        table.add(30, name, under_load(plan, &mut cluster, 3, 10, Workload::Insert)?);
    }
    table.print_medians();
    goals.at_least(1.0, "commits, 10 on each copy / PostgreSQL", ratio(&table, 30, own, Postgresql.name()));
    let latencies = table.median(30, own, "p99_ms").zip(table.median(1, Leader.name(), "p50_ms"));
    goals.at_most(100.0, "their p99 / one commit on the leader", latencies.map(|(p99, one)| p99 / one));
    Ok(())
}

/// Each commit is an order through a pipe, also for the rate on one copy.
pub async fn turns(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let (mut table, in_turn) = (Table::new(HEADINGS), "in turn");
    for system in plan.turns(&OURS) {
        let mut cluster = Cluster::start(plan, system).await?;
        for (copies, name) in [(1, system.name()), (3, in_turn)] {
            let row = measure(plan, plan.run_time(), &mut cluster, |cluster, time| {
                let (began, mut samples) = (Instant::now(), Samples::default());
                for copy in (0..copies).cycle().take_while(|_| began.elapsed() < time) {
                    samples = samples.merge(cluster.copies[copy].order(&ONE_COMMIT)?);
                }
                Ok(Samples { time: began.elapsed(), ..samples })
            })?;
            table.add(1, name, row);
        }
    }
    table.print_medians();
    for own in OURS.map(System::name) {
        goals.at_least(1.0 / 3.0, &format!("commits in turn / on the {own}"), ratio(&table, 1, in_turn, own));
    }
    Ok(())
}

pub async fn queries(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let mut table = Table::new(HEADINGS);
    let local = |system| if system == Leader { "leader, local" } else { "follower, local" };
    for system in plan.turns(&ALL) {
        let mut cluster = Cluster::start(plan, system).await?;
        cluster.order::<()>(1, &Order::Execute(load::create_items()))?;
        for &count in &plan.connections {
            table.add(count, system.name(), under_load(plan, &mut cluster, 1, count, Workload::Query)?);
            if OURS.contains(&system) {
                table.add(count, local(system), under_load(plan, &mut cluster, 1, count, Workload::LocalQuery)?);
            }
        }
    }
    table.print_medians();
    for system in OURS {
        let own = system.name();
        for &count in &plan.connections {
            let name = format!("local queries, {count} on the {own} / plain file");
            goals.at_least(0.8, &name, ratio(&table, count, local(system), File.name()));
        }
        let name = format!("linearizable queries, 64 on the {own} / PostgreSQL");
        goals.at_least(2.0, &name, ratio(&table, 64, own, Postgresql.name()));
    }
    Ok(())
}

/// Measures `count` connections on each of the first `copies` copies.
fn under_load(plan: &Plan, cluster: &mut Cluster, copies: usize, count: usize, work: Workload) -> Result<Row> {
    cluster.order::<()>(copies, &Order::Connect { count, work })?;
    measure(plan, plan.run_time(), cluster, |cluster, time| {
        Ok(cluster.order(copies, &Order::Run { work, time })?.into_iter().fold(Samples::default(), Samples::merge))
    })
}

pub fn slice(cluster: &mut Cluster, run: impl FnOnce(&mut Cluster) -> Result<Samples>) -> Result<Slice> {
    slice_of(&cluster.process_ids(), || run(cluster))
}

pub fn slice_of(servers: &[u32], run: impl FnOnce() -> Result<Samples>) -> Result<Slice> {
    let stopwatch = Stopwatch::start(servers)?;
    let Samples { nanos, errors, last_error, time } = run()?;
    let used = stopwatch.processor_time();
    if let Some(error) = last_error {
        eprintln!("{errors} operations have failed, the last one with: {error}");
    }
    if nanos.is_empty() {
        return Err("no operation has succeeded".into());
    }
    let count = nanos.len() as f64;
    Ok(Slice {
        per_second: count / time.as_secs_f64(),
        cpu_micros: used.as_secs_f64() * 1e6 / count,
        mean_latency_ms: nanos.iter().sum::<u64>() as f64 / 1e6 / count,
        disk_read_bytes: stopwatch.disk_read_bytes() as f64 / count,
    })
}

pub fn measure(
    plan: &Plan,
    time: Duration,
    cluster: &mut Cluster,
    run: impl Fn(&mut Cluster, Duration) -> Result<Samples>,
) -> Result<Row> {
    run(cluster, WARM_UP)?;
    let counter = plan.counts.then(Counter::start).transpose()?;
    let stopwatch = Stopwatch::start(&cluster.process_ids())?;
    let Samples { nanos, errors, last_error, time } = run(cluster, time)?;
    let used = stopwatch.processor_time();
    let counts = counter.map(|counter| counter.per_operation(nanos.len() as u64)).transpose()?;
    if let Some(error) = last_error {
        eprintln!("{errors} operations have failed, the last one with: {error}");
    }
    if nanos.is_empty() {
        return Err("no operation has succeeded".into());
    }
    if cluster.new_terms()? > 0 {
        eprintln!("an election has happened, so the next line may name the wrong role");
    }
    let latency_ms = |percent| percentile(nanos.iter().map(|&nanos| nanos as f64 / 1e6).collect(), percent);
    let row = [
        ("per_second", nanos.len() as f64 / time.as_secs_f64()),
        ("p50_ms", latency_ms(50)),
        ("p99_ms", latency_ms(99)),
        ("max_ms", latency_ms(100)),
        ("cpu_us_per_operation", used.as_secs_f64() * 1e6 / nanos.len() as f64),
        ("disk_read_bytes_per_operation", stopwatch.disk_read_bytes() as f64 / nanos.len() as f64),
        ("errors", errors as f64),
    ];
    Ok(row.into_iter().chain(counts.unwrap_or_default()).collect())
}

pub fn ratio<'a>(table: &Table<&'a str>, connections: usize, own: &'a str, other: &'a str) -> Option<f64> {
    Some(table.median(connections, own, "per_second")? / table.median(connections, other, "per_second")?)
}
