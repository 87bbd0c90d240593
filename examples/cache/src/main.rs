//! Each node keeps prices in a local cache. A node that changes a price tells the others to forget it.
//!
//! The keys of the cluster stand in for your database here. The messages themselves need no quorum.
//!
//! ```sh
//! curl -X PUT http://127.0.0.1:8081/prices/tea/3           # 200 once it is stored
//! curl -i http://127.0.0.1:8081/prices/tea                 # 3, with x-cache: miss or hit; 404 without a price
//! ```

use std::collections::HashMap;
use std::process::ExitCode;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::{Router, body::Bytes, http::StatusCode, response::IntoResponse, routing::get, routing::put};
use slimcluster::{Cluster, Message, Subscription};
use slimcluster_options::{Options, Program};
use tokio::sync::{Mutex, OnceCell};

/// A slot enters the cache before its price is read. So a price that changes during the read is forgotten, too.
type Cache = Arc<Mutex<HashMap<Bytes, Arc<OnceCell<Option<Bytes>>>>>>;
const SLOTS_MAX: usize = 10_000;

async fn price(
    State((cluster, cache)): State<(Cluster, Cache)>,
    Path(item): Path<String>,
) -> slimcluster::Result<impl IntoResponse> {
    let slot = {
        let mut cache = cache.lock().await;
        if cache.len() >= SLOTS_MAX {
            cache.clear();
        }
        Arc::clone(cache.entry(item.clone().into()).or_default())
    };
    let source = if slot.initialized() { "hit" } else { "miss" };
    let read = || async { cluster.kv().get(&item).await.map(|found| found.map(|entry| entry.value)) };
    Ok(([("x-cache", source)], slot.get_or_try_init(read).await?.clone().ok_or(StatusCode::NOT_FOUND)))
}

async fn set_price(
    State((cluster, cache)): State<(Cluster, Cache)>,
    Path((item, price)): Path<(String, u64)>,
) -> slimcluster::Result<()> {
    // A task of its own continues if the client hangs up between the write and the broadcast.
    let change = tokio::spawn(async move {
        let written = cluster.kv().put(&item, price.to_string()).await;
        // Even a write that has failed may have taken effect.
        cache.lock().await.remove(item.as_bytes());
        cluster.broadcast("prices", item)?;
        Ok(written.map(drop)?)
    });
    change.await.map_err(std::io::Error::from)?
}

async fn forget(mut changes: Subscription, cache: Cache) {
    // A message may come before a slow write, or never. So no price stays for more than a minute.
    let mut minutes = tokio::time::interval(std::time::Duration::from_secs(60));
    loop {
        tokio::select! {
            message = changes.next() => match message {
                Some(Message::Heard { bytes: item, .. }) => drop(cache.lock().await.remove(&item)),
                Some(Message::Missed { .. }) => cache.lock().await.clear(),
                None => return,
            },
            _ = minutes.tick() => cache.lock().await.clear(),
        }
    }
}

#[tokio::main]
async fn serve(options: Options) -> slimcluster::Result<()> {
    let cluster = options.builder()?.start().await?;
    let cache = Cache::default();
    tokio::spawn(forget(cluster.subscribe("prices")?, Arc::clone(&cache)));
    let app = Router::new()
        .route("/prices/{item}", get(price))
        .route("/prices/{item}/{price}", put(set_price))
        .merge(cluster.ops_router())
        .with_state((cluster.clone(), cache));
    cluster.serve(options.http, app).await
}

fn main() -> ExitCode {
    let program = Program {
        name: "cache",
        about: "Prices in a local cache, which the other nodes keep fresh",
        first_steps: "slimcluster dev -- cache    three nodes\ncache --help                every option of one node\n",
    };
    slimcluster_options::run(program, serve)
}
