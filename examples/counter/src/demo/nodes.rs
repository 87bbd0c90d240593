//! The demo's nodes: processes of one executable on free loopback ports, with their data in a temporary directory.

use std::ffi::OsString;
use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::http::Client;

/// Three nodes survive the failure of one.
const COUNT: usize = 3;
/// How many lines of each node's log are shown after a failure.
const LAST_LINES: usize = 12;
/// The limit for one request to a node.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

/// The three nodes. Dropping this value kills those that still run.
pub struct Nodes {
    dir: PathBuf,
    nodes: Vec<Node>,
}

impl Nodes {
    /// Prepares three nodes without starting them. Each will be a process of `executable`, which may need a `command`
    /// before the options of a node.
    pub fn new(executable: &Path, command: Option<&str>) -> Result<Nodes, String> {
        let unique = RandomState::new().hash_one(std::process::id());
        let dir = std::env::temp_dir().join(format!("slimcluster-demo-{unique:016x}"));
        fs::create_dir_all(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        let mut all = Vec::new();
        for _ in 0..COUNT {
            all.push((free_port()?, free_port()?));
        }
        let seeds: Vec<String> = all.iter().map(|(port, _)| format!("127.0.0.1:{port}")).collect();
        let cluster = format!("demo-{unique:016x}");
        let seeds = seeds.join(",");
        let node = |(at, (port, http)): (usize, (u16, u16))| {
            let name = format!("n{}", at + 1);
            let http = SocketAddr::from((Ipv4Addr::LOCALHOST, http));
            let mut arguments: Vec<OsString> = command.into_iter().map(OsString::from).collect();
            arguments.extend(["--data".into(), dir.join(&name).into()]);
            let values = [
                ("--name", name.clone()),
                ("--cluster", cluster.clone()),
                ("--nodes", COUNT.to_string()),
                ("--port", port.to_string()),
                ("--http", http.to_string()),
                ("--seeds", seeds.clone()),
            ];
            arguments.extend(values.into_iter().flat_map(|(option, value)| [option.into(), value.into()]));
            let log = dir.join(format!("{name}.log"));
            Node { name, executable: executable.to_owned(), arguments, http, log, process: None }
        };
        let nodes = all.into_iter().enumerate().map(node).collect();
        Ok(Nodes { dir, nodes })
    }

    /// Adds an option to the command line of every node.
    pub fn with_option(mut self, option: &str, value: &str) -> Nodes {
        for node in &mut self.nodes {
            node.arguments.extend([option.into(), value.into()]);
        }
        self
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn iter(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        self.nodes.iter_mut()
    }

    pub fn named(&mut self, name: &str) -> Result<&mut Node, String> {
        self.nodes.iter_mut().find(|node| node.name == name).ok_or_else(|| format!("no node is called {name}"))
    }

    /// Stops all nodes with SIGTERM. Fails if one takes longer than `patience` or exits with an error.
    pub fn terminate_all(&mut self, patience: Duration) -> Result<(), String> {
        for node in &mut self.nodes {
            node.terminate()?;
        }
        self.nodes.iter_mut().try_for_each(|node| node.ended_well(patience))
    }

    pub fn kill_all(&mut self) {
        for node in &mut self.nodes {
            // Nothing more can be done about a process that cannot be killed.
            let _ = node.kill();
        }
    }

    /// The last lines of each node's log.
    pub fn last_words(&self) -> String {
        let mut text = String::new();
        for node in &self.nodes {
            let log = fs::read_to_string(&node.log).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            for line in &lines[lines.len().saturating_sub(LAST_LINES)..] {
                text += &format!("  {}: {line}\n", node.name);
            }
        }
        text
    }

    /// Lets the processes outlive the demo. Returns instructions for using and stopping them.
    pub fn leave_running(&mut self) -> String {
        let addrs: Vec<SocketAddr> = self.nodes.iter().map(|node| node.http).collect();
        let pids: Vec<String> =
            self.nodes.iter_mut().filter_map(|node| node.process.take()).map(|p| p.id().to_string()).collect();
        let mut text = String::from("\n");
        for node in &self.nodes {
            text += &format!("  {}  http://{}/cluster\n", node.name, node.http);
        }
        let path = |at: usize, path: &str| addrs.get(at).map(|addr| format!("http://{addr}{path}")).unwrap_or_default();
        text += "\ntry:\n";
        text += &format!("  curl -X POST {}\n", path(0, "/counter/increment"));
        text += &format!("  curl {}\n", path(1, "/counter"));
        text += &format!("  curl {}\n", path(2, "/cluster"));
        text += &format!("\nstop:\n  kill {} && rm -r {}", pids.join(" "), self.dir.display());
        text
    }

    pub fn remove_data(&self) {
        // Files that remain in the temporary directory do no harm.
        let _ = fs::remove_dir_all(&self.dir);
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.kill_all();
    }
}

pub struct Node {
    name: String,
    executable: PathBuf,
    arguments: Vec<OsString>,
    http: SocketAddr,
    log: PathBuf,
    process: Option<Child>,
}

impl Node {
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn http(&self) -> SocketAddr {
        self.http
    }

    /// The process id, or 0 while the node does not run.
    pub fn pid(&self) -> u32 {
        self.process.as_ref().map_or(0, Child::id)
    }

    /// Starts the process, or starts it again with its earlier data.
    pub fn start(&mut self) -> Result<(), String> {
        let failed = |error: std::io::Error| format!("{} cannot be started: {error}", self.name);
        let log = File::options().create(true).append(true).open(&self.log).map_err(failed)?;
        let mut command = Command::new(&self.executable);
        command.args(&self.arguments).stdin(Stdio::null()).stdout(log.try_clone().map_err(failed)?).stderr(log);
        // Environment variables for another cluster must not reach this one.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("SLIMCLUSTER_")) {
            command.env_remove(name);
        }
        self.process = Some(command.spawn().map_err(failed)?);
        Ok(())
    }

    /// Fails if the process does not run, such as after a crash.
    pub fn check_running(&mut self) -> Result<(), String> {
        match self.process.as_mut().map(Child::try_wait) {
            Some(Ok(Some(status))) => Err(format!("{} ended by itself: {status}", self.name)),
            Some(Err(error)) => Err(format!("{}: {error}", self.name)),
            Some(Ok(None)) => Ok(()),
            None => Err(format!("{} does not run", self.name)),
        }
    }

    /// The answer to `GET /cluster`, if there is one.
    pub fn view(&self) -> Option<serde_json::Value> {
        let answer = Client::new(self.http, LOOK_TIMEOUT).call("GET", "/cluster").ok()?;
        serde_json::from_str(&answer.body).ok()
    }

    /// Kills the process with SIGKILL, so that it cannot write anything more.
    pub fn kill(&mut self) -> Result<(), String> {
        let Some(mut process) = self.process.take() else { return Ok(()) };
        let killed = process.kill().and_then(|()| process.wait());
        killed.map(|_| ()).map_err(|error| format!("{} cannot be killed: {error}", self.name))
    }

    pub fn terminate(&mut self) -> Result<(), String> {
        self.check_running()?;
        let pid = i32::try_from(self.pid()).ok().and_then(Pid::from_raw);
        let sent = pid.map(|pid| kill_process(pid, Signal::TERM));
        match sent {
            Some(Ok(())) => Ok(()),
            _ => Err(format!("SIGTERM cannot be sent to {}", self.name)),
        }
    }

    pub fn ended_well(&mut self, patience: Duration) -> Result<(), String> {
        let start = std::time::Instant::now();
        while start.elapsed() < patience {
            match self.process.as_mut().map(Child::try_wait) {
                Some(Ok(Some(status))) if status.success() => {
                    self.process = None;
                    return Ok(());
                }
                Some(Ok(Some(status))) => {
                    return Err(format!("{} did not end well after SIGTERM: {status}", self.name));
                }
                _ => std::thread::sleep(super::LOOK_INTERVAL),
            }
        }
        Err(format!("{} does not end within {} s of SIGTERM", self.name, patience.as_secs()))
    }
}

/// Returns a free port that this process has not used, below the range for outgoing connections.
pub fn free_port() -> Result<u16, String> {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    for _ in 0..1_000 {
        let at = std::process::id() * 20 + GIVEN.fetch_add(1, Ordering::Relaxed);
        let address = (Ipv4Addr::LOCALHOST, 20_000 + (at % 12_000) as u16);
        if TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok() {
            return Ok(address.1);
        }
    }
    Err("no free port was found on 127.0.0.1".to_owned())
}
