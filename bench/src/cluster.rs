//! Three processes of one system, started for one round of measurements.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::clients::{Http, Outside};
use crate::etcd::agent;
use crate::etcd::client::Etcd;
use crate::load::{self, Figures, Workload};
use crate::node::{self, Layout, Order};
use crate::servers::empty_folder;
use crate::{System, hosts};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The connections that the clients of etcd share. gRPC carries many requests on each.
pub const ETCD_CONNECTIONS: usize = 8;
pub const HIQLITE_PROGRAM: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/hiqlite/target/release/slimcluster-bench-hiqlite");

/// The running processes of one system. Dropping this value stops them.
pub struct Cluster {
    system: System,
    layout: Layout,
    folder: PathBuf,
    nodes: Vec<Process>,
    leader: u16,
    /// Chooses the ports. Only the first slot can be reached through [`node::client_address`].
    slot: u16,
    /// Another build of this benchmark.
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
        let is_alone = layout == Layout::OneProcess || matches!(system, System::Axum | System::SqlAlone);
        let processes = if is_alone { 1 } else { 3 };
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

    pub fn kill(&mut self, number: u16) -> Result<()> {
        Ok(self.nodes[usize::from(number) - 1].child.kill()?)
    }

    /// The data directory of a node.
    pub fn data(&self, number: u16) -> PathBuf {
        self.folder.join(number.to_string())
    }

    pub fn leader(&self) -> u16 {
        self.leader
    }

    /// A figure that the system has for the process of a node: `VmRSS`, or `VmHWM` for the most so far.
    pub fn memory_mib(&self, number: u16, figure: &str) -> Result<u64> {
        Ok(self.memory_kib(number, figure)? >> 10)
    }

    pub fn memory_kib(&self, number: u16, figure: &str) -> Result<u64> {
        let process = self.nodes[usize::from(number) - 1].child.id();
        let status = fs::read_to_string(format!("/proc/{process}/status"))?;
        let kib = status.lines().find_map(|line| line.strip_prefix(figure)?.split_whitespace().nth(1));
        Ok(kib.ok_or("the system does not say how much memory a process has")?.parse()?)
    }

    /// The bytes that a node has read from files since its start, also from the page cache.
    pub fn read_bytes(&self, number: u16) -> Result<u64> {
        let process = self.nodes[usize::from(number) - 1].child.id();
        let counts = fs::read_to_string(format!("/proc/{process}/io"))?;
        let bytes = counts.lines().find_map(|line| line.strip_prefix("rchar: "));
        Ok(bytes.ok_or("the system does not say how much a process has read")?.parse()?)
    }

    /// From now on, `VmHWM` counts anew.
    pub fn forget_memory_peak(&self, number: u16) -> Result<()> {
        let process = self.nodes[usize::from(number) - 1].child.id();
        Ok(fs::write(format!("/proc/{process}/clear_refs"), "5")?)
    }

    /// Starts one more node. Returns its number.
    pub fn add(&mut self) -> Result<u16> {
        let number = self.nodes.len() as u16 + 1;
        self.nodes.push(Process::start(self, number, None)?);
        Ok(number)
    }

    /// Kills a node, and starts it again with its data.
    pub fn restart(&mut self, number: u16) -> Result<()> {
        let node = &mut self.nodes[usize::from(number) - 1];
        node.child.kill()?;
        node.child.wait()?;
        self.nodes[usize::from(number) - 1] = Process::start(self, number, None)?;
        Ok(())
    }

    /// Stops a node as a platform does, and starts it again with other keys, or without a key if `keys` is empty.
    pub async fn deploy(&mut self, number: u16, keys: &str) -> Result<()> {
        self.stop(number).await?;
        let keys = Some(keys).filter(|keys| !keys.is_empty());
        self.nodes[usize::from(number) - 1] = Process::start(self, number, keys)?;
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

    /// Runs the clients in this process if `is_outside`, else in the leader's process. Clients of etcd always run here.
    pub async fn measure(&mut self, clients: usize, work: Workload, seconds: u64, is_outside: bool) -> Result<Figures> {
        if is_outside || self.system.speaks_etcd() {
            return Ok(load::run(self.connect(self.leader, clients).await?, work, seconds).await);
        }
        self.order(self.leader, Order::Load { clients, work, seconds })
    }

    pub async fn connect(&self, number: u16, clients: usize) -> Result<Vec<Outside>> {
        if !self.system.speaks_etcd() {
            return Ok(connect(number, clients).await?.into_iter().map(Outside::Http).collect());
        }
        let mut connections = Vec::new();
        for _ in 0..clients.min(ETCD_CONNECTIONS) {
            connections.push(Etcd::connect(node::client_address(number)).await?);
        }
        Ok(connections.into_iter().cycle().take(clients).map(Outside::Etcd).collect())
    }

    async fn is_leader(&mut self, number: u16) -> Result<bool> {
        if !self.system.speaks_etcd() {
            return self.order(number, Order::AreYouLeader);
        }
        match Etcd::connect(node::client_address(number)).await {
            Ok(mut etcd) => Ok(etcd.is_leader().await.unwrap_or(false)),
            Err(_) => Ok(false),
        }
    }

    pub fn order<A: DeserializeOwned>(&mut self, number: u16, order: impl Serialize) -> Result<A> {
        writeln!(self.nodes[usize::from(number) - 1].orders, "{}", serde_json::to_string(&order)?)?;
        self.answer(number)
    }

    /// Each node carries out the order for its number, and all do so at the same time.
    pub fn order_each<A: DeserializeOwned, O: Serialize>(&mut self, order: impl Fn(u16) -> O) -> Result<Vec<A>> {
        for (number, node) in (1..).zip(&mut self.nodes) {
            writeln!(node.orders, "{}", serde_json::to_string(&order(number))?)?;
        }
        (1..=self.nodes.len() as u16).map(|number| self.answer(number)).collect()
    }

    fn answer<A: DeserializeOwned>(&mut self, number: u16) -> Result<A> {
        let mut answer = String::new();
        if self.nodes[usize::from(number) - 1].answers.read_line(&mut answer)? == 0 {
            return Err(format!("node {number} of {} has ended", self.system).into());
        }
        Ok(serde_json::from_str(&answer)?)
    }
}

pub fn own_processor_time() -> Result<Duration> {
    processor_time_of(std::process::id())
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
    pub term: u64,
    pub commit: u64,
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
    fn start(cluster: &Cluster, number: u16, keys: Option<&str>) -> io::Result<Process> {
        let folder = &cluster.data(number);
        let mut command = match cluster.system {
            System::Etcd => etcd(number, folder),
            System::Agent => agent::command(number, folder)?,
            System::Hiqlite => other_program(HIQLITE_PROGRAM, number, folder),
            _ => node(cluster, number, folder)?,
        };
        command.env(hosts::SLOT, cluster.slot.to_string());
        keys.map(|keys| command.env("SLIMCLUSTER_KEY", keys));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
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

fn node(Cluster { system, layout, program, .. }: &Cluster, number: u16, folder: &Path) -> io::Result<Command> {
    let mut command = hosts::command(number - 1, &program.clone().map_or_else(std::env::current_exe, Ok)?, None);
    command.arg("node").arg(system.to_string()).arg(format!("{layout:?}")).arg(number.to_string()).arg(folder);
    Ok(command)
}

fn other_program(path: &str, number: u16, folder: &Path) -> Command {
    let mut command = Command::new(path);
    command.arg(number.to_string()).arg(folder);
    command
}

fn etcd(number: u16, folder: &Path) -> Command {
    let peer = |number| format!("http://{}", node::peer_address(number));
    let all = (1..=3).map(|number| format!("n{number}={}", peer(number))).collect::<Vec<_>>().join(",");
    let mut command = hosts::command(number - 1, Path::new("etcd"), None);
    command.args([
        "--name",
        &format!("n{number}"),
        "--initial-cluster",
        &all,
        "--logger",
        "zap",
        "--log-level",
        "error",
    ]);
    command.args(["--listen-peer-urls", &peer(number), "--initial-advertise-peer-urls", &peer(number)]);
    command.args(["--listen-client-urls", &etcd_address(number), "--advertise-client-urls", &etcd_address(number)]);
    command.arg("--data-dir").arg(folder);
    command
}

fn etcd_address(number: u16) -> String {
    format!("http://{}", node::client_address(number))
}
