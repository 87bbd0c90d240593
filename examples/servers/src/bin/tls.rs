use std::env::var;
use std::net::SocketAddr;

use axum::{Router, extract::State, routing::put};
use axum_server::{Handle, tls_rustls::RustlsConfig};
use slimcluster::{BoxError, Cluster};

async fn save(State(cluster): State<Cluster>, note: String) -> slimcluster::Result<String> {
    Ok(format!("saved as {}\n", cluster.kv().put("note", note).await?))
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let address: SocketAddr = var("ADDRESS").or(var("SLIMCLUSTER_HTTP")).unwrap_or("127.0.0.1:8443".into()).parse()?;
    let tls = RustlsConfig::from_pem_file("cert.pem", "key.pem").await;
    let tls = tls.map_err(|error| format!("cert.pem and key.pem: {error}"))?;
    let cluster = Cluster::from_env()?.start().await?;
    cluster.serve_ops(var("OPS_ADDRESS").unwrap_or("127.0.0.1:9090".into()), cluster.admin_router()).await?;
    let app = Router::new().route("/note", put(save)).merge(cluster.health_router()).with_state(cluster.clone());

    let handle = Handle::new();
    let stopping = cluster.stopping();
    let server = axum_server::bind_rustls(address, tls).handle(handle.clone());
    tokio::spawn(async move {
        stopping.await;
        handle.graceful_shutdown(None);
    });
    Ok(cluster.serve_with(server.serve(app.into_make_service_with_connect_info::<SocketAddr>())).await?)
}
