//! The rows with queries beside writes.

use std::path::PathBuf;
use std::time::Duration;

use crate::cluster::System::{self, Cache, Earlier, File, Hiqlite, Layer, Leader, Plans, Postgresql, Tuned};
use crate::cluster::{Cluster, Result};
use crate::goals::Goals;
use crate::load::{self, Samples, Workload};
use crate::node::Order;
use crate::rows::{measure, slice};
use crate::service::{Driver, Pool};
use crate::slices::{CPU_TIME, LATENCY, SLICE, Slices, THROUGHPUT};
use crate::table::Table;
use crate::{Plan, hosts, requests, shop};

/// After a large write, each system first brings its copies and its files up to date.
const SETTLE_FOR: Duration = Duration::from_secs(2);
/// The last commit waits until a standby has replayed all rows. The service has other connections.
const SETTLE_POSTGRESQL: [&str; 3] =
    ["VACUUM", "CHECKPOINT", "SET synchronous_commit = remote_apply; CREATE TABLE settled ()"];

/// For each of the three copies. A small pool spares two cores many changes of process. Across zones, only the largest
/// one lets no client wait for a connection.
const POSTGRESQL_POOLS: [u32; 4] = [2, 4, 10, requests::CLIENTS as u32];
/// The keys are uniformly random, so a cache is warm only after several requests for each of its blocks.
const WARMING_REQUESTS_PER_MIB: usize = 200;

const OURS: &str = "tuned, sqlx";
const OURS_NATIVE: &str = "tuned, rusqlite";
const POSTGRESQL_SQLX: &str = "postgresql, sqlx";

/// One way to run the service. Several contestants share the cluster of their system.
struct Contestant {
    name: String,
    /// The place of its cluster.
    cluster: usize,
    pool: Pool,
    sockets: Vec<PathBuf>,
    /// The first part of the path of its queries.
    reads: &'static str,
}

impl Contestant {
    /// Of ten requests, `writes` insert a row.
    fn run(&self, orders: i64, clients: usize, writes: usize, time: Duration) -> Result<Samples> {
        let (read, write) = (format!("GET /{}/{orders}", self.reads), format!("POST /shop/{orders}"));
        let mut mix = [read.as_str(); 10];
        mix[..writes].fill(&write);
        requests::run(&self.sockets, self.pool, clients, &mix, time)
    }
}

pub async fn service(plan: &Plan, goals: &mut Goals) -> Result<()> {
    for &mib in &plan.mixed_mib {
        let orders = i64::from(mib) * shop::ORDERS_PER_MIB;
        let (mut clusters, mut contestants) = (Vec::new(), Vec::new());
        for system in [Tuned, Layer, Cache, Plans, Earlier, File, Postgresql, Hiqlite] {
            if plan.wants(system) {
                let mut cluster = start_filled(plan, system, orders).await?;
                let own = serve(system, &mut cluster, clusters.len())?;
                warm_up(plan, system, &own, mib)?;
                contestants.extend(own);
                clusters.push(cluster);
            }
        }
        let mut in_slices = |clients, writes| {
            let names = contestants.iter().map(|contestant| contestant.name.clone()).collect();
            Slices::measure(names, plan.slices, |place| {
                let contestant = &contestants[place];
                slice(&mut clusters[contestant.cluster], |_| contestant.run(orders, clients, writes, SLICE))
            })
        };
        let mixed = in_slices(plan.clients, 1)?;
        for subject in [OURS, OURS_NATIVE] {
            mixed.print(&format!("{mib} MiB"), subject);
        }
        judge(&mixed, mib, goals);
        // Many clients on few cores wait for a core, which hides the round trips.
        if !hosts::address(0).is_loopback() {
            let alone = in_slices(1, 0)?;
            alone.print(&format!("{mib} MiB, one reader"), OURS);
            let ratio = alone.best(POSTGRESQL_SQLX).and_then(|best| alone.ratio(LATENCY, best, OURS));
            goals.at_least(2.3, &format!("{mib} MiB: latency of one reader, PostgreSQL / ours"), ratio);
        }

        let mut long_runs = Table::new(["data_mib", "system"]);
        let finalists =
            [OURS, "defaults", "earlier release, sqlx", "file, sqlx", POSTGRESQL_SQLX].map(|name| mixed.best(name));
        for _ in 0..plan.rounds {
            for contestant in contestants.iter().filter(|it| finalists.contains(&Some(it.name.as_str()))) {
                let run = |_: &mut Cluster, time| contestant.run(orders, plan.clients, 1, time);
                long_runs.add(
                    mib.into(),
                    contestant.name.as_str(),
                    measure(plan, &mut clusters[contestant.cluster], run)?,
                );
            }
        }
        long_runs.print_medians();
        long_runs.print_ratios(OURS);
    }
    Ok(())
}

async fn start_filled(plan: &Plan, system: System, orders: i64) -> Result<Cluster> {
    let mut cluster = Cluster::start(plan, system).await?;
    let statements = match system {
        Postgresql => [shop::fill(orders, "BIGINT"), SETTLE_POSTGRESQL.map(str::to_owned).into()].concat(),
        _ => shop::fill(orders, "INTEGER"),
    };
    for sql in statements {
        cluster.order::<()>(1, &Order::Execute(sql))?;
    }
    std::process::Command::new("sync").status()?;
    Ok(cluster)
}

/// Starts the services of one system.
fn serve(system: System, cluster: &mut Cluster, place: usize) -> Result<Vec<Contestant>> {
    let [readme, sqlx, native] = [Driver::Readme, Driver::Sqlx, Driver::Native].map(Pool::for_all_clients);
    let named = |(driver, pool): (&str, Pool)| (format!("{}, {driver}", system.name()), pool);
    let pools: Vec<(String, Pool)> = match system {
        Tuned | Earlier => [("sqlx", readme), ("bare pool", sqlx), ("rusqlite", native)].map(named).into(),
        File => [("sqlx", sqlx), ("rusqlite", native)].map(named).into(),
        Postgresql => {
            let sizes = |(name, driver)| {
                let of_size =
                    |connections| named((&format!("{name}, pool of {connections}"), Pool { driver, connections }));
                POSTGRESQL_POOLS.map(of_size)
            };
            [("sqlx", Driver::Sqlx), ("tokio-postgres", Driver::Native)].map(sizes).concat()
        }
        Hiqlite => vec![named(("linearizable", native))],
        _ => vec![named(("sqlx", readme))],
    };
    let mut contestants = Vec::new();
    for (name, pool) in pools {
        let sockets = cluster.serve(true, pool)?;
        // The default queries of hiqlite read the local copy, and can be stale.
        if system == Hiqlite {
            let (name, sockets) = ("hiqlite, stale reads".to_owned(), sockets.clone());
            contestants.push(Contestant { name, cluster: place, pool, sockets, reads: "stale" });
        }
        contestants.push(Contestant { name, cluster: place, pool, sockets, reads: "shop" });
    }
    Ok(contestants)
}

fn warm_up(plan: &Plan, system: System, contestants: &[Contestant], mib: u16) -> Result<()> {
    let orders = i64::from(mib) * shop::ORDERS_PER_MIB;
    let has_large_cache = matches!(system, Tuned | Cache | Postgresql);
    let wanted = if has_large_cache { WARMING_REQUESTS_PER_MIB * usize::from(mib) } else { 0 };
    let mut requests = 0;
    while let Some(fastest) = contestants.last() {
        requests += fastest.run(orders, plan.clients, 1, SETTLE_FOR)?.nanos.len().max(1);
        if requests >= wanted {
            break;
        }
    }
    Ok(())
}

fn judge(mixed: &Slices, mib: u16, goals: &mut Goals) {
    let name = |figure: &str| format!("{mib} MiB: {figure}");
    goals.at_most(1.1, &name("CPU time / plain file"), mixed.ratio(CPU_TIME, OURS, "file, sqlx"));
    goals.at_most(1.03, &name("CPU time of the README's pool / bare"), mixed.ratio(CPU_TIME, OURS, "tuned, bare pool"));
    for (own, goal) in [(OURS, 1.4), (OURS_NATIVE, 2.3)] {
        let ratio = mixed.best(POSTGRESQL_SQLX).and_then(|best| mixed.ratio(THROUGHPUT, own, best));
        goals.at_least(goal, &name(&format!("throughput of {own} / PostgreSQL with sqlx")), ratio);
    }
}

pub async fn rescan(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let mut table = Table::new(["connections", "system"]);
    for system in plan.turns(&[Leader, Earlier, File]) {
        let mut cluster = Cluster::start(plan, system).await?;
        cluster.order::<()>(1, &Order::Execute(load::create_items()))?;
        cluster.order::<()>(1, &Order::Connect { count: 2, work: Workload::LocalQuery })?;
        cluster.copies[0].order::<[f64; 2]>(&Order::Rescan(SETTLE_FOR))?;
        let [after, again]: [f64; 2] = cluster.copies[0].order(&Order::Rescan(Duration::from_secs(plan.seconds)))?;
        table.add(2, system.name(), vec![("after_commit_us", after), ("again_us", again), ("ratio", after / again)]);
    }
    table.print_medians();
    goals.at_most(1.3, "a query after a commit / without one", table.median(2, Leader.name(), "ratio"));
    Ok(())
}
