//! The same transactions through rusqlite.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use rusqlite::{Connection, OptionalExtension as _, TransactionBehavior};
use slimcluster_sqlite::Database;
use slimcluster_vfs::{Cause, DatabaseFile};
use torture_node::{Answer, Begin, Outcome, Request, Step, Way};

use crate::lists::{APPEND, CREATE, READ, elements};

/// Connections stay through all faults, with their caches.
struct Pools {
    db: Database,
    file: DatabaseFile,
    idle: Mutex<BTreeMap<Way, Vec<Connection>>>,
}

pub fn router(db: Database, file: DatabaseFile) -> Router {
    let pools = Arc::new(Pools { db, file, idle: Mutex::default() });
    Router::new().route("/driver", post(transact)).route("/integrity", post(integrity)).with_state(pools)
}

async fn transact(State(pools): State<Arc<Pools>>, Json(request): Json<Request>) -> Json<Answer> {
    Json(pools.with_connection(request.way, |connection| run(connection, request)).await)
}

async fn integrity(State(pools): State<Arc<Pools>>, Json(way): Json<Way>) -> Json<Result<String, Outcome>> {
    Json(pools.with_connection(way, |db| db.query_row("PRAGMA integrity_check", [], |row| row.get(0))).await)
}

impl Pools {
    async fn with_connection<T>(
        &self,
        way: Way,
        work: impl FnOnce(&mut Connection) -> rusqlite::Result<T>,
    ) -> Result<T, Outcome> {
        let file = match way {
            Way::DriverOnFile => self.file.clone(),
            _ => self.db.file().await.map_err(|error| Outcome::NotCommitted(error.to_string()))?,
        };
        let idle = self.idle().entry(way).or_default().pop();
        let result = tokio::task::block_in_place(|| {
            let mut connection = idle.map_or_else(|| open(&file), Ok)?;
            let result = work(&mut connection);
            self.idle().entry(way).or_default().push(connection);
            result
        });
        result.map_err(|error| {
            match error.sqlite_error().and_then(|error| Cause::of_code(error.extended_code.into())) {
                Some(Cause::Unknown) => Outcome::Unknown("reported by the node".to_owned()),
                Some(cause) => Outcome::NotCommitted(format!("{cause:?}")),
                None => Outcome::unexpected(format!("{way:?}: {error:?}")),
            }
        })
    }

    fn idle(&self) -> MutexGuard<'_, BTreeMap<Way, Vec<Connection>>> {
        self.idle.lock().expect("no holder panics")
    }
}

fn open(file: &DatabaseFile) -> rusqlite::Result<Connection> {
    let connection = Connection::open(file.uri())?;
    connection.execute_batch(CREATE)?;
    Ok(connection)
}

fn run(connection: &mut Connection, Request { begin, steps, .. }: Request) -> rusqlite::Result<Vec<Step>> {
    let transaction = match begin {
        Begin::Plain => connection.transaction()?,
        Begin::Immediate => connection.transaction_with_behavior(TransactionBehavior::Immediate)?,
        Begin::Single => return run_steps(connection, steps),
    };
    let steps = run_steps(&transaction, steps)?;
    transaction.commit()?;
    Ok(steps)
}

fn run_steps(db: &Connection, mut steps: Vec<Step>) -> rusqlite::Result<Vec<Step>> {
    for step in &mut steps {
        match step {
            Step::Append(key, element) => drop(db.execute(APPEND, [*key, *element])?),
            Step::Read(key, list) => *list = elements(db.query_row(READ, [*key], |row| row.get(0)).optional()?),
        }
    }
    Ok(steps)
}
