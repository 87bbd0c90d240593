//! The five nodes, as their operator sees them.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::clients::Http;
use crate::history::note;
use crate::hosts::network;
use crate::hosts::node::{BACKUPS, Node, slimcluster};
use crate::{NODES, PATIENCE, Result};

const LOOK_INTERVAL: Duration = Duration::from_millis(200);

pub struct Cluster {
    pub nodes: Vec<Node>,
    /// The victim of a partial partition, with each peer to which a direction is cut.
    pub cut_links: Vec<(usize, usize)>,
    token: String,
}

impl Cluster {
    pub fn new() -> Result<Cluster> {
        network::create(NODES)?;
        std::fs::create_dir(BACKUPS)?;
        Ok(Cluster {
            nodes: (0..NODES).map(Node::new).collect::<Result<_>>()?,
            cut_links: Vec::new(),
            token: slimcluster(&["token"])?,
        })
    }

    pub fn kill_all(&mut self) -> Result<()> {
        let results: Vec<Result<()>> = self.nodes.iter_mut().map(Node::kill).collect();
        results.into_iter().collect()
    }

    pub fn change(&self, node: usize, route: &str) -> Result<()> {
        match Http::new(node).with_token(&self.token).send("POST", &format!("/admin/{route}"), "") {
            Ok(answer) if answer.status() == 200 => Ok(()),
            answer => Err(format!("{route}: {:?}", answer.map(|answer| answer.into_body())).into()),
        }
    }

    /// The cluster may refuse a change during another fault.
    pub fn try_change(&self, node: usize, route: &str) -> bool {
        self.change(node, route).inspect_err(|error| note(error.to_string())).is_ok()
    }

    /// A leader with a majority stays, and no node passes on its messages.
    pub fn cut_from_leader(&self) -> Vec<usize> {
        let leads = |node| view(node).is_ok_and(|view| view["role"] == "leader");
        self.cut_links.iter().filter(|(victim, _)| leads(*victim)).map(|(_, peer)| *peer).collect()
    }

    /// Waits until all nodes vote, and report no problem. Returns their leader.
    pub fn await_health(&mut self) -> Result<usize> {
        self.wait_until(|_| {
            let views: Vec<Value> = (0..NODES).map(view).collect::<Result<_>>()?;
            for (node, view) in views.iter().enumerate() {
                let votes = view["voter_ids"].as_array().is_some_and(|voters| voters.contains(&view["node"]["id"]));
                let found = json!([votes, view["tolerates"], view["leader"], view["problems"]]);
                if found != json!([true, NODES / 2, views[0]["leader"], []]) {
                    return Err(
                        format!("n{node} is not healthy; its vote, reserve, leader and problems: {found}").into()
                    );
                }
                Http::new(node).get("/readyz")?;
            }
            Ok(views.iter().position(|view| view["role"] == "leader").ok_or("no node leads")?)
        })
    }

    /// Removes a node by its id, because the name of a wiped node means its former self. Returns false on a refusal.
    pub fn try_remove(&self, bystander: usize, victim: usize) -> bool {
        let id = view(victim).ok().and_then(|view| Some(view["node"]["id"].as_str()?.to_owned()));
        id.is_some_and(|id| self.try_change(bystander, &format!("remove?name={id}")))
    }

    /// Fails at once if a node ends without a cause.
    pub fn wait_until<T>(&mut self, mut find: impl FnMut(&Cluster) -> Result<T>) -> Result<T> {
        let began = Instant::now();
        loop {
            self.nodes.iter_mut().try_for_each(Node::check_running)?;
            match find(self) {
                Ok(found) => return Ok(found),
                Err(_) if began.elapsed() < PATIENCE => sleep(LOOK_INTERVAL),
                Err(error) => {
                    let views: Vec<_> = (0..NODES).map(|node| view(node).ok()).collect();
                    std::fs::write("views.json", format!("{:#}", json!(views)))?;
                    return Err(format!("after {PATIENCE:?}: {error}").into());
                }
            }
        }
    }
}

fn view(node: usize) -> Result<Value> {
    Ok(Http::new(node).get("/cluster")?.parse()?)
}
