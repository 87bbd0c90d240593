//! The rows with queries beside writes.

use std::time::Duration;

use crate::cluster::System::{Earlier, File, Hiqlite, HiqliteNoSync, Layer, Leader, Postgresql};
use crate::cluster::{Cluster, Result};
use crate::goals::Goals;
use crate::load::{self, Workload};
use crate::node::Order;
use crate::rows::{measure, ratio};
use crate::table::Table;
use crate::{Plan, hosts, requests, shop};

/// After a large write, each system first brings its copies and its files up to date.
const SETTLE_FOR: Duration = Duration::from_secs(2);
/// The last commit waits until a standby has replayed all rows. The service has other connections.
const SETTLE_POSTGRESQL: [&str; 3] =
    ["VACUUM", "CHECKPOINT", "SET synchronous_commit = remote_apply; CREATE TABLE settled ()"];

pub async fn service(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let mut table = Table::new(["data_mib", "system"]);
    for &mib in &plan.mixed_mib {
        let orders = i64::from(mib) * shop::ORDERS_PER_MIB;
        for system in plan.turns(&[Layer, Earlier, Postgresql, Hiqlite, HiqliteNoSync]) {
            let mut cluster = Cluster::start(plan, system).await?;
            let statements = match system {
                Postgresql => [shop::fill(orders, "BIGINT"), SETTLE_POSTGRESQL.map(str::to_owned).into()].concat(),
                _ => shop::fill(orders, "INTEGER"),
            };
            for sql in statements {
                cluster.order::<()>(1, &Order::Execute(sql))?;
            }
            std::process::Command::new("sync").status()?;
            let sockets = cluster.serve(true)?;
            // The default queries of hiqlite read the local copy, and can be stale.
            let stale = match system {
                Hiqlite => Some(("stale", "hiqlite, stale reads")),
                HiqliteNoSync => Some(("stale", "hiqlite, no sync, stale reads")),
                _ => None,
            };
            for (path, name) in [("shop", system.name())].into_iter().chain(stale) {
                let (read, write) = (format!("GET /{path}/{orders}"), format!("POST /shop/{orders}"));
                let mut mix = [read.as_str(); 10];
                mix[0] = &write;
                let run = |_: &mut Cluster, time| requests::run(&sockets, plan.clients, &mix, time);
                if name == system.name() {
                    run(&mut cluster, SETTLE_FOR)?;
                }
                table.add(mib.into(), name, measure(plan, &mut cluster, run)?);
            }
        }
        for (rival, goal) in [(Postgresql, if hosts::address(0).is_loopback() { 1.5 } else { 3.0 }), (Hiqlite, 3.0)] {
            let name = format!("the mixed service on {mib} MiB / {}", rival.name());
            goals.at_least(goal, &name, ratio(&table, mib.into(), Layer.name(), rival.name()));
        }
    }
    table.print_medians();
    table.print_ratios(Layer.name());
    Ok(())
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
