use std::env::var;

use actix_web::error::ErrorInternalServerError;
use actix_web::{App, HttpResponse, HttpServer, web};
use slimcluster::Cluster;

async fn save(cluster: web::Data<Cluster>, note: String) -> actix_web::Result<String> {
    let revision = cluster.kv().put("note", note).await.map_err(ErrorInternalServerError)?;
    Ok(format!("saved as {revision}\n"))
}

async fn ready(cluster: web::Data<Cluster>) -> HttpResponse {
    match cluster.why_not_ready() {
        None => HttpResponse::Ok().body("ok"),
        Some(reason) => HttpResponse::ServiceUnavailable().body(reason),
    }
}

#[tokio::main]
async fn main() -> slimcluster::Result<()> {
    let cluster = Cluster::from_env()?.start().await?;
    cluster.serve_ops(var("OPS_ADDRESS").unwrap_or("127.0.0.1:9090".into()), cluster.admin_router()).await?;
    let data = web::Data::new(cluster.clone());
    let app = move || {
        App::new().app_data(data.clone()).route("/note", web::put().to(save)).route("/readyz", web::get().to(ready))
    };
    let server = HttpServer::new(app)
        .shutdown_signal(cluster.stopping()) // instead of the signal handlers of actix-web
        .bind(var("ADDRESS").or(var("SLIMCLUSTER_HTTP")).unwrap_or("127.0.0.1:8081".into()))?;
    cluster.serve_with(server.run()).await
}
