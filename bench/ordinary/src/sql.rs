//! A table of recent orders, through rusqlite and the middleware. Each request is one transaction with a plain `BEGIN`.

use std::sync::{Arc, Mutex, PoisonError};

use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use rusqlite::Connection;
use slimcluster::{BoxError, Cluster};
use tokio::task::block_in_place;

use crate::Write;

pub const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS orders (client, number, receipt, UNIQUE (client, number))";
const KEPT_ORDERS: i64 = 2_000;

pub async fn routes(cluster: &Cluster) -> Result<Router, BoxError> {
    let db = slimcluster_vfs::attach(cluster, "shop").await?;
    let uri = db.uri().to_string();
    db.migrate(async { block_in_place(|| Connection::open(&uri)?.execute_batch(SCHEMA)) }).await??;
    let pool: Arc<Mutex<Vec<Connection>>> = Arc::default();
    let write = async move |Path((client, number)): Write| {
        let idle = || pool.lock().unwrap_or_else(PoisonError::into_inner);
        let stored = block_in_place(|| {
            let connection = idle().pop();
            let mut connection = connection.map_or_else(|| Connection::open(&uri), Ok)?;
            let stored = order(&mut connection, client, number.cast_signed());
            idle().push(connection);
            stored
        });
        stored.map(Json).map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
    };
    Ok(Router::new().route("/{client}/{number}", post(write)).layer(db.confirm_layer()))
}

pub fn order(connection: &mut Connection, client: u32, number: i64) -> rusqlite::Result<i64> {
    let transaction = connection.transaction()?;
    let highest = "SELECT coalesce(max(number), 0) FROM orders WHERE client = ?";
    let stored = transaction.query_row(highest, [client], |row| row.get(0))?;
    transaction.execute("INSERT OR IGNORE INTO orders VALUES (?, ?, randomblob(2000))", (client, number))?;
    transaction.execute("DELETE FROM orders WHERE client = ? AND number < ?", (client, number - KEPT_ORDERS))?;
    transaction.commit().map(|()| stored)
}
