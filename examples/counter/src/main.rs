//! A counter that three nodes share. It survives the loss of any one node, and every node serves it.
//!
//! ```sh
//! curl -X POST http://127.0.0.1:8081/counter/increment   # 1
//! curl http://127.0.0.1:8081/counter                     # 1
//! ```
//!
//! `/counter/decrement` and `/counter/reset` work like `increment`. Without a majority, a 503 or a 504 comes within 6
//! s.
//!
//! `counter demo` starts three nodes, and kills their leader under load. `counter demo --keep` leaves them running.

mod demo;

use std::process::ExitCode;

use axum::{Json, Router, extract::State, http::Method, routing};
use serde::{Deserialize, Serialize};
use slimcluster::prelude::*;
use slimcluster_options::Options;

// The allocator of musl, which the Dockerfile uses, has one lock for all threads.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

// 1. The state and its commands: serde types and one method. Every node applies the same commands in the same order.
#[derive(Default, Serialize, Deserialize)]
struct Counter {
    value: i64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add(i64),
    Reset,
}

impl StateMachine for Counter {
    type Command = Command;
    type Reply = i64;

    fn apply(&mut self, _: &ApplyContext, command: Command) -> i64 {
        self.value = match command {
            Command::Add(n) => self.value.saturating_add(n),
            Command::Reset => 0,
        };
        self.value
    }
}

// 2. The handlers. `submit` returns when a majority has stored the command; `read` sees every earlier write.
async fn submit(counter: Replicated<Counter>, command: Command) -> slimcluster::Result<Json<i64>> {
    Ok(Json(counter.submit(command).await?))
}

async fn value(State(counter): State<Replicated<Counter>>) -> slimcluster::Result<Json<i64>> {
    Ok(Json(counter.read(|counter| counter.value).await?))
}

// 3. Join the cluster, attach the state, serve. The leader handles all changes; other nodes forward them to it.
#[tokio::main]
async fn serve(options: Options) -> slimcluster::Result<()> {
    let cluster = options.builder()?.start().await?;
    let counter = cluster.replicate::<Counter>("counter").await?;
    let app = Router::new()
        .route("/counter", routing::get(value))
        .route("/counter/increment", routing::post(|State(counter)| submit(counter, Command::Add(1))))
        .route("/counter/decrement", routing::post(|State(counter)| submit(counter, Command::Add(-1))))
        .route("/counter/reset", routing::post(|State(counter)| submit(counter, Command::Reset)))
        .layer(cluster.delegate_to_leader(|request| request.method() == Method::POST))
        .merge(cluster.ops_router())
        .merge(cluster.admin_router())
        .with_state(counter);
    cluster.serve(options.http, app).await
}

fn main() -> ExitCode {
    slimcluster_options::run_or(demo::PROGRAM, serve, demo::run)
}
