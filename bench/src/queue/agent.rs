//! SlimCluster over HTTP. The nodes serve the same router as `slimcluster agent`.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::flow::Flow;
use super::outside::{BATCH, Broker, Failure};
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
        let (address, connections) = (client_address(self.leader()), connect(self.leader(), BATCH).await?);
        Ok(async move {
            let Err(failure) = work(number, address, connections, &flow).await;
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

#[derive(Deserialize)]
struct Claimed {
    id: u64,
    token: u64,
}

/// Each finish is a request of its own. A worker has a connection for each job, so that these requests share a sync.
async fn work(
    number: usize,
    address: SocketAddr,
    mut connections: Vec<Http>,
    flow: &Flow,
) -> std::result::Result<Infallible, Failure> {
    let claim = json!({ "owner": format!("worker-{number}"), "ttl_ms": 30_000, "wait_ms": 1_000, "max": BATCH });
    let (path, claim) = (format!("{QUEUE}/claim"), Bytes::from(claim.to_string()));
    loop {
        let jobs: Vec<Claimed> = serde_json::from_slice(&connections[0].post_json(&path, claim.clone()).await?)?;
        let finish = async |(job, connection): (&Claimed, &mut Http)| {
            // The server closes a connection that rests for long.
            if connection.is_closed() {
                *connection = Http::connect(address).await.map_err(|error| error.to_string())?;
            }
            let (path, body) = (format!("{QUEUE}/jobs/{}/finish", job.id), format!(r#"{{"token":{}}}"#, job.token));
            connection.post_json(&path, body.into()).await
        };
        let finishes: Vec<_> = jobs.iter().zip(&mut connections).map(finish).collect();
        flow.note_finished(try_join_all(finishes).await?.len());
    }
}
