//! The cluster whose data the archives hold. Every release must be able to compile this file, and the archives depend
//! on its types. So only add to them.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use slimcluster::prelude::*;
use slimcluster::{ClusterBuilder, MemoryNetwork, Serialization};

#[derive(Default, Serialize, Deserialize)]
pub struct Shop {
    stock: BTreeMap<String, i64>,
    notes: Vec<(Option<String>, Vec<u8>)>,
    /// The position, the times and a random number of each command. A replay must find the same ones.
    seen: Vec<(u64, u64, u64, u64)>,
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    Deliver { item: String, count: i64 },
    Note(Option<String>, Vec<u8>),
    Halve,
}

impl StateMachine for Shop {
    type Command = Command;
    type Reply = usize;

    fn apply(&mut self, cx: &ApplyContext, command: Command) -> usize {
        match command {
            Command::Deliver { item, count } => *self.stock.entry(item).or_default() += count,
            Command::Note(by, bytes) => self.notes.push((by, bytes)),
            Command::Halve => self.stock.values_mut().for_each(|count| *count /= 2),
        }
        self.seen.push((cx.index().0, cx.log_time().0, cx.wall_time().0, cx.rng().next()));
        self.seen.len()
    }
}

/// Node 1, 2 or 3. Its data is in a folder of `directory`.
pub fn node(network: &MemoryNetwork, directory: &Path, number: u16, serialization: Serialization) -> ClusterBuilder {
    Cluster::builder("shop")
        .node_name(format!("n{number}"))
        .transport(network.port(number))
        .seeds(["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"])
        .membership(Swim::local())
        .consensus(Raft::nodes(3))
        .storage(Wal::at(directory.join(format!("n{number}"))))
        .serialization(serialization)
        .request_timeout(std::time::Duration::from_secs(30))
        .handle_signals(false)
}

pub async fn start(builders: impl IntoIterator<Item = ClusterBuilder>) -> Vec<(Cluster, Replicated<Shop>)> {
    let mut nodes = Vec::new();
    for builder in builders {
        let cluster = builder.start().await.unwrap();
        let shop = cluster.replicate("shop").await.unwrap();
        nodes.push((cluster, shop));
    }
    nodes
}

/// Submits each kind of command on each node.
pub async fn trade(nodes: &[(Cluster, Replicated<Shop>)]) {
    for ((_, shop), number) in nodes.iter().zip(1..) {
        for command in [
            Command::Deliver { item: "crème".to_owned(), count: 1_000 * number },
            Command::Deliver { item: format!("item {number}"), count: -number },
            Command::Note((number > 1).then(|| "anna".to_owned()), vec![0, 127, 255]),
            Command::Halve,
        ] {
            shop.submit(command).await.unwrap();
        }
    }
}

pub async fn state(shop: &Replicated<Shop>) -> serde_json::Value {
    shop.read(|shop| serde_json::to_value(shop).unwrap()).await.unwrap()
}
