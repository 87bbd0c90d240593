//! One node. It runs each transaction once, and reports what sqlx has returned.

use std::io;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use slimcluster::IpTransport;
use slimcluster_options::Options;
use slimcluster_vfs::Cause;
use sqlx::{Executor as _, SqliteConnection, SqlitePool};

use crate::history::{Begin, Outcome, Step};
use crate::network::Gate;

/// The padding spreads the lists of one transaction over several pages.
const CREATE: &str = "CREATE TABLE IF NOT EXISTS lists (key INTEGER PRIMARY KEY, padding BLOB, elements TEXT NOT NULL)";
const APPEND: &str = "INSERT INTO lists VALUES (?1, randomblob(1950), ?2)
    ON CONFLICT (key) DO UPDATE SET elements = elements || ' ' || ?2";
const READ: &str = "SELECT elements FROM lists WHERE key = ?";

#[derive(Serialize, Deserialize)]
pub struct Request {
    pub begin: Begin,
    pub steps: Vec<Step>,
    pub is_local: bool,
}

/// The steps with the lists that they have read, or the failure.
pub type Answer = Result<Vec<Step>, Outcome>;

#[derive(Clone)]
struct Pools {
    linearizable: SqlitePool,
    local: SqlitePool,
}

#[tokio::main]
pub async fn serve(options: Options) -> slimcluster::Result<()> {
    let gate = Gate::default();
    let transport = gate.around(IpTransport::port(options.port).bind("127.0.0.1"));
    let cluster = options.builder()?.transport(transport).start().await?;
    let db = slimcluster_vfs::attach(&cluster, "lists").await?;
    let pool = |url: String| SqlitePool::connect_lazy(&url).map_err(io::Error::other);
    let pools = Pools { linearizable: pool(db.url())?, local: pool(db.local().url())? };
    pools.linearizable.execute(CREATE).await.map_err(io::Error::other)?;
    let app = Router::new()
        .route("/transactions", post(transact))
        .route("/integrity", get(integrity))
        .route("/cut/{cut}", post(move |Path(cut)| async move { gate.set(cut) }))
        .merge(cluster.ops_router())
        .with_state(pools);
    cluster.serve(options.http, app).await
}

async fn integrity(State(pools): State<Pools>) -> String {
    let verdict = sqlx::query_scalar("PRAGMA integrity_check").fetch_one(&pools.linearizable).await;
    verdict.unwrap_or_else(|error| error.to_string())
}

async fn transact(State(pools): State<Pools>, body: String) -> Json<Answer> {
    Json(match serde_json::from_str(&body) {
        Ok(request) => run(&pools, request).await.map_err(|error| outcome(&error)),
        Err(error) => Err(Outcome::Unexpected(error.to_string())),
    })
}

async fn run(pools: &Pools, Request { begin, steps, is_local }: Request) -> sqlx::Result<Vec<Step>> {
    let pool = if is_local { &pools.local } else { &pools.linearizable };
    let mut transaction = match begin {
        Begin::Plain => pool.begin().await?,
        Begin::Immediate => pool.begin_with("BEGIN IMMEDIATE").await?,
        Begin::Single => return run_steps(&mut *pool.acquire().await?, steps).await,
    };
    let steps = run_steps(&mut transaction, steps).await?;
    transaction.commit().await?;
    Ok(steps)
}

async fn run_steps(db: &mut SqliteConnection, mut steps: Vec<Step>) -> sqlx::Result<Vec<Step>> {
    for step in &mut steps {
        match step {
            Step::Append(key, element) => {
                db.execute(sqlx::query(APPEND).bind(*key).bind(*element)).await?;
            }
            Step::Read(key, list) => {
                let text: Option<String> = sqlx::query_scalar(READ).bind(*key).fetch_optional(&mut *db).await?;
                let elements: Result<_, _> = text.unwrap_or_default().split_whitespace().map(str::parse).collect();
                *list = elements.map_err(sqlx::Error::decode)?;
            }
        }
    }
    Ok(steps)
}

fn outcome(error: &sqlx::Error) -> Outcome {
    match error.as_database_error().and_then(|error| Cause::of_code(error.code()?.parse().ok()?)) {
        Some(Cause::Unknown) => Outcome::Unknown("reported by the node".to_owned()),
        Some(cause) => Outcome::NotCommitted(format!("{cause:?}")),
        None => Outcome::Unexpected(error.to_string()),
    }
}
