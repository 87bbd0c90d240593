//! The rows with queries beside writes.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::cluster::System::{
    self, Cache, DefaultPostgresql, Earlier, File, Hiqlite, Layer, Limited, Plans, Postgresql, Tuned,
};
use crate::cluster::{Cluster, Result};
use crate::drivers::FileCache;
use crate::goals::Goals;
use crate::load::Samples;
use crate::node::Order;
use crate::rows::{measure, slice};
use crate::service::{Driver, Pool};
use crate::slices::{CPU_TIME, LATENCY, SLICE, Slices, THROUGHPUT};
use crate::table::Table;
use crate::{Plan, hosts, requests, shop};

/// Each system writes several checkpoints in this time.
const LONG_RUN: Duration = Duration::from_secs(60);
/// The last commit waits until a standby has replayed all rows. The service has other connections.
const SETTLE_POSTGRESQL: [&str; 3] =
    ["VACUUM", "CHECKPOINT", "SET synchronous_commit = remote_apply; CREATE TABLE settled ()"];

/// The sizes that PostgreSQL and the plain file try, for each of the three copies. A small pool spares two cores many
/// changes of process. Across zones, only the largest one lets no client wait for a connection.
const POOLS: [u32; 4] = [2, 4, 10, requests::CLIENTS as u32];
/// A system reads all its data again after this time. Some virtual machines evict a file that is unused for a minute.
const WARM_FOR: Duration = Duration::from_secs(40);

const DEFAULTS: &str = "defaults, sqlx";
const LIMITED: &str = "limit of 8 GiB, sqlx";
const OURS: &str = "tuned, sqlx";
const OURS_NATIVE: &str = "tuned, rusqlite";
const POSTGRESQL_SQLX: &str = "postgresql, sqlx";
const FILE_SQLX: &str = "file, sqlx";
/// The fastest contestant of each of these names also runs for long, and with cold files.
const FINALISTS: [&str; 8] = [
    DEFAULTS,
    LIMITED,
    OURS,
    "earlier release, sqlx",
    FILE_SQLX,
    "default file",
    POSTGRESQL_SQLX,
    "default postgresql",
];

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

/// All systems with the same data, and their contestants.
struct Field {
    orders: i64,
    clusters: Vec<Cluster>,
    contestants: Vec<Contestant>,
    /// When each cluster has last read all its data.
    swept: Vec<Option<Instant>>,
}

#[derive(Clone, Copy)]
enum Caches {
    Warm,
    /// The kernel has evicted the files. The caches of the processes stay.
    Cold,
}

impl Field {
    async fn start(plan: &Plan, mib: u16) -> Result<Field> {
        let orders = i64::from(mib) * shop::ORDERS_PER_MIB;
        let (mut clusters, mut contestants) = (Vec::new(), Vec::new());
        for system in [Tuned, Layer, Limited, Cache, Plans, Earlier, File, Postgresql, DefaultPostgresql, Hiqlite] {
            if plan.wants(system) {
                let mut cluster = start_filled(plan, system, orders).await?;
                contestants.extend(serve(system, &mut cluster, clusters.len())?);
                clusters.push(cluster);
            }
        }
        Ok(Field { orders, swept: vec![None; clusters.len()], clusters, contestants })
    }

    /// Each system is warmed in the same way: all its copies read all data, and then answer requests.
    fn warm(&mut self, place: usize, clients: usize, is_needed: fn(Duration) -> bool) -> Result<()> {
        let contestant = &self.contestants[place];
        let swept = &mut self.swept[contestant.cluster];
        if swept.is_none_or(|at| is_needed(at.elapsed())) {
            self.clusters[contestant.cluster].order::<()>(3, &Order::Execute(shop::sweep(self.orders)))?;
            *swept = Some(Instant::now());
            // The sweep has pushed the most used pages out of a small cache.
            contestant.run(self.orders, clients, 0, SLICE)?;
        }
        Ok(())
    }

    fn in_slices(&mut self, plan: &Plan, caches: Caches, clients: usize, writes: usize) -> Result<Slices> {
        let names = self.contestants.iter().map(|contestant| contestant.name.clone()).collect();
        Slices::measure(names, plan.slices, |place| {
            match caches {
                Caches::Warm => self.warm(place, clients, |age| age >= WARM_FOR)?,
                Caches::Cold => self.clusters[self.contestants[place].cluster].evict_files()?,
            }
            let contestant = &self.contestants[place];
            slice(&mut self.clusters[contestant.cluster], |_| contestant.run(self.orders, clients, writes, SLICE))
        })
    }

    fn in_long_runs(&mut self, plan: &Plan, mib: u16) -> Result<()> {
        let mut table = Table::new(["data_mib", "system"]);
        let names: Vec<String> = self.contestants.iter().map(|contestant| contestant.name.clone()).collect();
        for (place, name) in (0..plan.rounds).flat_map(|_| names.iter().enumerate()) {
            self.warm(place, plan.clients, |_| true)?;
            let contestant = &self.contestants[place];
            let run = |_: &mut Cluster, time| contestant.run(self.orders, plan.clients, 1, time);
            let time = plan.seconds.map_or(LONG_RUN, Duration::from_secs);
            table.add(mib.into(), name.as_str(), measure(plan, time, &mut self.clusters[contestant.cluster], run)?);
        }
        table.print_medians();
        table.print_ratios(DEFAULTS);
        Ok(())
    }
}

pub async fn service(plan: &Plan, goals: &mut Goals) -> Result<()> {
    for &mib in &plan.mixed_mib {
        let mut field = Field::start(plan, mib).await?;
        let mixed = field.in_slices(plan, Caches::Warm, plan.clients, 1)?;
        for subject in [DEFAULTS, LIMITED, OURS, OURS_NATIVE].into_iter().filter_map(|name| mixed.best(name)) {
            mixed.print(&format!("{mib} MiB"), subject);
        }
        judge(&mixed, mib, goals);

        let finalists = FINALISTS.map(|name| mixed.best(name));
        field.contestants.retain(|contestant| finalists.contains(&Some(contestant.name.as_str())));
        // Many clients on few cores wait for a core, which hides the round trips.
        if !hosts::address(0).is_loopback() {
            let alone = field.in_slices(plan, Caches::Warm, 1, 0)?;
            alone.print(&format!("{mib} MiB, one reader"), OURS);
            let ratio = alone.best(POSTGRESQL_SQLX).and_then(|best| alone.ratio(LATENCY, best, OURS));
            goals.at_least(2.3, &format!("{mib} MiB: latency of one reader, PostgreSQL / ours"), ratio);
        }
        field.in_long_runs(plan, mib)?;
        field.in_slices(plan, Caches::Cold, plan.clients, 1)?.print(&format!("{mib} MiB, cold"), DEFAULTS);
    }
    Ok(())
}

async fn start_filled(plan: &Plan, system: System, orders: i64) -> Result<Cluster> {
    let mut cluster = Cluster::start(plan, system).await?;
    let statements = match system {
        Postgresql | DefaultPostgresql => {
            [shop::fill(orders, "BIGINT"), SETTLE_POSTGRESQL.map(str::to_owned).into()].concat()
        }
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
    let sizes = |(name, pool): (String, Pool)| {
        POOLS.map(|connections| (format!("{name}, pool of {connections}"), Pool { connections, ..pool }))
    };
    let pools: Vec<(String, Pool)> = match system {
        Tuned => [("sqlx", readme), ("bare pool", sqlx), ("rusqlite", native)].map(named).into(),
        File => {
            let caches = |(name, pool)| {
                let with = |cache: FileCache| {
                    named((&format!("{name}, {}", cache.name()), Pool { file_cache: Some(cache), ..pool }))
                };
                [FileCache::Private, FileCache::Mapped].map(with)
            };
            let tuned = [("sqlx", sqlx), ("rusqlite", native)].map(caches).concat();
            tuned.into_iter().chain([("default file, sqlx".to_owned(), sqlx)]).flat_map(sizes).collect()
        }
        Postgresql => [("sqlx", sqlx), ("tokio-postgres", native)].map(named).map(sizes).concat(),
        DefaultPostgresql => sizes(named(("sqlx", sqlx))).into(),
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

fn judge(mixed: &Slices, mib: u16, goals: &mut Goals) {
    let name = |figure: &str| format!("{mib} MiB: {figure}");
    let against_file = mixed.best(FILE_SQLX).and_then(|best| mixed.ratio(CPU_TIME, OURS, best));
    goals.at_most(1.1, &name("CPU time / plain file"), against_file);
    let against_file = mixed.best(FILE_SQLX).and_then(|best| mixed.ratio(THROUGHPUT, DEFAULTS, best));
    goals.at_least(0.75, &name(&format!("throughput of {DEFAULTS} / plain file")), against_file);
    goals.at_most(1.03, &name("CPU time of the README's pool / bare"), mixed.ratio(CPU_TIME, OURS, "tuned, bare pool"));
    for (own, goal) in [(DEFAULTS, 1.25), (LIMITED, 1.15), (OURS, 1.4), (OURS_NATIVE, 2.3)] {
        let ratio = mixed.best(POSTGRESQL_SQLX).and_then(|best| mixed.ratio(THROUGHPUT, own, best));
        goals.at_least(goal, &name(&format!("throughput of {own} / PostgreSQL with sqlx")), ratio);
    }
}
