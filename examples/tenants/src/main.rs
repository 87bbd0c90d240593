//! Recurring reminders, with a SQLite database for each tenant. A real service must also check who is asking.
//!
//! ```sh
//! curl -X PUT 127.0.0.1:8081/tenants/acme
//! curl --json '{"cron":"*/5 * * * * *","text":"stretch"}' 127.0.0.1:8082/t/acme/reminders
//! curl 127.0.0.1:8083/t/acme/inbox
//! curl -X DELETE 127.0.0.1:8081/tenants/acme
//! ```

#[cfg(test)]
mod tests;

use std::process::ExitCode;

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use axum::{Extension, Json, Router};
use serde::{Deserialize, Serialize};
use slimcluster::{BoxError, Cluster};
use slimcluster_options::{Options, Program};
use slimcluster_outbox::{Outboxes, sqlx_remove_schedule, sqlx_set_schedule};
use slimcluster_queue::{Job, Queues, Schedules};
use slimcluster_vfs::{DatabaseFile, http_status, sqlx_pool_options};
use sqlx::SqlitePool;

type Tenant = slimcluster_vfs::Tenant<SqlitePool>;
type Tenants = slimcluster_vfs::Tenants<SqlitePool>;

#[derive(Clone)]
struct App {
    tenants: Tenants,
    schedules: Schedules<Due>,
}

#[derive(Deserialize)]
struct NewReminder {
    cron: String,
    text: String,
}

/// The job of a reminder whose time has come.
#[derive(Serialize, Deserialize)]
struct Due {
    tenant: String,
    reminder: String,
}

async fn sign_up(app: State<App>, Path(name): Path<String>) -> Result<(), Error> {
    Ok(app.tenants.create(&name).await.map(drop)?)
}

/// This also ends the tenant's schedules.
async fn close(app: State<App>, Path(name): Path<String>) -> Result<(), Error> {
    Ok(app.tenants.remove(&name).await?)
}

/// The reminder and its schedule are one transaction.
async fn add(app: State<App>, tenant: Extension<Tenant>, new: Json<NewReminder>) -> Result<String, Error> {
    let mut tx = tenant.pool.begin_with("BEGIN IMMEDIATE").await?;
    let insert = sqlx::query_scalar("INSERT INTO reminders (text) VALUES (?) RETURNING id");
    let id: String = insert.bind(&new.text).fetch_one(&mut *tx).await?;
    let job = Due { tenant: tenant.name.clone(), reminder: id.clone() };
    sqlx_set_schedule!(&mut *tx, &app.schedules, &format!("{}/{id}", tenant.name), &new.cron, job).await?;
    tx.commit().await?;
    Ok(id)
}

async fn cancel(
    app: State<App>,
    tenant: Extension<Tenant>,
    Path((_, id)): Path<(String, String)>,
) -> Result<(), Error> {
    let mut tx = tenant.pool.begin_with("BEGIN IMMEDIATE").await?;
    sqlx::query("DELETE FROM reminders WHERE id = ?").bind(&id).execute(&mut *tx).await?;
    sqlx_remove_schedule!(&mut *tx, &app.schedules, &format!("{}/{id}", tenant.name)).await?;
    Ok(tx.commit().await?)
}

async fn inbox(tenant: Extension<Tenant>) -> Result<Json<Vec<String>>, Error> {
    Ok(Json(sqlx::query_scalar("SELECT text FROM inbox ORDER BY rowid").fetch_all(&tenant.pool).await?))
}

/// A job may run twice, so its id is the key of its row.
async fn remind(tenants: Tenants, job: Job<Due>) -> Result<(), BoxError> {
    let tenant = match tenants.open(&job.payload.tenant).await {
        Err(slimcluster_vfs::Error::NotFound { .. }) => return Ok(()),
        opened => opened?,
    };
    let insert = sqlx::query("INSERT OR IGNORE INTO inbox SELECT ?, text FROM reminders WHERE id = ?");
    insert.bind(job.id.to_string()).bind(&job.payload.reminder).execute(&tenant.pool).await?;
    Ok(())
}

struct Error(StatusCode, String);

impl<E: std::error::Error + 'static> From<E> for Error {
    fn from(error: E) -> Error {
        Error(http_status(&error), format!("{error}\n"))
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

async fn app(cluster: Cluster) -> Result<Router, BoxError> {
    let queues = Queues::attach(&cluster).await?;
    let outboxes = Outboxes::start(&queues)?;
    let connect = |db: &DatabaseFile| sqlx_pool_options!().max_connections(4).connect_lazy(&db.url());
    let migrate = move |tenant: Tenant| {
        let outboxes = outboxes.clone();
        async move {
            sqlx::migrate!().set_ignore_missing(true).run(&tenant.pool).await?;
            Ok::<_, BoxError>(outboxes.ready(&tenant.db).await?)
        }
    };
    let tenants = Tenants::attach(&cluster, "t-", connect, migrate).await?;

    let due = queues.queue("reminders")?;
    let app = App { tenants: tenants.clone(), schedules: due.stored_schedules() };
    let name_in_path = |request: &Request| request.uri().path().split('/').nth(2).map(str::to_owned);
    let router = Router::new()
        .route("/t/{name}/reminders", post(add))
        .route("/t/{name}/reminders/{id}", delete(cancel))
        .route("/t/{name}/inbox", get(inbox))
        .route_layer(tenants.layer(name_in_path))
        .route("/tenants/{name}", put(sign_up).delete(close))
        .merge(cluster.ops_router())
        .merge(cluster.admin_router())
        .with_state(app);
    due.work(8, move |job| {
        let tenants = tenants.clone();
        async move { Ok(remind(tenants, job).await?) }
    })?;
    Ok(router)
}

#[tokio::main]
async fn serve(options: Options) -> slimcluster::Result<()> {
    let cluster = options.builder()?.start().await?;
    cluster.serve_app(options.http, app(cluster.clone())).await
}

fn main() -> ExitCode {
    let program = Program {
        name: "tenants",
        about: "Recurring reminders, with a SQLite database for each tenant",
        first_steps: "tenants --help    every option of one node\n",
    };
    slimcluster_options::run(program, serve)
}
