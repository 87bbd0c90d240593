//! Keys, locks, schedules and rate limits for the archives. Every release from 0.1.1 on must compile this file.

use std::net::SocketAddr;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::ConnectInfo;
use serde_json::{Value, json};
use slimcluster::Cluster;
use tower::ServiceExt as _;

/// Times in the log stand still while an archive waits, so nothing of this length expires.
pub const MONTH: Duration = Duration::from_secs(30 * 86_400);
/// The writer uses everything in each round, and saves the state between them. So both the snapshots and the log have
/// every kind of data.
pub const ROUNDS: [&str; 3] = ["first", "second", "third"];

/// Returns the body of the answer, which must be a success.
pub async fn call(cluster: &Cluster, method: &str, path: &str, body: String) -> Bytes {
    let client = ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 1)));
    let request = http::Request::builder().method(method).uri(path).header("host", "localhost").extension(client);
    let routes = cluster.api_router::<()>().merge(cluster.admin_router());
    let (head, body) = routes.oneshot(request.body(Body::from(body)).unwrap()).await.unwrap().into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap();
    assert!(head.status.is_success(), "{path}: {} {body:?}", head.status);
    body
}

/// Uses each service under the name `round`. The run of the schedule never ends.
#[allow(dead_code, reason = "only the writer of an archive calls this")]
pub async fn fill(cluster: &Cluster, others: &[Cluster], round: &str) {
    let kv = cluster.kv();
    kv.put(&format!("{round}/plain"), vec![0, 200, 255]).put(&format!("{round}/gone"), "x").await.unwrap();
    kv.put(&format!("{round}/expires"), "später").expires_in(MONTH).await.unwrap();
    kv.delete(&format!("{round}/gone")).await.unwrap();
    let wish = json!({ "owner": "anna", "ttl_ms": MONTH.as_secs() * 1_000 });
    call(cluster, "POST", &format!("/v1/locks/{round}/acquire"), wish.to_string()).await;
    std::mem::forget(cluster.lock(format!("{round} of a process")).acquire().await.unwrap());
    assert!(cluster.rate_limit(round, 1, MONTH).try_acquire().await.unwrap());
    let (begun, mut runs) = tokio::sync::mpsc::unbounded_channel();
    for cluster in others.iter().chain([cluster]) {
        let begun = begun.clone();
        let run = move |_| {
            begun.send(()).unwrap();
            std::future::pending()
        };
        std::mem::forget(cluster.schedule(round, "* * * * * *", run).unwrap());
    }
    runs.recv().await;
}

/// All keys, which include the notes of the schedules, and the holders of the locks that outlive a process.
pub async fn state(cluster: &Cluster) -> Value {
    let keys = cluster.kv().list("").await.unwrap();
    let keys: Vec<Value> = keys.iter().map(|entry| json!([*entry.key, entry.value[..], entry.revision])).collect();
    let mut holders = Vec::new();
    for round in ROUNDS {
        let of_round = cluster.lock(round).holders().await.unwrap();
        holders.extend(of_round.iter().map(|holder| json!([round, holder.node_name, holder.fencing_token])));
    }
    json!({ "keys": keys, "holders": holders })
}
