//! Three processes of one system, started for one round of measurements.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::clients::Http;
use crate::etcd::client::Etcd;
use crate::node::{self, Layout, Order};
use crate::servers::empty_folder;
use crate::{System, etcd, hosts};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The running processes of one system. Dropping this value stops them.
pub struct Cluster {
    pub system: System,
    layout: Layout,
    folder: PathBuf,
    nodes: Vec<Process>,
    leader: u16,
    /// Chooses the ports. The functions of this file that take only a node's number reach the first slot.
    slot: u16,
    /// The program of the nodes, unless it is this build of the benchmark.
    program: Option<PathBuf>,
}

struct Process {
    child: Child,
    orders: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Cluster {
    pub async fn start(system: System) -> Result<Cluster> {
        Cluster::start_as(system, Layout::Durable).await
    }

    pub async fn start_as(system: System, layout: Layout) -> Result<Cluster> {
        Cluster::start_with(system, layout, 0, None).await
    }

    /// Clusters in different slots can run at the same time.
    pub async fn start_beside(system: System, slot: u16, program: Option<PathBuf>) -> Result<Cluster> {
        Cluster::start_with(system, Layout::Durable, slot, program).await
    }

    async fn start_with(system: System, layout: Layout, slot: u16, program: Option<PathBuf>) -> Result<Cluster> {
        let mut cluster =
            Cluster { system, layout, folder: empty_folder()?, nodes: Vec::new(), leader: 0, slot, program };
        let processes = if layout == Layout::OneProcess { 1 } else { 3 };
        for _ in 0..processes {
            cluster.add()?;
        }
        cluster.find_leader().await?;
        Ok(cluster)
    }

    pub async fn find_leader(&mut self) -> Result<u16> {
        for _ in 0..300 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            for number in 1..=self.nodes.len() as u16 {
                if self.is_leader(number).await? {
                    self.leader = number;
                    return Ok(number);
                }
            }
        }
        Err(format!("{} has no leader after 30 s", self.system).into())
    }

    /// The leader, and a follower if it has a process of its own.
    pub fn watched(&self) -> Vec<u16> {
        [self.leader, self.leader % 3 + 1].into_iter().take(self.nodes.len()).collect()
    }

    /// The processor time of the running threads of a node.
    pub fn processor_time(&self, number: u16) -> Result<Duration> {
        let process = self.nodes[usize::from(number) - 1].child.id();
        let nanos = |thread: fs::DirEntry| {
            fs::read_to_string(thread.path().join("schedstat")).ok()?.split(' ').next()?.parse::<u64>().ok()
        };
        Ok(Duration::from_nanos(fs::read_dir(format!("/proc/{process}/task"))?.flatten().filter_map(nanos).sum()))
    }

    pub fn nodes_processor_time(&self) -> Result<Duration> {
        self.nodes.iter().map(|node| processor_time_of(node.child.id())).sum()
    }

    pub fn process_ids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.child.id()).collect()
    }

    /// The data directory of a node.
    pub fn data(&self, number: u16) -> PathBuf {
        self.folder.join(number.to_string())
    }

    /// The name of a snapshot ends with `.new` until it is complete.
    pub fn writes_snapshot(&self, number: u16) -> bool {
        let mut files = fs::read_dir(self.data(number)).into_iter().flatten().flatten();
        files.any(|file| file.path().extension().is_some_and(|end| end == "new"))
    }

    pub fn leader(&self) -> u16 {
        self.leader
    }

    /// A figure that the system has for the process of a node: `VmRSS`, or `VmHWM` for the most so far.
    pub fn memory_mib(&self, number: u16, figure: &str) -> Result<u64> {
        let process = self.nodes[usize::from(number) - 1].child.id();
        let status = fs::read_to_string(format!("/proc/{process}/status"))?;
        let kib = status.lines().find_map(|line| line.strip_prefix(figure)?.split_whitespace().nth(1));
        Ok(kib.ok_or("the system does not say how much memory a process has")?.parse::<u64>()? >> 10)
    }

    /// From now on, `VmHWM` counts anew.
    pub fn forget_memory_peak(&self, number: u16) -> Result<()> {
        let process = self.nodes[usize::from(number) - 1].child.id();
        Ok(fs::write(format!("/proc/{process}/clear_refs"), "5")?)
    }

    /// Starts one more node. Returns its number.
    pub fn add(&mut self) -> Result<u16> {
        let number = self.nodes.len() as u16 + 1;
        self.nodes.push(Process::start(self, number)?);
        Ok(number)
    }

    /// Kills a node, and starts it again with its data.
    pub fn restart(&mut self, number: u16) -> Result<()> {
        let node = &mut self.nodes[usize::from(number) - 1];
        node.child.kill()?;
        node.child.wait()?;
        self.nodes[usize::from(number) - 1] = Process::start(self, number)?;
        Ok(())
    }

    /// Sends SIGTERM, and waits for the end of the process.
    pub async fn stop(&mut self, number: u16) -> Result<()> {
        let node = &mut self.nodes[usize::from(number) - 1];
        Command::new("kill").arg(node.child.id().to_string()).status()?;
        while node.child.try_wait()?.is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    pub fn peer_address(&self, number: u16) -> SocketAddr {
        self.in_own_slot(node::peer_address(number))
    }

    pub fn client_address(&self, number: u16) -> SocketAddr {
        self.in_own_slot(node::client_address(number))
    }

    fn in_own_slot(&self, first: SocketAddr) -> SocketAddr {
        SocketAddr::new(first.ip(), first.port() + hosts::PORTS_PER_SLOT * self.slot)
    }

    async fn is_leader(&mut self, number: u16) -> Result<bool> {
        if !matches!(self.system, System::Agent | System::Etcd) {
            return self.order(number, Order::AreYouLeader);
        }
        match Etcd::connect(self.client_address(number)).await {
            Ok(mut etcd) => Ok(etcd.is_leader().await.unwrap_or(false)),
            Err(_) => Ok(false),
        }
    }

    pub fn order<A: DeserializeOwned>(&mut self, number: u16, order: Order) -> Result<A> {
        writeln!(self.nodes[usize::from(number) - 1].orders, "{}", serde_json::to_string(&order)?)?;
        let mut answer = String::new();
        if self.nodes[usize::from(number) - 1].answers.read_line(&mut answer)? == 0 {
            return Err(format!("node {number} of {} has ended", self.system).into());
        }
        Ok(serde_json::from_str(&answer)?)
    }
}

/// The time includes threads that have ended, but counts in steps of 10 ms.
fn processor_time_of(process: u32) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, after_name) = stat.rsplit_once(") ").ok_or("the system does not describe a process")?;
    // These are the fields `utime` and `stime`.
    after_name.split(' ').skip(11).take(2).map(|ticks| Ok(Duration::from_millis(10 * ticks.parse::<u64>()?))).sum()
}

/// Connections for as many clients.
pub async fn connect(number: u16, clients: usize) -> Result<Vec<Http>> {
    let mut connections = Vec::new();
    for _ in 0..clients {
        connections.push(Http::connect(node::client_address(number)).await?);
    }
    Ok(connections)
}

/// Returns `None` if the node does not answer 200.
pub async fn ask(number: u16, path: &str) -> Option<Bytes> {
    let mut client = Http::connect(node::client_address(number)).await.ok()?;
    client.call(Method::GET, path, Bytes::new()).await.ok()
}

pub async fn is_ready(number: u16) -> Option<()> {
    ask(number, "/readyz").await.map(drop)
}

/// A part of the answer to `GET /cluster`.
#[derive(Deserialize)]
pub struct Status {
    pub leader: Option<String>,
    pub voters: Vec<String>,
    pub receiving: Option<Receiving>,
}

#[derive(Deserialize)]
pub struct Receiving {
    pub bytes: u64,
    pub of: u64,
}

pub async fn status(number: u16) -> Option<Status> {
    serde_json::from_slice(&ask(number, "/cluster").await?).ok()
}

/// Tries again until there is a result.
pub async fn until<T>(attempt: impl AsyncFn() -> Option<T>) -> Result<T> {
    let begin = Instant::now();
    while begin.elapsed() < Duration::from_secs(300) {
        if let Some(result) = attempt().await {
            return Ok(result);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Err("the cluster did not get ready within 5 minutes".into())
}

impl Process {
    fn start(cluster: &Cluster, number: u16) -> io::Result<Process> {
        let program = cluster.program.clone().map_or_else(std::env::current_exe, Ok)?;
        let mut command = hosts::command(number - 1, &program, None);
        match cluster.system {
            System::Etcd => etcd::add_etcd_arguments(&mut command, cluster, number),
            System::Agent => etcd::add_agent_arguments(&mut command, cluster, number),
            system => {
                command.args(["node", &system.to_string(), &format!("{:?}", cluster.layout), &number.to_string()]);
                command.arg(cluster.data(number));
            }
        }
        command.env(hosts::SLOT, cluster.slot.to_string()).env("SLIMCLUSTER_REQUIRE_TOKEN", "false");
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| io::Error::other(format!("{} does not start: {error}", program.display())))?;
        let orders = child.stdin.take().expect("the input is piped");
        let answers = BufReader::new(child.stdout.take().expect("the output is piped"));
        Ok(Process { child, orders, answers })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            drop(node.child.kill());
            drop(node.child.wait());
        }
        drop(fs::remove_dir_all(&self.folder));
    }
}
