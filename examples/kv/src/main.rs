//! A key-value store that three nodes share. It survives the loss of any one node.
//!
//! ```sh
//! curl -X PUT --data-binary 'hello' http://127.0.0.1:8081/kv/greeting     # {"index":6}
//! curl http://127.0.0.1:8081/kv/greeting                                  # hello
//! ```
//!
//! Keys and values are any bytes: up to 512 for a key, which is percent-encoded, and 1 MiB for a value.
//!
//! * `GET /kv/{key}` gives the value, or 404. `?consistency=local` asks no other node, so the value may be old.
//!   `?consistency=lease` saves a round trip, and needs `--leases`.
//! * `PUT` and `DELETE` give the position of the change in the log.
//! * `POST /kv/{key}/cas?expect=VALUE` or `?absent=true` changes the value only if the present one is as expected.
//!   Otherwise it gives 409 with the present value, or with the header `kv-absent: true`.

mod request;

use std::collections::BTreeMap;
use std::process::ExitCode;

use axum::extract::{RawQuery, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response, Result};
use axum::{Json, Router, routing};
use bytes::Bytes;
use request::{Expected, Key, Value};
use serde::{Deserialize, Serialize};
use serde_json::json;
use slimcluster::MessagePack;
use slimcluster::prelude::*;
use slimcluster_options::{Options, Program};

// 1. The state and its commands. Saved states must be equal on all nodes, so the map is sorted. `Bytes` are cheap to
//    clone and to save; a `Vec<u8>` is written byte by byte.
#[derive(Default, Serialize, Deserialize)]
struct Store(BTreeMap<Bytes, Bytes>);

#[derive(Serialize, Deserialize)]
enum Command {
    Put {
        key: Bytes,
        value: Bytes,
    },
    Delete {
        key: Bytes,
    },
    /// Puts the value if the present one is `expected`. `None` means that there is none.
    CompareAndSet {
        key: Bytes,
        expected: Option<Bytes>,
        value: Bytes,
    },
}

impl StateMachine for Store {
    type Command = Command;
    /// The position of the change in the log, or the present value if it was not the expected one.
    type Reply = std::result::Result<u64, Option<Bytes>>;

    fn apply(&mut self, cx: &ApplyContext, command: Command) -> Self::Reply {
        match command {
            Command::CompareAndSet { key, expected, .. } if self.0.get(&key) != expected.as_ref() => {
                return Err(self.0.get(&key).cloned());
            }
            Command::Put { key, value } | Command::CompareAndSet { key, value, .. } => self.0.insert(key, value),
            Command::Delete { key } => self.0.remove(&key),
        };
        Ok(cx.recovery_base() + cx.index().0)
    }

    /// A copy of the map shares the values. So commands continue while the state is saved.
    fn frozen(&self) -> Option<Self> {
        Some(Store(self.0.clone()))
    }
}

// 2. The handlers. An error of `submit` or `read` becomes a 503 (certainly not applied) or a 504 (perhaps applied).
async fn get(State(store): State<Replicated<Store>>, Key(key): Key, RawQuery(query): RawQuery) -> Result<Response> {
    let find = |store: &Store| store.0.get(&key).cloned();
    let value = match query.as_deref() {
        None | Some("" | "consistency=linearizable") => store.read(find).await?,
        Some("consistency=lease") => store.read_leased(find).await?,
        Some("consistency=local") => store.read_local(find)?,
        Some(_) => {
            return Err(request::refused("the query is ?consistency= with linearizable, lease or local").into());
        }
    };
    Ok(value.ok_or(StatusCode::NOT_FOUND).into_response())
}

async fn put(State(store): State<Replicated<Store>>, Key(key): Key, Value(value): Value) -> Result<Response> {
    submit(store, Command::Put { key, value }).await
}

async fn delete(State(store): State<Replicated<Store>>, Key(key): Key) -> Result<Response> {
    submit(store, Command::Delete { key }).await
}

async fn compare_and_set(
    State(store): State<Replicated<Store>>,
    Key(key): Key,
    Expected(expected): Expected,
    Value(value): Value,
) -> Result<Response> {
    submit(store, Command::CompareAndSet { key, expected, value }).await
}

async fn submit(store: Replicated<Store>, command: Command) -> Result<Response> {
    Ok(match store.submit(command).await? {
        Ok(index) => Json(json!({ "index": index })).into_response(),
        Err(Some(present)) => (StatusCode::CONFLICT, present).into_response(),
        Err(None) => (StatusCode::CONFLICT, [("kv-absent", "true")]).into_response(),
    })
}

// 3. Join the cluster, attach the state, serve. The leader handles all changes; other nodes forward them to it.
#[tokio::main]
async fn serve(options: Options) -> slimcluster::Result<()> {
    let cluster = options.builder()?.start().await?;
    // With `--serialization json`, a value would otherwise take four times its size.
    let store = cluster.replicate_with::<Store, _>("kv", MessagePack).await?;
    let key = routing::get(get).put(put).delete(delete);
    let app = Router::new()
        .route("/kv/{key}", key.clone())
        .route("/kv/", key)
        .route("/kv/{key}/cas", routing::post(compare_and_set))
        .layer(cluster.delegate_to_leader(|request| request.method() != Method::GET))
        .merge(cluster.ops_router())
        .merge(cluster.admin_router())
        .with_state(store);
    cluster.serve(options.http, app).await
}

fn main() -> ExitCode {
    let program = Program {
        name: "kv",
        about: "A key-value store that several nodes keep together",
        first_steps: "kv --help    every option of one node\n",
    };
    slimcluster_options::run(program, serve)
}
