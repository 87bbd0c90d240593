//! A node for services in other languages. They use it over HTTP, or with a client of etcd.

use axum::Router;
use axum::http::StatusCode;
use slimcluster::{ClusterBuilder, StartError};
use slimcluster_options::Options;
use slimcluster_queue::Queues;

use crate::etcd::Port;

#[tokio::main]
pub async fn serve(
    options: Options,
    requires_token: bool,
    build: Option<String>,
    etcd: Port,
) -> slimcluster::Result<()> {
    // Bind first, because a node that has joined would have to leave again.
    let etcd = etcd.bind(requires_token).map_err(of_etcd)?;
    let builder = build.into_iter().fold(options.builder()?, ClusterBuilder::build_name);
    // Without the flag, the variable may still say no explicitly.
    let cluster =
        if requires_token { builder.require_token(true) } else { builder }.start().await.map_err(with_variable)?;
    // An agent without consensus has no queues.
    let api = if cluster.has_consensus() { Queues::attach(&cluster).await?.api_router() } else { cluster.api_router() };
    let unknown =
        || async { (StatusCode::NOT_FOUND, "this path does not exist: GET /v1/openapi.json lists the routes\n") };
    let app = Router::new().merge(api).merge(cluster.ops_router()).merge(cluster.admin_router());
    let etcd = async {
        match etcd {
            Some(server) => server.serve(&cluster).await,
            None => slimcluster_etcd::attach_when_used(&cluster).await,
        }
    };
    let (http, etcd) = tokio::join!(cluster.serve(options.http, app.fallback(unknown)), etcd);
    http.and(etcd)
}

fn of_etcd(error: StartError) -> StartError {
    let StartError::Address { address, problem } = error else { return with_variable(error) };
    StartError::Address { address, problem: format!("{problem}. The address comes from SLIMCLUSTER_ETCD") }
}

/// Names the agent's own settings by their variables. [`Options::serve`] prints the option if the user has typed it.
fn with_variable(error: StartError) -> StartError {
    let StartError::Option { option, value, problem } = error else { return error };
    let option = match option {
        "build_name" => "SLIMCLUSTER_BUILD",
        "the URL for etcd" => "SLIMCLUSTER_ETCD_ADVERTISE",
        "the certificate" => "SLIMCLUSTER_ETCD_CERT",
        "the private key" => "SLIMCLUSTER_ETCD_KEY",
        "the client CA" => "SLIMCLUSTER_ETCD_CLIENT_CA",
        "the user of etcd" => "SLIMCLUSTER_ETCD_USER",
        "the size of etcd's store" => "SLIMCLUSTER_ETCD_BYTES_MAX",
        other => other,
    };
    StartError::Option { option, value, problem }
}
