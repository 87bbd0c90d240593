//! An ordinary sqlx service on SQLite. Three nodes share the database, and survive the loss of any one node.
//!
//! ```sh
//! curl -d '{"from":0,"to":1,"amount":30,"tag":"rent"}' 127.0.0.1:8081/transfers
//! curl 127.0.0.1:8082/accounts
//! curl 127.0.0.1:8083/transfers
//! ```
//!
//! A transfer answers 200, 400 (too little, or a wrong request), 503 (not committed) or 504 (perhaps committed).

use std::num::NonZeroU32;
use std::process::ExitCode;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, routing::get};
use serde::{Deserialize, Serialize};
use slimcluster::{BoxError, Cluster};
use slimcluster_options::{Options, Program};
use slimcluster_vfs::Cause;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous};
use sqlx::{SqliteConnection, SqlitePool};

#[derive(Serialize, sqlx::FromRow)]
struct Account {
    id: i64,
    amount: i64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Transfer {
    from: i64,
    to: i64,
    amount: NonZeroU32,
    tag: String,
}

async fn accounts(State(pool): State<SqlitePool>) -> Result<Json<Vec<Account>>, Error> {
    Ok(Json(sqlx::query_as("SELECT id, amount FROM accounts ORDER BY id").fetch_all(&pool).await?))
}

async fn tags(State(pool): State<SqlitePool>) -> Result<Json<Vec<String>>, Error> {
    Ok(Json(sqlx::query_scalar("SELECT tag FROM transfers ORDER BY id").fetch_all(&pool).await?))
}

async fn transfer(State(pool): State<SqlitePool>, body: Bytes) -> Result<(), Error> {
    // Unlike the extractor `Json`, this accepts any content type. So a plain `curl -d` works.
    let Transfer { from, to, amount, tag } = serde_json::from_slice(&body).map_err(|error| {
        Error::Refused(format!(r#"the body must be like {{"from":0,"to":1,"amount":30,"tag":"rent"}}: {error}"#))
    })?;
    let amount = i64::from(amount.get());

    // As on a local file, IMMEDIATE waits for other writers. A plain BEGIN would fail if one commits after our read.
    let mut transaction = pool.begin_with("BEGIN IMMEDIATE").await?;
    add(&mut transaction, from, -amount).await?;
    add(&mut transaction, to, amount).await?;
    let insert = sqlx::query("INSERT INTO transfers (payer, payee, amount, tag) VALUES (?, ?, ?, ?)");
    insert.bind(from).bind(to).bind(amount).bind(tag).execute(&mut *transaction).await?;
    Ok(transaction.commit().await?)
}

async fn add(db: &mut SqliteConnection, id: i64, change: i64) -> Result<(), Error> {
    let found = sqlx::query_scalar("SELECT amount FROM accounts WHERE id = ?").bind(id).fetch_optional(&mut *db);
    let amount: i64 = found.await?.ok_or_else(|| Error::Refused(format!("there is no account {id}")))?;
    if amount + change < 0 {
        return Err(Error::Refused(format!("account {id} has too little: {amount}")));
    }
    sqlx::query("UPDATE accounts SET amount = ? WHERE id = ?").bind(amount + change).bind(id).execute(db).await?;
    Ok(())
}

enum Error {
    Refused(String),
    NotCommitted(String),
    MaybeCommitted(String),
}

impl From<sqlx::Error> for Error {
    fn from(error: sqlx::Error) -> Error {
        match error.as_database_error().and_then(|error| Cause::of_code(error.code()?.parse().ok()?)) {
            Some(cause @ Cause::Unknown) => Error::MaybeCommitted(cause.to_string()),
            Some(cause) => Error::NotCommitted(cause.to_string()),
            None => Error::NotCommitted(error.to_string()),
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let (status, outcome, reason) = match self {
            Error::Refused(reason) => (StatusCode::BAD_REQUEST, "not-applied", reason),
            Error::NotCommitted(reason) => (StatusCode::SERVICE_UNAVAILABLE, "not-applied", reason),
            Error::MaybeCommitted(reason) => (StatusCode::GATEWAY_TIMEOUT, "unknown", reason),
        };
        (status, [("slimcluster-outcome", outcome)], reason + "\n").into_response()
    }
}

async fn app(cluster: &Cluster) -> Result<Router, BoxError> {
    let db = slimcluster_vfs::attach(cluster, "bank").await?.per_request();
    // These options are the same for a local file.
    let options = db.url().parse::<SqliteConnectOptions>()?.create_if_missing(true).foreign_keys(true);
    let options = options.journal_mode(SqliteJournalMode::Wal).synchronous(SqliteSynchronous::Normal);
    let pool = slimcluster_vfs::sqlx_pool_options!().max_connections(32).connect_lazy_with(options);
    db.migrate(sqlx::migrate!().set_ignore_missing(true).run(&pool)).await??;
    Ok(Router::new()
        .route("/accounts", get(accounts))
        .route("/transfers", get(tags).post(transfer))
        // Each request catches up once, and transfers run on the leader.
        .layer(db.confirm_layer())
        .merge(cluster.ops_router())
        .merge(cluster.admin_router())
        .with_state(pool))
}

#[tokio::main]
async fn serve(options: Options) -> slimcluster::Result<()> {
    let cluster = options.builder()?.start().await?;
    cluster.serve_app(options.http, app(&cluster)).await
}

fn main() -> ExitCode {
    let program = Program {
        name: "bank",
        about: "Accounts and transfers in a SQLite database that several nodes keep together",
        first_steps: "bank --help    every option of one node\n",
    };
    slimcluster_options::run(program, serve)
}
