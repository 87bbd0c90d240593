//! SlimCluster, as its README uses it.

use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;

use axum::Json;
use axum::routing::get;
use slimcluster::MemoryNetwork;
use slimcluster::prelude::*;
use slimcluster_queue::Queues;

use crate::cluster::until;
use crate::load::{Client, Put, Store};
use crate::node::{self, Layout, Node};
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
    cluster: Cluster,
    store: Replicated<Store>,
    queues: Option<Queues>,
}

pub async fn run(system: System, layout: Layout, number: u16, folder: &Path) -> Result<(), Box<dyn Error>> {
    let network = MemoryNetwork::new();
    let start = async |number: u16| {
        let builder = Cluster::builder("bench")
            .node_name(format!("n{number}"))
            .seeds((1..=3).map(|number| node::peer_address(number).to_string()))
            .consensus(Raft::nodes(3));
        let port = node::peer_address(number).port();
        let host = node::peer_address(number).ip();
        let builder = match layout {
            // The other hosts are namespaces without a way out, and openraft encrypts nothing.
            Layout::Durable if !host.is_loopback() => builder
                .allow_insecure()
                .transport(IpTransport::port(port).bind(host.to_string()))
                .storage(Wal::at(folder)),
            Layout::Durable => builder.transport(IpTransport::port(port)).storage(Wal::at(folder)),
            Layout::OneProcess => builder.transport(network.port(port)).storage(Memory),
        };
        let has_key = matches!(system, System::Keyed | System::KeyedRing);
        let builder = if has_key { builder.key(hosts::KEY) } else { builder };
        let cluster = builder.start().await?;
        if has_key || matches!(system, System::NotInline | System::Earlier) {
            cluster.replicate::<NotInline>("other").await?;
        }
        let queues = if system == System::Queue { Some(Queues::attach(&cluster).await?) } else { None };
        Ok::<_, Box<dyn Error>>(Slim { store: cluster.replicate("store").await?, cluster, queues })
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
}

impl Node for Slim {
    fn is_leader(&self) -> bool {
        self.cluster.is_leader()
    }

    async fn serve(self, address: SocketAddr, app: axum::Router) -> Result<(), String> {
        let keys =
            || async move { self.store.read(|store| store.0.keys().copied().collect::<Vec<_>>()).await.map(Json) };
        let app = app.route("/keys", get(keys)).merge(self.cluster.ops_router()).merge(self.cluster.admin_router());
        let app = app.merge(self.queues.map(|queues| queues.api_router()).unwrap_or_default());
        self.cluster.serve(address.to_string(), app).await.map_err(|error| error.to_string())
    }
}
