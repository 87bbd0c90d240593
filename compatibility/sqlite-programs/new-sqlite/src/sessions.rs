//! A text in a session. The middleware of `tower-sessions` and its store do all work on the database.

use axum::{Json, Router, routing::get};
use tower_sessions::{Session, SessionManagerLayer};
use tower_sessions_sqlx_store::SqliteStore;

use crate::node::{Answer, Result, failed};

pub async fn router(url: &str) -> Result<Router> {
    let store = SqliteStore::new(sqlx::SqlitePool::connect(url).await?);
    store.migrate().await?;
    Ok(Router::new().route("/text", get(read).post(write)).layer(SessionManagerLayer::new(store)))
}

async fn write(session: Session, Json(text): Json<String>) -> Answer<()> {
    session.insert("text", text).await.map(Json).map_err(failed)
}

async fn read(session: Session) -> Answer<Option<String>> {
    session.get("text").await.map(Json).map_err(failed)
}
