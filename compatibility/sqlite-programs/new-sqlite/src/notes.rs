//! A minimal service on diesel with r2d2 and migrations. `old-sqlite` has the same service on sea-orm.

use axum::{Json, Router, extract::State, routing::get};
use diesel::connection::SimpleConnection;
use diesel::prelude::*;
use diesel::r2d2::{self, ConnectionManager, CustomizeConnection};
use diesel_migrations::{EmbeddedMigrations, MigrationHarness, embed_migrations};
use tokio::task::block_in_place;

use crate::node::{Answer, Result, failed};

type Pool = r2d2::Pool<ConnectionManager<SqliteConnection>>;

const MIGRATIONS: EmbeddedMigrations = embed_migrations!();

diesel::table! {
    notes (text) {
        text -> Text,
    }
}

pub fn router(uri: &str) -> Result<Router> {
    let pool = Pool::builder().connection_customizer(Box::new(BusyTimeout)).build(ConnectionManager::new(uri))?;
    pool.get()?.run_pending_migrations(MIGRATIONS)?;
    Ok(Router::new().route("/notes", get(list).post(add)).with_state(pool))
}

/// Lets a writer wait for another one. diesel sets no timeout, so a pool on a plain file needs this, too.
#[derive(Debug)]
struct BusyTimeout;

impl CustomizeConnection<SqliteConnection, r2d2::Error> for BusyTimeout {
    fn on_acquire(&self, connection: &mut SqliteConnection) -> std::result::Result<(), r2d2::Error> {
        connection.batch_execute("PRAGMA busy_timeout = 5000").map_err(r2d2::Error::QueryError)
    }
}

async fn add(State(pool): State<Pool>, Json(text): Json<String>) -> Answer<usize> {
    let insert = diesel::insert_into(notes::table).values(notes::text.eq(text));
    block_in_place(|| insert.execute(&mut pool.get().map_err(failed)?).map(Json).map_err(failed))
}

async fn list(State(pool): State<Pool>) -> Answer<Vec<String>> {
    let select = notes::table.select(notes::text);
    block_in_place(|| select.load(&mut pool.get().map_err(failed)?).map(Json).map_err(failed))
}
