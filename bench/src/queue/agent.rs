//! SlimCluster over HTTP. The nodes serve the same router as `slimcluster agent`.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::broker::{BATCH, Broker, Failure};
use super::flow::Flow;
use crate::clients::Http;
use crate::cluster::{Cluster, Result, ask, connect};
use crate::load::{Client, Put};
use crate::node::client_address;

const QUEUE: &str = "/v1/queues/outside";

impl Broker for Cluster {
    async fn pushers(&self, count: usize) -> Result<Vec<impl Client>> {
        Ok(connect(self.leader(), count).await?.into_iter().map(Pusher).collect())
    }

    async fn worker(&self, number: usize, flow: Arc<Flow>) -> Result<impl Future<Output = Failure> + Send + 'static> {
        let connection = Http::connect(client_address(self.leader())).await?;
        Ok(async move {
            let Err(failure) = work(number, connection, &flow).await;
            failure
        })
    }

    async fn waiting(&self) -> Result<u64> {
        let counts: Value = serde_json::from_slice(&ask(self.leader(), QUEUE).await.ok_or("the queue has no counts")?)?;
        let count = |state| counts[state].as_u64().ok_or("a count of the queue is missing");
        Ok(count("delayed")? + count("ready")? + count("running")? + count("dead")?)
    }
}

struct Pusher(Http);

impl Client for Pusher {
    async fn put(&mut self, put: Put) -> std::result::Result<(), String> {
        let path = format!("{QUEUE}/jobs");
        self.0.call(Method::POST, &path, put.value).await.map(drop).map_err(|error| error.to_string())
    }
}

#[derive(Serialize, Deserialize)]
struct Claimed {
    id: u64,
    token: u64,
}

async fn work(number: usize, mut connection: Http, flow: &Flow) -> std::result::Result<Infallible, Failure> {
    let claim = json!({ "owner": format!("worker-{number}"), "ttl_ms": 30_000, "wait_ms": 1_000, "max": BATCH });
    let ([claims, finishes], claim) =
        (["claim", "finish"].map(|verb| format!("{QUEUE}/{verb}")), Bytes::from(claim.to_string()));
    loop {
        let jobs: Vec<Claimed> = serde_json::from_slice(&connection.post_json(&claims, claim.clone()).await?)?;
        if !jobs.is_empty() {
            let answer = connection.post_json(&finishes, json!({ "jobs": jobs }).to_string().into()).await?;
            if answer != r#"{"conflicts":[]}"# {
                return Err("a claim has ended too early".into());
            }
            flow.note_finished(jobs.len());
        }
    }
}
