//! A SQLite database that three nodes share. It survives the loss of any one node.
//!
//! ```sh
//! curl -d '{"statements":[{"sql":"CREATE TABLE items (name TEXT)"}]}' 127.0.0.1:8081/sql/execute
//! curl -d '{"statements":[{"sql":"INSERT INTO items VALUES (?)","params":["tea"]}]}' 127.0.0.1:8081/sql/execute
//! curl -d '{"sql":"SELECT * FROM items"}' '127.0.0.1:8082/sql/query?consistency=local'
//! ```
//!
//! All statements of one request are one transaction. `/sql/query?consistency=local` asks no other node. An error of
//! SQL is a 400.

use std::process::ExitCode;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, RawQuery, State};
use axum::http::StatusCode;
use axum::response::Result;
use axum::{Json, Router, routing::post};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use slimcluster_options::{Options, Program};
use slimcluster_sqlite::{Database, Executed, Rows, Statement};

/// Each request is read into memory.
const BODY_BYTES_MAX: usize = 8 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Transaction {
    statements: Vec<Statement>,
}

#[derive(Serialize)]
struct Results {
    results: Vec<Outcome>,
}

#[derive(Serialize)]
struct Outcome {
    changes: u64,
    last_insert_rowid: i64,
    #[serde(flatten)]
    returned: Rows,
}

impl From<Executed> for Outcome {
    fn from(Executed { changes, last_insert_rowid, returned, .. }: Executed) -> Self {
        Outcome { changes, last_insert_rowid, returned }
    }
}

// An error of the database becomes a 400 (wrong SQL), a 503 (certainly not applied) or a 504 (perhaps applied).
async fn execute(State(db): State<Database>, RawQuery(options): RawQuery, body: Bytes) -> Result<Json<Results>> {
    let Transaction { statements } = parse(&body, r#"{"statements":[{"sql":"..","params":[..]}]}"#)?;
    let results = with_consistency(db, options)?.transaction(statements).await?;
    Ok(Json(Results { results: results.into_iter().map(Outcome::from).collect() }))
}

async fn query(State(db): State<Database>, RawQuery(options): RawQuery, body: Bytes) -> Result<Json<Rows>> {
    let Statement { sql, params, .. } = parse(&body, r#"{"sql":"..","params":[..]}"#)?;
    Ok(Json(with_consistency(db, options)?.query_rows(&sql, params).await?))
}

/// The answer to a wrong request, with one sentence that says what is wrong.
type Refusal = (StatusCode, String);

/// Unlike the extractor `Json`, this accepts any content type. So a plain `curl -d` works.
fn parse<T: DeserializeOwned>(body: &[u8], form: &str) -> Result<T, Refusal> {
    serde_json::from_slice(body)
        .map_err(|error| (StatusCode::BAD_REQUEST, format!("the body must be {form}: {error}\n")))
}

/// The consistency only affects queries. A write always needs a majority.
fn with_consistency(db: Database, options: Option<String>) -> Result<Database, Refusal> {
    match options.as_deref() {
        None | Some("" | "consistency=linearizable") => Ok(db),
        Some("consistency=local") => Ok(db.local()),
        Some(_) => {
            Err((StatusCode::BAD_REQUEST, "the only option is ?consistency= with linearizable or local\n".into()))
        }
    }
}

#[tokio::main]
async fn serve(options: Options) -> slimcluster::Result<()> {
    let cluster = slimcluster_backup::start(options.builder()?).await?;
    let db = Database::builder("main").attach(&cluster).await?;
    let app = Router::new()
        .route("/sql/execute", post(execute))
        .route("/sql/query", post(query))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .merge(cluster.ops_router())
        .merge(cluster.admin_router())
        .with_state(db);
    cluster.serve(options.http, app).await
}

fn main() -> ExitCode {
    let program = Program {
        name: "sql",
        about: "A SQLite database that several nodes keep together",
        first_steps: "sql --help    every option of one node\n",
    };
    slimcluster_options::run(program, serve)
}
