//! The node inside each copy, and the routes with which a trial inspects it. Both workspaces compile this file.

use std::env;

use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router, extract::State};
use slimcluster::Cluster;
use slimcluster_vfs::DatabaseFile;
use sqlx::{Connection, SqliteConnection};
use tokio::net::TcpListener;

pub type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
pub type Answer<T> = std::result::Result<Json<T>, (StatusCode, String)>;

/// Starts the node that the `SLIMCLUSTER_` variables describe, and attaches the database.
pub async fn start() -> Result<DatabaseFile> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let cluster = Cluster::from_env()?.start().await?;
    let db = slimcluster_vfs::attach(&cluster, "main").await?;
    let inspection = Router::new()
        .route("/leader", get(move || async move { Json(cluster.leader().map(|leader| leader.name)) }))
        .route("/version", get(|State(db)| query(db, "SELECT sqlite_version()")))
        .route("/integrity", get(|State(db)| query(db, "PRAGMA integrity_check")))
        .route("/export", post(export))
        .with_state(db.clone());
    let listener = TcpListener::bind(env::var("INSPECTION_ADDR")?).await?;
    tokio::spawn(axum::serve(listener, inspection).into_future());
    Ok(db)
}

/// Serves the routes of the program.
pub async fn serve(app: Router) -> Result {
    Ok(axum::serve(TcpListener::bind(env::var("HTTP_ADDR")?).await?, app).await?)
}

pub fn failed(error: impl ToString) -> (StatusCode, String) {
    (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}

async fn query(db: DatabaseFile, sql: &'static str) -> Answer<Vec<String>> {
    let mut connection = SqliteConnection::connect(&db.url()).await.map_err(failed)?;
    sqlx::query_scalar(sql).fetch_all(&mut connection).await.map(Json).map_err(failed)
}

async fn export(State(db): State<DatabaseFile>, Json(path): Json<String>) -> Answer<()> {
    db.export(path).await.map_err(failed)?;
    Ok(Json(()))
}
