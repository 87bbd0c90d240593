//! Three copies of the service with their database.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::load::{CREATE_EVENTS, Workload};
use crate::node::{OTHER_DATABASE, Order, State};
use crate::servers::{Servers, empty_folder};
use crate::service::Pool;
use crate::{Plan, hosts, standby};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const POSTGRESQL_PORTS: [u16; 3] = [23_741, 23_742, 23_743];
const POSTGRESQL_SETTINGS: &str = "
max_connections = 400
plan_cache_mode = force_generic_plan
";

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum System {
    /// slimcluster-vfs, with the clients on the leader. It also stands for the clients on all three copies.
    Leader,
    /// slimcluster-vfs, with the clients on a follower.
    Follower,
    /// Like `leader`, with each operation in `confirm`, in the row `transactions`.
    Confirmed,
    /// slimcluster-vfs with its layer, in the rows `service`, `mixed` and `failover`.
    Layer,
    /// The same with a block cache that holds the database.
    Cache,
    /// The same with stable query plans.
    Plans,
    /// The same with both.
    Tuned,
    /// The defaults under a memory limit of 8 GiB, which sizes the block cache.
    Limited,
    /// An earlier release, with its layer or with the clients on its leader.
    Earlier,
    /// hiqlite, which syncs its log before it answers.
    Hiqlite,
    /// PostgreSQL with two standbys, over TCP.
    Postgresql,
    /// The same with its default of 128 MB of shared buffers, in the row `mixed`.
    DefaultPostgresql,
    /// A plain SQLite file in WAL mode, with synchronous=FULL.
    File,
    /// Like `leader`, with a database for each tenant and 1,024 descriptors.
    Tenants,
    /// Like `leader`, without the further databases of the row `tenants`.
    Single,
}

impl System {
    pub fn name(self) -> &'static str {
        match self {
            System::Leader => "leader",
            System::Follower => "follower",
            System::Confirmed => "confirmed",
            System::Layer => "defaults",
            System::Cache => "large cache",
            System::Plans => "stable plans",
            System::Tuned => "tuned",
            System::Limited => "limit of 8 GiB",
            System::Earlier => "earlier release",
            System::Hiqlite => "hiqlite",
            System::Postgresql => "postgresql",
            System::DefaultPostgresql => "default postgresql",
            System::File => "file",
            System::Tenants => "tenants",
            System::Single => "one database",
        }
    }
}

/// Dropping this value ends all processes and removes their files.
pub struct Cluster {
    /// The first copy has the role that the [`System`] names.
    pub copies: Vec<Process>,
    /// The term at the start, if the copies are nodes.
    term: Option<u64>,
    pub folder: PathBuf,
    postgresql: Option<Servers>,
}

impl Cluster {
    /// Each copy then has one connection, and the table `events` exists.
    pub async fn start(plan: &Plan, system: System) -> Result<Cluster> {
        let mut cluster = Cluster { copies: Vec::new(), term: None, folder: empty_folder()?, postgresql: None };
        let url = match system {
            System::File => Some(format!("sqlite:{}", cluster.folder.join("plain.db").display())),
            System::Postgresql | System::DefaultPostgresql => {
                let (ports, buffers) = match system {
                    System::Postgresql => (POSTGRESQL_PORTS, ""),
                    _ => (POSTGRESQL_PORTS.map(|port| port + 3), "shared_buffers = 128MB"),
                };
                let servers =
                    cluster.postgresql.insert(standby::start(ports, &[POSTGRESQL_SETTINGS, buffers].concat()).await?);
                Some(format!("postgres://bench:{}@{}:{}/postgres", servers.secret, hosts::address(0), ports[0]))
            }
            _ => None,
        };
        let program = plan.program(system).ok_or("the program of this system is missing")?;
        for number in 0..3 {
            cluster.copies.push(Process::start(system, &program, number, &cluster.folder, url.as_deref())?);
        }
        if url.is_none() {
            let leader = cluster.find_leader().await?;
            cluster.copies.rotate_left(leader + usize::from(system == System::Follower));
        }
        for copy in &mut cluster.copies {
            copy.order::<()>(&Order::Connect { count: 1, work: Workload::Insert })?;
        }
        cluster.copies[0].order::<()>(&Order::Execute(CREATE_EVENTS.to_owned()))?;
        Ok(cluster)
    }

    /// Kills the copies at these places, and starts them again. They have no connections then.
    pub fn restart(&mut self, system: System, places: Range<usize>) -> Result<()> {
        let hosts: Vec<u16> = self.copies.drain(places).map(|copy| copy.host).collect();
        for host in hosts {
            self.copies.push(Process::start(system, &std::env::current_exe()?, host, &self.folder, None)?);
        }
        Ok(())
    }

    pub async fn find_leader(&mut self) -> Result<usize> {
        for _ in 0..600 {
            let states: Vec<State> = self.order(3, &Order::Describe)?;
            if let Some(leader) = states.iter().position(|state| state.is_leader)
                && states.iter().all(|state| state.is_healthy)
            {
                self.term = Some(states[leader].term);
                return Ok(leader);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err("the cluster is not healthy after 30 s".into())
    }

    /// The first `copies` copies carry out the order at the same time.
    pub fn order<A: DeserializeOwned>(&mut self, copies: usize, order: &Order) -> Result<Vec<A>> {
        self.copies[..copies].iter_mut().try_for_each(|copy| copy.send(order))?;
        self.copies[..copies].iter_mut().map(Process::answer).collect()
    }

    /// Starts the service on each copy, and returns its sockets.
    pub fn serve(&mut self, has_layer: bool, pool: Pool) -> Result<Vec<PathBuf>> {
        let sockets: Vec<_> = (0..3).map(|number| self.folder.join(format!("{number}-{}.sock", pool.path()))).collect();
        for (copy, socket) in self.copies.iter_mut().zip(sockets.clone()) {
            copy.order::<()>(&Order::Serve { socket, has_layer, pool })?;
        }
        Ok(sockets)
    }

    pub fn process_ids(&self) -> Vec<u32> {
        let copies = self.copies.iter().map(|copy| copy.child.id());
        copies.chain(self.postgresql.iter().flat_map(Servers::process_ids)).collect()
    }

    /// Drops all files of this system from the kernel's cache.
    pub fn evict_files(&self) -> Result<()> {
        let servers = self.postgresql.iter().map(|servers| servers.folder.clone());
        let mut paths: Vec<PathBuf> = servers.chain([self.folder.clone()]).collect();
        // The running system may delete a file at any time.
        while let Some(path) = paths.pop() {
            if let Ok(entries) = fs::read_dir(&path) {
                paths.extend(entries.flatten().map(|entry| entry.path()));
            } else if let Ok(file) = fs::File::open(&path) {
                rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
            }
        }
        Ok(())
    }

    /// The terms that have begun since the start.
    pub fn new_terms(&mut self) -> Result<u64> {
        let Some(first) = self.term else { return Ok(0) };
        Ok(self.order::<State>(3, &Order::Describe)?.iter().map(|state| state.term).fold(first, u64::max) - first)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.copies.clear();
        self.postgresql = None;
        drop(fs::remove_dir_all(&self.folder));
    }
}

/// Dropping this value kills the process with SIGKILL.
pub struct Process {
    pub host: u16,
    child: Child,
    orders: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Process {
    fn start(
        system: System,
        program: &Path,
        number: u16,
        folder: &Path,
        other_database: Option<&str>,
    ) -> Result<Process> {
        let mut command = hosts::command(number, program, None);
        let data = folder.join(number.to_string());
        match system {
            System::Hiqlite => command.arg((number + 1).to_string()).arg(data),
            _ => command.args(["--node", &number.to_string(), "--data"]).arg(data),
        };
        command.args(matches!(system, System::Cache | System::Tuned).then_some("--large-cache"));
        command.args(matches!(system, System::Plans | System::Tuned).then_some("--stable-plans"));
        command.args((system == System::Limited).then_some("--memory-limit"));
        command.args((system == System::Tenants).then_some("--tenants"));
        // Each system has its own ports, so that all can run at the same time.
        command.env(hosts::SLOT, (system as u8).to_string());
        command.env_remove(OTHER_DATABASE).envs(other_database.map(|url| (OTHER_DATABASE, url)));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let orders = child.stdin.take().expect("the input is piped");
        let answers = BufReader::new(child.stdout.take().expect("the output is piped"));
        Ok(Process { host: number, child, orders, answers })
    }

    pub fn order<A: DeserializeOwned>(&mut self, order: &Order) -> Result<A> {
        self.send(order)?;
        self.answer()
    }

    fn send(&mut self, order: &Order) -> Result<()> {
        Ok(self.orders.write_all((serde_json::to_string(order)? + "\n").as_bytes())?)
    }

    fn answer<A: DeserializeOwned>(&mut self) -> Result<A> {
        let mut answer = String::new();
        if self.answers.read_line(&mut answer)? == 0 {
            return Err(format!("a copy has ended: {}", self.child.wait()?).into());
        }
        Ok(serde_json::from_str(&answer)?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
