//! The row `outbox`: each transaction adds a row and a job, beside a job table in PostgreSQL.
//!
//! The first copy has the clients and the worker. A job does no work, and a slice lasts until all its jobs have run.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use slimcluster_outbox::Outbox;
use slimcluster_queue::{Job, Queue, Queues};
use slimcluster_vfs::DatabaseFile;
use sqlx::{Connection as _, PgConnection};
use tokio::time::sleep;

use crate::cluster::Result;
use crate::cluster::System::{Confirmed, Earlier, Leader, Postgresql};
use crate::goals::Goals;
use crate::load::Workload;
use crate::node::Order;
use crate::slices::THROUGHPUT;
use crate::{Plan, rows};

const BATCH: usize = 128;
const PAYLOAD_BYTES: usize = 100;
/// PostgreSQL's worker pauses after a batch that was not full, as in `bench queue`.
const POLL: Duration = Duration::from_millis(10);
const CREATE_JOBS: &str = "CREATE TABLE jobs (id bigserial PRIMARY KEY, payload text NOT NULL)";
const CLAIM: &str = "DELETE FROM jobs WHERE id = ANY(ARRAY(SELECT id FROM jobs ORDER BY id LIMIT $1 \
                     FOR UPDATE SKIP LOCKED)) RETURNING payload";

/// Only set if this copy is a node.
static QUEUE: OnceLock<Queue<String>> = OnceLock::new();
/// The jobs that the worker of this copy has run, and that `drain` has not counted yet.
static FINISHED: AtomicU64 = AtomicU64::new(0);

pub async fn run(plan: &Plan, goals: &mut Goals) -> Result<()> {
    let mut clusters = rows::start_all(plan, &[Confirmed, Leader, Earlier, Postgresql], "").await?;
    for (system, cluster) in &mut clusters {
        for (place, copy) in cluster.copies.iter_mut().enumerate().rev() {
            copy.order::<()>(&Order::StartJobs { has_worker: place == 0 })?;
        }
        if *system == Confirmed {
            cluster.order::<()>(1, &Order::Confirm)?;
        }
    }
    for &count in &plan.connections {
        let slices = rows::in_slices(plan, &mut clusters, count, Workload::WithJob)?;
        let load = format!("a row and its job, {count} clients");
        for own in [Confirmed, Leader].map(|system| system.name()) {
            slices.print(&load, own);
            let figure = slices.ratio(THROUGHPUT, own, Postgresql.name());
            goals.at_least(if count == 1 { 1.2 } else { 2.0 }, &format!("{load}, {own} / PostgreSQL"), figure);
        }
    }
    Ok(())
}

/// Without a node, the jobs are in the PostgreSQL at `url`.
pub async fn start(node: Option<&(slimcluster::Cluster, DatabaseFile)>, url: &str, has_worker: bool) -> Result<()> {
    if let Some((cluster, db)) = node {
        let queues = Queues::attach(cluster).await?;
        let outbox = Outbox::start_on_file(db, &queues)?;
        let queue = queues.queue("mails")?;
        if has_worker {
            outbox.ready().await?;
            let finish = |_: Job<String>| async {
                FINISHED.fetch_add(1, Relaxed);
                Ok(())
            };
            queue.work(BATCH as u32, finish)?;
        }
        QUEUE.get_or_init(|| queue);
    } else if has_worker {
        let mut db = PgConnection::connect(url).await?;
        sqlx::query(CREATE_JOBS).execute(&mut db).await?;
        tokio::spawn(async move {
            while let Ok(jobs) = sqlx::query(CLAIM).bind(BATCH as i64).fetch_all(&mut db).await {
                FINISHED.fetch_add(jobs.len() as u64, Relaxed);
                if jobs.len() < BATCH {
                    sleep(POLL).await;
                }
            }
        });
    }
    Ok(())
}

/// The statement that adds a job, and its parameter.
pub fn push() -> sqlx::Result<(&'static str, String)> {
    let payload = "x".repeat(PAYLOAD_BYTES);
    let Some(queue) = QUEUE.get() else { return Ok(("INSERT INTO jobs (payload) VALUES ($1)", payload)) };
    Ok((slimcluster_outbox::INSERT, slimcluster_outbox::param(queue, payload).map_err(sqlx::Error::config)?))
}

/// Waits until this many further jobs have run. Returns the time of that wait.
pub async fn drain(jobs: u64) -> Result<Duration> {
    let began = Instant::now();
    while FINISHED.load(Relaxed) < jobs {
        if began.elapsed() > Duration::from_secs(60) {
            return Err("some jobs have not run after 60 s".into());
        }
        sleep(Duration::from_millis(1)).await;
    }
    FINISHED.fetch_sub(jobs, Relaxed);
    Ok(began.elapsed())
}
