//! A service as users write it, with default settings. Its arguments select its parts, such as `jobs sql`.
//! `sql` must come last, because its migration waits for the cluster.
//!
//! Each client numbers its writes, and sends them to `POST /PART/CLIENT/NUMBER`. The answer is the highest number that
//! the part had stored before. So a lost write shows in the next answer, although old data is deleted.

mod machine;
mod sql;
#[cfg(feature = "tenants")]
mod tenants;

use axum::extract::Path;
use axum::routing::{get, post};
use axum::{Json, Router};
use slimcluster::prelude::*;
use slimcluster::{BoxError, Error, Result};
use slimcluster_queue::{Job, Queues};

use crate::machine::{Command, Profiles};

/// A client, and the number of its write.
type Write = Path<(u32, u64)>;

const SESSIONS_PER_CLIENT: u64 = 1_000;

#[tokio::main]
async fn main() -> std::result::Result<(), BoxError> {
    let cluster = slimcluster_backup::start(Cluster::from_env()?).await?;
    let mut app = cluster.ops_router().merge(cluster.admin_router());
    for part in std::env::args().skip(1) {
        let routes = match part.as_str() {
            "machine" => machines(&cluster, &part, 1).await?,
            "machines" => machines(&cluster, &part, 20).await?,
            "sql" => sql::routes(&cluster).await?,
            #[cfg(feature = "tenants")]
            "tenants" => tenants::routes(&cluster).await?,
            "jobs" => jobs(&cluster).await?,
            "keys" => keys(&cluster),
            _ => return Err(format!("{part:?} is no part: give machine, machines, sql, tenants, jobs or keys").into()),
        };
        app = app.nest(&format!("/{part}"), routes);
    }
    Ok(cluster.serve_app("127.0.0.1:8081", async { Ok(app) }).await?)
}

/// Each client writes to one machine, so most of twenty machines stay unchanged.
async fn machines(cluster: &Cluster, name: &str, count: usize) -> Result<Router> {
    let mut machines = Vec::new();
    for number in 0..count {
        machines.push(cluster.replicate::<Profiles>(&format!("{name}-{number}")).await?);
    }
    let all = machines.clone();
    let fill = async move |Path(profiles): Path<u64>| {
        for machine in all {
            for first in (0..profiles).step_by(1_000) {
                machine.submit(Command::Fill(first..profiles.min(first + 1_000))).await?;
            }
        }
        Ok::<_, Error>(Json(()))
    };
    let write = async move |Path((client, number)): Write| {
        machines[client as usize % count].submit(Command::Write { client, number }).await.map(Json)
    };
    Ok(Router::new().route("/fill/{profiles}", post(fill)).route("/{client}/{number}", post(write)))
}

/// A push has no number as its answer. `GET /jobs/CLIENT` says up to which number all jobs have run.
async fn jobs(cluster: &Cluster) -> Result<Router> {
    let queue = Queues::attach(cluster).await?.queue::<(u32, u64)>("jobs")?;
    let finished = cluster.replicate::<Profiles>("finished").await?;
    let recorder = finished.clone();
    queue.work(4, move |Job { payload: (client, number), .. }: Job<(u32, u64)>| {
        let recorder = recorder.clone();
        async move { Ok(recorder.submit(Command::Finish { client, number }).await.map(drop)?) }
    })?;
    let push = async move |Path(job): Write| Ok::<_, Error>(Json(queue.push(job).await.map(drop)?));
    let read = async move |Path(client): Path<u32>| finished.read(|state| state.last(client)).await.map(Json);
    Ok(Router::new().route("/{client}/{number}", post(push)).route("/{client}", get(read)))
}

fn keys(cluster: &Cluster) -> Router {
    let kv = cluster.kv();
    let write = async move |Path((client, number)): Write| {
        let key = format!("last/{client}");
        let entry = kv.get(&key).await?;
        let stored = entry.as_ref().and_then(|entry| entry.text().ok()?.parse().ok()).unwrap_or(0);
        let write = kv.put(&key, number.max(stored).to_string());
        // A write that has timed out may still arrive. The condition keeps it from undoing a later one.
        let write = if let Some(entry) = entry { write.if_revision(entry.revision) } else { write.if_absent() };
        write.put(&format!("sessions/{client}/{}", number % SESSIONS_PER_CLIENT), vec![7; 200]).await?;
        Ok::<_, Error>(Json(stored))
    };
    Router::new().route("/{client}/{number}", post(write))
}
