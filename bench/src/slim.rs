//! SlimCluster, as its README uses it.

use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use axum::Json;
use axum::routing::get;
use serde_json::Value;
use slimcluster::MemoryNetwork;
use slimcluster::prelude::*;

use crate::cluster::until;
use crate::load::{Client, Put, Store};
use crate::node::{self, Layout, Node, Order};
use crate::queue::inside::Jobs;
use crate::{System, hosts};

impl StateMachine for Store {
    type Command = Put;
    type Reply = ();

    const INLINE: bool = true;

    fn apply(&mut self, _: &ApplyContext, command: Put) {
        self.put(command);
    }

    /// A copy of the map shares the values.
    fn frozen(&self) -> Option<Self> {
        Some(self.clone())
    }
}

/// One machine that is not `INLINE` moves all machines of its node to the apply thread.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct NotInline;

impl StateMachine for NotInline {
    type Command = ();
    type Reply = ();

    fn apply(&mut self, _: &ApplyContext, (): ()) {}

    fn frozen(&self) -> Option<Self> {
        Some(NotInline)
    }
}

#[derive(Clone)]
struct Slim {
    system: System,
    cluster: Cluster,
    store: Replicated<Store>,
    jobs: Option<Arc<Jobs>>,
}

pub async fn run(system: System, layout: Layout, number: u16, folder: &Path) -> Result<(), Box<dyn Error>> {
    let network = MemoryNetwork::new();
    let start = async |number: u16| {
        let builder = Cluster::builder("bench")
            .node_name(format!("n{number}"))
            .seeds((1..=3).map(|number| node::peer_address(number).to_string()))
            .consensus(if system == System::Leased { Raft::nodes(3).leases(0.1) } else { Raft::nodes(3) });
        let port = node::peer_address(number).port();
        let host = node::peer_address(number).ip();
        let builder = match layout {
            // The other hosts are namespaces without a way out, and openraft encrypts nothing.
            Layout::Durable if !host.is_loopback() => builder
                .allow_insecure()
                .transport(IpTransport::port(port).bind(host.to_string()))
                .storage(Wal::at(folder)),
            Layout::Durable => builder.transport(IpTransport::port(port)).storage(Wal::at(folder)),
            Layout::Memory => builder.transport(IpTransport::port(port)).storage(Memory),
            Layout::OneProcess => builder.transport(network.port(port)).storage(Memory),
        };
        let builder = if system == System::Keyed { builder.key(hosts::KEY) } else { builder };
        let cluster = builder.start().await?;
        if matches!(system, System::NotInline | System::Keyed | System::Earlier) {
            cluster.replicate::<NotInline>("other").await?;
        }
        let jobs = if system == System::Queue { Some(Arc::new(Jobs::attach(&cluster).await?)) } else { None };
        Ok::<_, Box<dyn Error>>(Slim { system, store: cluster.replicate("store").await?, cluster, jobs })
    };
    if layout != Layout::OneProcess {
        return node::obey(number, start(number).await?).await;
    }
    let nodes = [start(1).await?, start(2).await?, start(3).await?];
    let leader = until(async || nodes.iter().find(|node| node.is_leader()).cloned()).await?;
    node::obey(number, leader).await
}

impl Client for Slim {
    async fn put(&mut self, put: Put) -> Result<(), String> {
        self.store.submit(put).await.map_err(|error| error.to_string())
    }

    async fn put_all(&mut self, puts: impl Iterator<Item = Put> + Send) -> Result<(), String> {
        let outcomes = self.store.submit_all(puts).await;
        outcomes.into_iter().collect::<Result<(), _>>().map_err(|error| error.to_string())
    }

    async fn get(&mut self, key: u32) -> Result<(), String> {
        let get = |store: &Store| store.0.get(&key).cloned();
        let value =
            if self.system == System::Leased { self.store.read_leased(get).await } else { self.store.read(get).await };
        value.map(drop).map_err(|error| error.to_string())
    }
}

impl Node for Slim {
    fn is_leader(&self) -> bool {
        self.cluster.is_leader()
    }

    async fn obey(&self, order: Order) -> Result<Value, Box<dyn Error>> {
        match (order, &self.jobs) {
            (Order::Queue(order), Some(jobs)) => jobs.obey(order, &self.store).await,
            (Order::WantLock, _) => {
                let lock = self.cluster.lock("one");
                tokio::spawn(async move { lock.acquire().await.map(std::mem::forget) });
                Ok(Value::Null)
            }
            _ => Err(format!("this node cannot carry out {order:?}").into()),
        }
    }

    async fn serve(self, address: SocketAddr, app: axum::Router) -> Result<(), String> {
        let keys =
            || async move { self.store.read(|store| store.0.keys().copied().collect::<Vec<_>>()).await.map(Json) };
        let app = app.route("/keys", get(keys)).merge(self.cluster.ops_router()).merge(self.cluster.admin_router());
        let app = app.merge(self.jobs.map(|jobs| jobs.queues.api_router()).unwrap_or_default());
        self.cluster.serve(address.to_string(), app).await.map_err(|error| error.to_string())
    }
}
