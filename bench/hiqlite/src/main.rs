//! One node of hiqlite for `bench-vfs mixed --hiqlite`. The benchmark starts it with a number and a folder, and directs
//! it like its other nodes.

#[expect(dead_code, reason = "the benchmark uses the rest")]
#[path = "../../src/hosts.rs"]
mod hosts;
mod service;
#[expect(dead_code, reason = "the benchmark uses the rest")]
#[path = "../../vfs/src/shop.rs"]
mod shop;

use std::error::Error;
use std::path::PathBuf;

use hiqlite::{LogSync, Node, NodeConfig};
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};

/// A part of the orders of the benchmark.
#[derive(Deserialize)]
enum Order {
    Describe,
    Connect {},
    Execute(String),
    Serve { socket: PathBuf },
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [number, folder] = args.as_slice() else { return Err("a number and a folder are required".into()) };
    let node_id = number.parse()?;
    std::fs::create_dir_all(folder)?;
    let client = hiqlite::start_node(config(node_id, folder)).await?;

    let mut orders = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = orders.next_line().await? {
        let metrics = client.metrics_db().await?;
        let is_leader = metrics.current_leader == Some(node_id);
        // The first node leads alone until the others have joined, and would need no second disk.
        let is_healthy = metrics.membership_config.membership().voter_ids().count() == 3;
        let answer = match serde_json::from_str(&line)? {
            Order::Describe => {
                json!({ "is_healthy": is_healthy, "is_leader": is_leader, "term": metrics.current_term })
            }
            Order::Connect {} => json!(()),
            Order::Execute(sql) => json!(client.batch(sql).await?.into_iter().try_for_each(|done| done.map(drop))?),
            Order::Serve { socket } => json!(service::start(&socket, client.clone())?),
        };
        println!("{answer}");
    }
    Ok(())
}

fn config(node_id: u64, folder: &str) -> NodeConfig {
    let host = |id: u64| hosts::address(id as u16 - 1).to_string();
    let address = |id, ports: u64| format!("{}:{}", host(id), ports + id);
    let node = |id| Node { id, addr_raft: address(id, 23_700), addr_api: address(id, 23_710) };
    NodeConfig {
        node_id,
        nodes: (1..=3).map(node).collect(),
        listen_addr_api: host(node_id).into(),
        listen_addr_raft: host(node_id).into(),
        data_dir: folder.to_owned().into(),
        // The other systems have as many connections, and copy no whole database during a measurement.
        read_pool_size: 30,
        raft_config: NodeConfig::default_raft_config(1_000_000),
        wal_sync: LogSync::Immediate,
        secret_raft: "only for the benchmark".to_owned(),
        secret_api: "only for the benchmark".to_owned(),
        ..NodeConfig::default()
    }
}
