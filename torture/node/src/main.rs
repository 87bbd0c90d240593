//! One copy of a service that uses everything: SQL, a queue, keys, locks, shards, the port of etcd, and backups.

#[cfg(feature = "pages")]
mod driver;
mod holds;
mod lists;

use std::process::ExitCode;

use axum::routing::post;
use axum::{Json, Router};
use slimcluster_options::{Options, Program};
use slimcluster_queue::Queues;
use torture_node::ETCD;

fn main() -> ExitCode {
    let program = Program { name: "torture-node", about: "One node of the torture", first_steps: ".ci/torture\n" };
    slimcluster_options::run(program, serve)
}

#[tokio::main(worker_threads = 2)]
async fn serve(options: Options) -> slimcluster::Result<()> {
    #[cfg(feature = "pages")]
    let cluster = slimcluster_backup::start(options.builder()?).await?;
    #[cfg(not(feature = "pages"))]
    let cluster = options.builder()?.start().await?;

    let queues = Queues::attach(&cluster).await?;
    let db = lists::attach(&cluster).await?;
    let app = Router::new().merge(queues.api_router()).merge(cluster.ops_router()).merge(cluster.admin_router());
    #[cfg(feature = "pages")]
    let app = app.merge(driver::router(db.clone(), slimcluster_vfs::attach(&cluster, "file").await?));
    let app = app.route("/database", post(async move |Json(request)| Json(lists::transact(db, request).await)));
    holds::start(&cluster, &queues)?;
    let (http, etcd) = tokio::join!(cluster.serve(options.http, app), slimcluster_etcd::serve(&cluster, ETCD));
    http.and(etcd)
}
