//! The row `tenants`: what a node pays for many databases that nobody uses at the moment.

use std::cell::Cell;
use std::fs;
use std::time::{Duration, Instant};

use slimcluster_vfs::DatabaseFile;
use tokio::time::sleep;

use crate::Plan;
use crate::cluster::System::{Earlier, Leader, Single};
use crate::cluster::{Cluster, Result};
use crate::counts::Stopwatch;
use crate::goals::Goals;
use crate::load::{self, Client, Samples, Workload};
use crate::node::Order;
use crate::rows::{in_slices, start_all};
use crate::slices::THROUGHPUT;
use crate::table::{Row, Table};

/// The pause between the inserts that show whether a node still works while it attaches.
const INSERT_EVERY: Duration = Duration::from_millis(50);
/// The work that follows the first commit of a database is over after this time, and its spare thread has ended.
const SETTLES_WITHIN: Duration = Duration::from_secs(18);

pub async fn run(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let mut table = Table::new(["databases", "system"]);
    for &count in &plan.databases {
        // Each cluster runs alone here, because the idle work of another one would slow it down.
        for system in plan.turns(&[Leader, Earlier]) {
            let mut cluster = Cluster::start(plan, system).await?;
            let mut row = add_databases(&mut cluster, count).await?;
            sleep(SETTLES_WITHIN).await;
            row.extend(idle_costs(&cluster, plan.run_time()).await?);
            table.add(count.into(), system.name(), row);
        }
        if !plan.wants(Single) {
            continue;
        }
        let mut clusters = start_all(plan, &[Single, Leader, Earlier], "").await?;
        for (_, cluster) in clusters.iter_mut().filter(|(system, _)| *system != Single) {
            add_databases(cluster, count).await?;
        }
        sleep(SETTLES_WITHIN).await;
        for &connections in &plan.connections {
            let slices = in_slices(plan, &mut clusters, connections, Workload::Insert)?;
            let load = format!("{count} databases, {connections} connections");
            slices.print(&load, Single.name());
            let figure = slices.ratio(THROUGHPUT, Leader.name(), Single.name());
            goals.at_least(0.95, &format!("{load} / one database"), figure);
        }
    }
    table.print_medians();
    for (count, column, goal) in
        [(300, "attach_seconds", 3.0), (300, "errors", 0.0), (100, "idle_percent", 3.0), (300, "idle_percent", 9.0)]
    {
        let name = format!("{count} databases: {}", column.replace('_', " "));
        goals.at_most(goal, &name, table.median(count, Leader.name(), column));
    }
    Ok(())
}

/// All copies attach the databases at the same time. The time ends with the next commit of each copy.
async fn add_databases(cluster: &mut Cluster, count: u16) -> Result<Row> {
    let began = Instant::now();
    let inserts = cluster.order(3, &Order::Attach(count))?.into_iter().fold(Samples::default(), Samples::merge);
    let attach_seconds = began.elapsed().as_secs_f64();
    if let Some(error) = &inserts.last_error {
        eprintln!("{} inserts have failed, the last one with: {error}", inserts.errors);
    }
    let began = Instant::now();
    cluster.order::<()>(1, &Order::FillAttached)?;
    let fill_seconds = began.elapsed().as_secs_f64();
    Ok(vec![
        ("attach_seconds", attach_seconds),
        ("longest_insert_ms", inserts.nanos.iter().max().map_or(0.0, |nanos| *nanos as f64 / 1e6)),
        ("errors", inserts.errors as f64),
        ("fill_seconds", fill_seconds),
        ("new_terms", cluster.new_terms()? as f64),
    ])
}

/// The mean costs of one node.
async fn idle_costs(cluster: &Cluster, time: Duration) -> Result<Row> {
    let nodes = cluster.process_ids();
    let (stopwatch, began) = (Stopwatch::start(&nodes)?, Instant::now());
    sleep(time).await;
    let elapsed = began.elapsed();
    let percent = 100.0 * stopwatch.processor_time().div_duration_f64(elapsed);
    let (mut kib, mut threads, mut descriptors) = (0.0, 0, 0);
    for node in &nodes {
        let status = fs::read_to_string(format!("/proc/{node}/status"))?;
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next());
        kib += resident.ok_or("the system does not say how much memory a process has")?.parse::<f64>()?;
        threads += fs::read_dir(format!("/proc/{node}/task"))?.count();
        descriptors += fs::read_dir(format!("/proc/{node}/fd"))?.count();
    }
    let sums = [
        ("idle_percent", percent),
        ("rss_mib", kib / 1024.0),
        ("threads", threads as f64),
        ("descriptors", descriptors as f64),
    ];
    Ok(sums.map(|(column, sum)| (column, sum / nodes.len() as f64)).into())
}

/// Runs in each copy. Its clients insert into the first database meanwhile, and until they succeed once afterwards.
pub async fn attach(
    node: &slimcluster::Cluster,
    count: u16,
    attached: &mut Vec<DatabaseFile>,
    clients: &mut Vec<Client>,
) -> Result<Samples> {
    let is_done = Cell::new(false);
    let attach_all = async {
        for number in 0..count {
            attached.push(slimcluster_vfs::attach(node, &format!("tenant-{number}")).await?);
        }
        is_done.set(true);
        Result::Ok(())
    };
    let insert = async {
        let mut all = Samples::default();
        loop {
            let is_last = is_done.get();
            let one = load::run(clients, None, Workload::Insert, Duration::ZERO).await;
            let has_committed = one.errors == 0;
            all = all.merge(one);
            if is_last && has_committed {
                return Ok(all);
            }
            sleep(INSERT_EVERY).await;
        }
    };
    Ok(tokio::try_join!(attach_all, insert)?.1)
}

/// Runs in one copy. An empty database would cost less than a real one.
pub async fn fill(databases: &[DatabaseFile]) -> Result<()> {
    for database in databases {
        let mut client = Client::connect(&database.url()).await?;
        client.execute("CREATE TABLE notes AS SELECT randomblob(100000) AS body".to_owned()).await?;
        client.close().await?;
    }
    Ok(())
}
