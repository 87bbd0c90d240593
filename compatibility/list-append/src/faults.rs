//! The faults, one at a time. The other nodes must commit during each fault, and all nodes after it.

use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::clients::Clients;
use crate::http::Client;
use crate::network::Cut;
use crate::nodes::{Node, Nodes};
use crate::{LOOK_INTERVAL, PATIENCE, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill,
    /// The other nodes are killed, too, and start again at once.
    KillAll,
    Pause,
    Partition(Cut),
    Wipe,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    Leader,
    Follower,
}

/// Each fault lasts at least the given time.
pub type Plan = &'static [(Fault, Victim, Duration)];

pub const ONE_PARTITION: Plan = &[(Fault::Partition(Cut::Both), Victim::Follower, SHORT)];
pub const ALL: Plan = &[
    (Fault::Kill, Victim::Leader, SHORT),
    (Fault::Pause, Victim::Follower, SHORT),
    (Fault::Partition(Cut::Both), Victim::Leader, SHORT),
    (Fault::Wipe, Victim::Follower, SHORT),
    (Fault::Partition(Cut::Incoming), Victim::Leader, SHORT),
    (Fault::Kill, Victim::Follower, SHORT),
    (Fault::Pause, Victim::Leader, SHORT),
    (Fault::Partition(Cut::Both), Victim::Follower, SHORT),
    (Fault::Wipe, Victim::Leader, SHORT),
    (Fault::Partition(Cut::Incoming), Victim::Follower, LONG),
    (Fault::KillAll, Victim::Leader, SHORT),
];

const SHORT: Duration = Duration::from_secs(2);
/// A node gives up on a commit before this time is over, and reports it as unknown.
const LONG: Duration = Duration::from_secs(18);
/// A history without commits has no anomaly either. So each phase lasts until each working node has this many.
const COMMITS_PER_PHASE: usize = 50;

pub fn run(plan: Plan, nodes: &mut Nodes, clients: &Clients) -> Result<()> {
    wait_for_commits(nodes, clients, None)?;
    for &(fault, victim, time) in plan {
        let leader = wait_for(nodes, "all nodes vote and have one leader", leader_of_all)?;
        let at = (leader + usize::from(victim == Victim::Follower)) % 3;
        let name = nodes.iter().nth(at).expect("there are three nodes").name().to_owned();
        println!("{fault:?}: the {victim:?} {name}, which is node {at}");
        wait_for_a_commit(clients, at)?;
        let began = Instant::now();
        fault.begin(nodes, &name)?;
        wait_for_commits(nodes, clients, Some(at))?;
        sleep(time.saturating_sub(began.elapsed()));
        let lasted = began.elapsed();
        fault.end(nodes.named(&name)?)?;
        wait_for_commits(nodes, clients, None)?;
        println!("  lasted {lasted:.1?}; all nodes had their commits {:.1?} later", began.elapsed() - lasted);
    }
    Ok(())
}

impl Fault {
    fn begin(self, nodes: &mut Nodes, victim: &str) -> Result<()> {
        let node = nodes.named(victim)?;
        match self {
            Fault::Kill => Ok(node.kill()?),
            Fault::KillAll => {
                nodes.iter().try_for_each(|node| signal(node, Signal::KILL))?;
                nodes.kill_all();
                Ok(nodes.iter_mut().filter(|node| node.name() != victim).try_for_each(Node::start)?)
            }
            Fault::Pause => signal(node, Signal::STOP),
            Fault::Partition(cut) => set_cut(node, cut),
            Fault::Wipe => {
                node.kill()?;
                Ok(std::fs::remove_dir_all(nodes.dir().join(victim))?)
            }
        }
    }

    fn end(self, victim: &mut Node) -> Result<()> {
        match self {
            Fault::Kill | Fault::KillAll | Fault::Wipe => Ok(victim.start()?),
            Fault::Pause => signal(victim, Signal::CONT),
            Fault::Partition(_) => set_cut(victim, Cut::Nothing),
        }
    }
}

fn signal(node: &Node, signal: Signal) -> Result<()> {
    Ok(kill_process(Pid::from_raw(node.pid().try_into()?).ok_or("the node does not run")?, signal)?)
}

fn set_cut(node: &Node, cut: Cut) -> Result<()> {
    match Client::new(node.http(), PATIENCE).call("POST", &format!("/cut/{cut:?}")) {
        Ok(answer) if answer.status == 200 => Ok(()),
        Ok(answer) => Err(answer.body.into()),
        Err(failure) => Err(failure.reason().into()),
    }
}

fn leader_of_all(nodes: &Nodes) -> Option<usize> {
    let views: Vec<_> = nodes.iter().map(Node::view).collect::<Option<_>>()?;
    let is_healthy = views.iter().all(|view| {
        let has_vote = view["voter_ids"].as_array().is_some_and(|voters| voters.contains(&view["node"]["id"]));
        has_vote && view["tolerates"] == 1 && view["leader"] == views[0]["leader"]
    });
    nodes.iter().position(|node| is_healthy && views[0]["leader"] == node.name())
}

/// Returns right after a commit of the node. It then probably has the write token and further commits in flight.
fn wait_for_a_commit(clients: &Clients, node: usize) -> Result<()> {
    let (began, position) = (Instant::now(), clients.position());
    while clients.commits_since(position, node) == 0 {
        if began.elapsed() > PATIENCE {
            return Err(format!("node {node} has no commit for {PATIENCE:?}").into());
        }
        sleep(Duration::from_micros(100));
    }
    Ok(())
}

fn wait_for_commits(nodes: &mut Nodes, clients: &Clients, except: Option<usize>) -> Result<()> {
    let position = clients.position();
    for node in (0..3).filter(|&node| Some(node) != except) {
        let has_commits = |_: &Nodes| (clients.commits_since(position, node) >= COMMITS_PER_PHASE).then_some(());
        wait_for(nodes, &format!("node {node} commits"), has_commits)?;
    }
    Ok(())
}

/// Fails at once if a node ends by itself.
fn wait_for<T>(nodes: &mut Nodes, what: &str, find: impl Fn(&Nodes) -> Option<T>) -> Result<T> {
    let began = Instant::now();
    while began.elapsed() < PATIENCE {
        nodes.iter_mut().filter(|node| node.pid() != 0).try_for_each(Node::check_running)?;
        if let Some(found) = find(nodes) {
            return Ok(found);
        }
        sleep(LOOK_INTERVAL);
    }
    Err(format!("not true after {PATIENCE:?}: {what}").into())
}
