//! Three nodes: processes of one executable on free loopback ports, with their data in a temporary directory.

use std::ffi::OsString;
use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::{Client, Process, Signal, TERMINATE, command, free_address, free_port, os, until};

/// Three nodes survive the failure of one.
const COUNT: usize = 3;
/// How many lines of each node's log are shown after a failure.
const LAST_LINES: usize = 12;
/// The limit for one request to a node.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

/// The three nodes. Dropping this value kills those that still run. A failing test also prints their logs.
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
        let all = [(); COUNT].map(|()| (free_port(), free_address()));
        let seeds: Vec<String> = all.iter().map(|(port, _)| format!("127.0.0.1:{port}")).collect();
        let cluster = format!("demo-{unique:016x}");
        let seeds = seeds.join(",");
        let node = |(at, (port, http)): (usize, (u16, SocketAddr))| {
            let name = format!("n{}", at + 1);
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

    /// Starts all nodes, and waits until they are ready.
    ///
    /// # Panics
    /// If that takes longer than `patience`.
    pub fn started(mut self, patience: Duration) -> Nodes {
        self.iter_mut().try_for_each(Node::start).expect("running nodes");
        let readiness = |node: &Node| Client::new(node.http, patience).call("GET", "/readyz");
        until(patience, "ready nodes", || self.iter().all(|node| readiness(node).is_ok_and(|it| it.status == 200)));
        self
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

    /// Lets the processes outlive this one. Returns their ids.
    pub fn detach(&mut self) -> Vec<u32> {
        self.nodes.iter_mut().filter_map(|node| node.process.take()).map(Process::detach).collect()
    }

    pub fn remove_data(&self) {
        // Files that remain in the temporary directory do no harm.
        let _ = fs::remove_dir_all(&self.dir);
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the nodes in {} have said:\n{}", self.dir.display(), self.last_words());
        }
    }
}

pub struct Node {
    name: String,
    executable: PathBuf,
    arguments: Vec<OsString>,
    http: SocketAddr,
    log: PathBuf,
    process: Option<Process>,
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
        self.process.as_ref().map_or(0, |process| process.id())
    }

    /// Starts the process, or starts it again with its earlier data.
    pub fn start(&mut self) -> Result<(), String> {
        let mut command = command(&self.executable);
        // The nodes have no cluster key, and so no API token.
        let started =
            Process::logged(command.args(&self.arguments).env("SLIMCLUSTER_REQUIRE_TOKEN", "false"), &self.log);
        self.process = Some(started.map_err(|error| format!("{} cannot be started: {error}", self.name))?);
        Ok(())
    }

    /// Fails if the process does not run, such as after a crash.
    pub fn check_running(&mut self) -> Result<(), String> {
        match self.process.as_mut().map(|process| process.try_wait()) {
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

    /// Whether this node votes, in a cluster that survives a failure.
    pub fn is_healthy(&self) -> bool {
        self.view().is_some_and(|view| {
            view["tolerates"] == 1 && view["voter_ids"].as_array().is_some_and(|ids| ids.contains(&view["node"]["id"]))
        })
    }

    /// Kills the process with SIGKILL, so that it cannot write anything more.
    pub fn kill(&mut self) -> Result<(), String> {
        let Some(mut process) = self.process.take() else { return Ok(()) };
        let killed = process.kill().and_then(|()| process.wait());
        killed.map(|_| ()).map_err(|error| format!("{} cannot be killed: {error}", self.name))
    }

    pub fn terminate(&mut self) -> Result<(), String> {
        self.check_running()?;
        let sent = self.process.as_deref_mut().map_or(Ok(()), os::terminate);
        sent.map_err(|error| format!("{TERMINATE} cannot be sent to {}: {error}", self.name))
    }

    pub fn signal(&self, signal: Signal) -> Result<(), String> {
        let process = self.process.as_ref().ok_or_else(|| format!("{} does not run", self.name))?;
        process.signal(signal).map_err(|error| format!("{signal:?} cannot be sent to {}: {error}", self.name))
    }

    pub fn ended_well(&mut self, patience: Duration) -> Result<(), String> {
        let mut process = self.process.take().ok_or_else(|| format!("{} does not run", self.name))?;
        match process.exit_within(patience) {
            Ok(status) if os::has_terminated_well(status) => Ok(()),
            Ok(status) => Err(format!("{} did not end well after {TERMINATE}: {status}", self.name)),
            Err(error) => Err(format!("{} got {TERMINATE}, but {error}", self.name)),
        }
    }
}
