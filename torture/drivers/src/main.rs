//! `torture-node`, which runs two of three transactions on its file through sqlx and diesel.

#[path = "../../node/src/driver.rs"]
#[allow(clippy::useless_conversion, reason = "the code of an error is no plain number in later versions of rusqlite")]
mod driver;
#[path = "../../node/src/holds.rs"]
mod holds;
#[path = "../../node/src/lists.rs"]
mod lists;
mod per_request;
mod requests;
mod with_diesel;
mod with_sqlx;

use std::process::ExitCode;

use axum::middleware::from_fn_with_state;
use axum::routing::post;
use axum::{Json, Router};
use slimcluster_options::{Options, Program};
use slimcluster_queue::Queues;
use torture_node::{ETCD, LAYER};

fn main() -> ExitCode {
    let program = Program { name: "torture-drivers", about: "One node of the torture", first_steps: ".ci/torture\n" };
    slimcluster_options::run(program, serve)
}

#[tokio::main(worker_threads = 2)]
async fn serve(options: Options) -> slimcluster::Result<()> {
    let cluster = slimcluster_backup::start(options.builder()?).await?;
    let queues = Queues::attach(&cluster).await?;
    let db = lists::attach(&cluster).await?;
    let file = slimcluster_vfs::attach(&cluster, "file").await?;
    let has_layer = std::env::var_os(LAYER).is_some();
    let file = if has_layer { file.per_request() } else { file };
    let drivers = from_fn_with_state(requests::Drivers::start(&cluster, &file), requests::take_some);
    let app = Router::new().merge(queues.api_router()).merge(cluster.ops_router()).merge(cluster.admin_router());
    let routes = driver::router(db.clone(), file.clone()).route_layer(drivers);
    let app = app.merge(if has_layer { per_request::serve(routes, &cluster, file).await? } else { routes });
    let app = app.route("/database", post(async move |Json(request)| Json(lists::transact(db, request).await)));
    holds::start(&cluster, &queues)?;
    let (http, etcd) = tokio::join!(cluster.serve(options.http, app), slimcluster_etcd::serve(&cluster, ETCD));
    http.and(etcd)
}
