//! Tenants that come and go. Each client writes its orders to a tenant of its own, and moves on to a new one from time
//! to time. It then removes its oldest tenant.

use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use rusqlite::Connection;
use slimcluster::{BoxError, Cluster};
use slimcluster_vfs::{DatabaseFile, Error, Tenant, Tenants};
use tokio::task::block_in_place;

use crate::Write;
use crate::sql::{SCHEMA, order};

const WRITES_PER_TENANT: u64 = 50;
const TENANTS_PER_CLIENT: u64 = 20;

/// The "pool" of a tenant is its address, and each request opens a connection.
type Shops = Tenants<String>;

pub async fn routes(cluster: &Cluster) -> Result<Router, BoxError> {
    let connect = |db: &DatabaseFile| Ok::<_, BoxError>(db.uri().to_string());
    let migrate = async |it: Tenant<String>| block_in_place(|| Connection::open(it.pool)?.execute_batch(SCHEMA));
    let shops = Tenants::attach(cluster, "t-", connect, migrate).await?;
    let write = async move |Path((client, number)): Write| {
        let stored = write(&shops, client, number).await;
        stored.map(Json).map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
    };
    Ok(Router::new().route("/{client}/{number}", post(write)))
}

/// Returns the highest number that was stored before. A client repeats a write that fails, so each step may repeat.
async fn write(shops: &Shops, client: u32, number: u64) -> Result<i64, BoxError> {
    let (turn, place) = ((number - 1) / WRITES_PER_TENANT, (number - 1) % WRITES_PER_TENANT);
    let name = |turn: u64| format!("{client}-{turn}");
    let store = async |turn: u64, number: u64| -> Result<i64, BoxError> {
        let shop = shops.open(&name(turn)).await?;
        Ok(block_in_place(|| order(&mut Connection::open(shop.pool)?, client, number.cast_signed()))?)
    };
    if place > 0 {
        return store(turn, number).await;
    }
    match shops.create(&name(turn)).await {
        Ok(_) | Err(Error::Exists { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    store(turn, number).await?;
    if let Some(oldest) = turn.checked_sub(TENANTS_PER_CLIENT) {
        match shops.remove(&name(oldest)).await {
            Ok(()) | Err(Error::NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    // The previous write is in the previous tenant. Repeating it changes nothing, and shows whether it was there.
    if turn == 0 { Ok(0) } else { store(turn - 1, number - 1).await }
}
