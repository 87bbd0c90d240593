//! The nodes, each a process of its own. Other nodes reach it only through a relay of this test.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use slimcluster::prelude::*;
use slimcluster_harness::{Process, eventually, free_port};

use super::relay::{self, Parts, Tape};
use crate::common::{LONG, within};
use crate::http_common::call;

/// The text of each command.
pub const SECRET: &str = "attack at dawn";
/// The names are long, because encrypted bytes spell a short one by chance.
pub const NAMES: [&str; 4] = ["first-node", "second-node", "third-node", "fourth-node"];
/// The variable that makes this program a node. It holds the number and the ports of the node.
const NODE: &str = "OUTSIDER_NODE";

pub struct Nodes {
    pub ports: Vec<Ports>,
    pub tape: Arc<Mutex<Tape>>,
    processes: Vec<Process>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Ports {
    /// Where the node listens.
    pub node: u16,
    /// Where the node says that others reach it.
    relay: u16,
    http: u16,
}

/// A part of the answer to `GET /cluster`.
#[derive(Clone, Debug, Deserialize)]
pub struct View {
    pub term: u64,
    pub leader: Option<String>,
    members: Vec<Member>,
}

#[derive(Clone, Debug, Deserialize)]
struct Member {
    state: String,
}

impl View {
    pub fn alive(&self) -> usize {
        self.members.iter().filter(|member| member.state == "alive").count()
    }
}

impl Nodes {
    /// Starts three nodes and waits until they can take commands.
    pub async fn start(key: Option<&str>) -> Self {
        let mut nodes = Nodes { ports: Vec::new(), tape: Arc::default(), processes: Vec::new() };
        for _ in 0..3 {
            nodes.add(key).await;
        }
        nodes.until("a leader", |view| view.leader.is_some()).await;
        nodes
    }

    pub async fn add(&mut self, key: Option<&str>) {
        let number = self.ports.len();
        let ports = Ports { node: free_port(), relay: free_port(), http: free_port() };
        relay::start(Arc::clone(&self.tape), number, ports.relay, ports.node).await;
        self.ports.push(ports);
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "outsider::node"]).env(NODE, serde_json::to_string(&(number, &self.ports)).unwrap());
        key.map(|key| command.env("SLIMCLUSTER_KEY", key));
        self.processes.push(Process::start(command.stdout(Stdio::null())).unwrap());
    }

    /// Submits a command at the first node.
    pub async fn say(&self) -> Result<(), String> {
        let answer = within("a command", call(([127, 0, 0, 1], self.ports[0].http).into(), "POST", "/say")).await;
        let answer = answer.map_err(|error| error.to_string())?;
        if answer.status == 200 { Ok(()) } else { Err(answer.body) }
    }

    /// All streams, and some datagrams that have reached their receivers. Earlier ones may have found nobody.
    pub async fn recording(&self) -> (Parts, Parts) {
        self.tape.lock().unwrap().forget_datagrams();
        eventually(LONG, "some datagrams", async || {
            Some(self.tape.lock().unwrap().all()).filter(|(datagrams, _)| datagrams.len() > 20)
        })
        .await
    }

    /// Waits until the first node has counted a refusal for each of these reasons.
    pub async fn until_refused(&self, reasons: &[&str]) {
        eventually(LONG, "the counters", async || {
            let answer = call(([127, 0, 0, 1], self.ports[0].http).into(), "GET", "/refused").await.unwrap();
            let refused: BTreeMap<String, u64> = serde_json::from_str(&answer.body).unwrap();
            reasons.iter().all(|reason| refused.contains_key(*reason))
        })
        .await;
    }

    /// Waits until the first node sees what is wanted.
    pub async fn until(&self, what: &str, is_met: impl Fn(&View) -> bool) -> View {
        eventually(LONG, what, async || {
            let answer = call(([127, 0, 0, 1], self.ports[0].http).into(), "GET", "/cluster").await;
            let view = answer.ok().and_then(|answer| serde_json::from_str::<View>(&answer.body).ok());
            view.filter(&is_met)
        })
        .await
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Said(u64);

impl StateMachine for Said {
    type Command = String;
    type Reply = u64;

    fn apply(&mut self, _: &ApplyContext, _: String) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// Runs as a node until the process is killed, if the variable [`NODE`] is set.
pub async fn run_if_told() {
    let Ok(told) = std::env::var(NODE) else { return };
    let (number, all): (usize, Vec<Ports>) = serde_json::from_str(&told).unwrap();
    let ports = all[number];
    let cluster = Cluster::builder("outsider")
        .node_name(NAMES[number])
        .transport(IpTransport::port(ports.node))
        .advertise(format!("127.0.0.1:{}", ports.relay))
        .seeds(all.iter().map(|ports| format!("127.0.0.1:{}", ports.relay)))
        .membership(Swim::local())
        // The attacker and all nodes share one machine. A shorter time would measure how busy it is.
        .consensus(Raft::nodes(3).election_timeout(Duration::from_secs(2)..Duration::from_secs(4)))
        .storage(Memory)
        .require_token(false);
    let cluster = cluster.start().await.unwrap();
    let said = cluster.replicate::<Said>("said").await.unwrap();
    let say = async move || said.submit(SECRET.to_owned()).await.map(|count| count.to_string());
    let watched = cluster.clone();
    let refused = async move || Json(watched.dropped().into_iter().collect::<BTreeMap<_, _>>());
    let app = Router::new().route("/say", post(say)).route("/refused", get(refused)).merge(cluster.ops_router());
    cluster.serve(format!("127.0.0.1:{}", ports.http), app).await.unwrap();
}
