//! Three processes of SlimCluster or of etcd, each with its default timeouts.

use std::fmt;
use std::fs::{self, File};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use slimcluster_harness::{Process, Signal, try_until};
use torture_node::{ETCD, HISTORY};

use super::load::Workload;
use crate::clients::{Http, URL};
use crate::hosts::command::run;
use crate::hosts::{network, node, syncs};
use crate::{PATIENCE, Result};

pub const COPIES: usize = 3;
const ROUND_TRIP: Duration = Duration::from_millis(2);
const SYNC: Duration = Duration::from_millis(2);
/// The default of a probe in Kubernetes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub enum System {
    /// The folder of `torture-node`.
    SlimCluster(PathBuf),
    Etcd(PathBuf),
}

pub struct Servers<'a> {
    pub system: &'a System,
    processes: Vec<Process>,
}

#[derive(Clone, Copy)]
pub struct Leader {
    pub node: usize,
    pub term: u64,
}

impl Servers<'_> {
    pub fn start(system: &System) -> Result<Servers<'_>> {
        // No check reads the history here, and an hour of it would be large.
        std::os::unix::fs::symlink("/dev/null", HISTORY)?;
        // In memory, a sync takes only its delay.
        fs::create_dir("data")?;
        run("mount -t tmpfs tmpfs data")?;
        network::create(COPIES)?;
        for node in 0..COPIES {
            network::set_round_trip(node, ROUND_TRIP);
            syncs::set_delay(node, SYNC);
        }
        print_real_delays()?;
        let processes = (0..COPIES).map(|number| node::spawn(number, &mut system.command(number)));
        let servers = Servers { system, processes: processes.collect::<Result<_>>()? };
        for node in 0..COPIES {
            try_until(PATIENCE, || servers.has_joined(node).then_some(()).ok_or("the cluster does not form"))?;
        }
        Ok(servers)
    }

    pub fn signal(&self, node: usize, signal: Signal) -> Result<()> {
        Ok(self.processes[node].signal(signal)?)
    }

    pub fn is_ready(&self, node: usize) -> bool {
        let path = match self.system {
            System::SlimCluster(_) => "/readyz",
            // Version 3.4 has no `/readyz`.
            System::Etcd(_) => "/health",
        };
        Http::with_timeout(node, PROBE_TIMEOUT).send("GET", path, "").is_ok_and(|answer| answer.status() == 200)
    }

    pub fn await_leader(&self) -> Result<Leader> {
        let claim = |node| Some(Leader { node, term: self.term_led_by(node)? });
        Ok(try_until(PATIENCE, || (0..COPIES).filter_map(claim).max_by_key(|it| it.term).ok_or("no node leads"))?)
    }

    /// The figures of a cluster that has lost a node by itself would be those of another fault.
    pub fn check_running(&mut self, except: Option<usize>) -> Result<()> {
        for node in (0..COPIES).filter(|node| Some(*node) != except) {
            if let Some(status) = self.processes[node].try_wait()? {
                return Err(format!("n{node} has ended with {status}").into());
            }
        }
        Ok(())
    }

    fn has_joined(&self, node: usize) -> bool {
        let all_vote = || self.status(node).is_some_and(|status| status["tolerates"] == COPIES / 2);
        self.is_ready(node) && (matches!(self.system, System::Etcd(_)) || all_vote())
    }

    fn term_led_by(&self, node: usize) -> Option<u64> {
        let status = self.status(node)?;
        match self.system {
            System::SlimCluster(_) if status["role"] == "leader" => status["term"].as_u64(),
            System::Etcd(_) if status["leader"] == status["header"]["member_id"] => {
                status["raftTerm"].as_str()?.parse().ok()
            }
            _ => None,
        }
    }

    fn status(&self, node: usize) -> Option<Value> {
        let answer = match self.system {
            System::SlimCluster(_) => Http::new(node).send("GET", "/cluster", ""),
            System::Etcd(_) => Http::new(node).send("POST", "/v3/maintenance/status", "{}"),
        };
        answer.ok()?.body().parse().ok()
    }
}

impl System {
    /// The first one writes keys.
    pub fn workloads(&self) -> &'static [Workload] {
        match self {
            System::SlimCluster(_) => &[Workload::Keys, Workload::Database, Workload::Driver, Workload::Jobs],
            System::Etcd(_) => &[Workload::Etcd],
        }
    }

    fn command(&self, number: usize) -> Command {
        let data = format!("data/n{number}");
        match self {
            System::SlimCluster(folder) => node::command(&folder.join("torture-node"), number, COPIES, &data),
            System::Etcd(program) => etcd(program, number, &data),
        }
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            System::SlimCluster(folder) => folder.display().fmt(f),
            System::Etcd(_) => f.write_str("etcd"),
        }
    }
}

fn etcd(program: &Path, number: usize, data: &str) -> Command {
    let peer = |node| format!("http://{}:2380", network::address(node));
    let peers: Vec<String> = (0..COPIES).map(|node| format!("n{node}={}", peer(node))).collect();
    let clients = format!("http://{ETCD},{URL}");
    let mut command = Command::new(program);
    command.args(["--name", &format!("n{number}"), "--data-dir", data, "--initial-cluster", &peers.join(",")]);
    command.args(["--listen-peer-urls", &peer(number), "--initial-advertise-peer-urls", &peer(number)]);
    command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
    // Pre-vote is the default from version 3.5 on. Without compaction, a long load would exceed the quota.
    command.args(["--pre-vote", "--auto-compaction-retention", "5m"]);
    command
}

/// Waking a thread adds to each delay, and a busy machine adds more.
fn print_real_delays() -> Result<()> {
    let bind = |node| {
        network::enter(node);
        let socket = UdpSocket::bind((network::address(node), 0))?;
        socket.set_read_timeout(Some(PATIENCE)).map(|()| socket)
    };
    let send = |from: &UdpSocket, to: &UdpSocket| {
        from.send_to(&[0], to.local_addr()?)?;
        to.recv(&mut [0]).map(drop)
    };
    let near = bind(0)?;
    let far = bind(1)?;
    let round_trip = median_time(|| send(&near, &far).and_then(|()| send(&far, &near)))?;
    let file = File::create("data/probe")?;
    let sync = syncs::delayed(0, || median_time(|| file.sync_data()))?;
    eprintln!("  a round trip takes {round_trip:.1?}, and a sync {sync:.1?}");
    Ok(())
}

fn median_time(work: impl Fn() -> std::io::Result<()>) -> Result<Duration> {
    let mut times = [Duration::ZERO; 21];
    for time in &mut times {
        let began = Instant::now();
        work()?;
        *time = began.elapsed();
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}
