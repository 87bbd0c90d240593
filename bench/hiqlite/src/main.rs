//! One node of hiqlite for the case `sql`. The benchmark starts it with a number and a folder, and directs it like its
//! other nodes.

#[expect(dead_code, reason = "the benchmark uses the rest")]
#[path = "../../src/load.rs"]
mod load;
#[expect(dead_code, reason = "the benchmark uses the rest")]
#[path = "../../src/sql/schema.rs"]
mod schema;

use std::error::Error;

use hiqlite::{LogSync, Node, NodeConfig};
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use load::{Client, Put, Workload};

/// A part of the orders of the benchmark.
#[derive(Deserialize)]
enum Order {
    AreYouLeader,
    Load { clients: usize, work: Workload, seconds: u64 },
}

#[derive(Clone)]
struct Inserter(hiqlite::Client);

impl Client for Inserter {
    async fn put(&mut self, _: Put) -> Result<(), String> {
        self.0.execute(schema::INSERT, vec![schema::BODY.into()]).await.map(drop).map_err(|error| error.to_string())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [number, folder] = args.as_slice() else { return Err("a number and a folder are required".into()) };
    let node_id = number.parse()?;
    std::fs::create_dir_all(folder)?;
    let client = hiqlite::start_node(config(node_id, folder)).await?;

    let (mut orders, mut has_table) = (BufReader::new(tokio::io::stdin()).lines(), false);
    while let Some(line) = orders.next_line().await? {
        let answer = match serde_json::from_str(&line)? {
            // The first node leads alone until the others have joined, and would need no second disk.
            Order::AreYouLeader => {
                let metrics = client.metrics_db().await?;
                let members = metrics.membership_config.membership();
                json!(metrics.current_leader == Some(node_id) && members.voter_ids().count() == 3)
            }
            Order::Load { clients, work, seconds } => {
                if !std::mem::replace(&mut has_table, true) {
                    client.execute(schema::CREATE, Vec::new()).await?;
                }
                json!(load::run(vec![Inserter(client.clone()); clients], work, seconds).await)
            }
        };
        println!("{answer}");
    }
    Ok(())
}

/// The defaults of hiqlite, except that it syncs its log before it answers.
fn config(node_id: u64, folder: &str) -> NodeConfig {
    let address = |port: u64| format!("127.0.0.1:{port}");
    let node = |id| Node { id, addr_raft: address(23_700 + id), addr_api: address(23_710 + id) };
    NodeConfig {
        node_id,
        nodes: (1..=3).map(node).collect(),
        listen_addr_api: "127.0.0.1".into(),
        listen_addr_raft: "127.0.0.1".into(),
        data_dir: folder.to_owned().into(),
        wal_sync: LogSync::Immediate,
        secret_raft: "only for the benchmark".to_owned(),
        secret_api: "only for the benchmark".to_owned(),
        ..NodeConfig::default()
    }
}
