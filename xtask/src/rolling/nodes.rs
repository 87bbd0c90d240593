//! The processes of the three nodes, on free loopback ports.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::Result;
use super::http::{self, PATIENCE};

pub const COUNT: usize = 3;
/// The load fills this much log in a few seconds, so the nodes write snapshots all the time.
const SNAPSHOT_BYTES: u64 = 8 << 10;

/// Dropping a node kills its process.
pub struct Node {
    pub name: String,
    pub http: SocketAddr,
    options: String,
    folder: PathBuf,
    process: Option<Child>,
}

/// Prepares the nodes without starting them. Their data and their output go into `folder`.
pub fn prepare(folder: &Path, serialization: &str) -> Result<Vec<Node>> {
    // These ports are below the range for outgoing connections, so no client takes the port of a stopped node.
    let candidates = (10_000 + (std::process::id() % 900) as u16 * 10..20_000).map(|port| (Ipv4Addr::LOCALHOST, port));
    let free = candidates.filter(|address| TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok());
    let free: Vec<SocketAddr> = free.map(SocketAddr::from).take(2 * COUNT).collect();
    if free.len() < 2 * COUNT {
        return Err("too few ports are free on 127.0.0.1".to_owned());
    }
    let seeds = free[..COUNT].iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",");
    let node = |at: usize| {
        let (name, port, http) = (format!("n{}", at + 1), free[at].port(), free[COUNT + at]);
        let options = format!(
            "--name {name} --cluster rolling --nodes {COUNT} --port {port} --http {http} --seeds {seeds} \
             --serialization {serialization} --snapshot-bytes {SNAPSHOT_BYTES}"
        );
        Node { name, http, options, folder: folder.to_owned(), process: None }
    };
    Ok((0..COUNT).map(node).collect())
}

/// Starts the nodes, and waits until they are ready.
pub fn start_all(nodes: &mut [Node], program: &Path) -> Result {
    nodes.iter_mut().try_for_each(|node| node.start(program))?;
    nodes.iter().try_for_each(|node| wait_for(|| node.call("GET /readyz")).map(drop))
}

/// Variables for another cluster must not reach this one.
pub fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("SLIMCLUSTER_")) {
        command.env_remove(name);
    }
    command
}

impl Node {
    pub fn data(&self) -> PathBuf {
        self.folder.join(&self.name)
    }

    /// Starts `program` on the data that the node has.
    pub fn start(&mut self, program: &Path) -> Result {
        let failed = |error| format!("{} cannot be started: {error}", program.display());
        let data = self.data();
        let log = File::options().create(true).append(true).open(data.with_extension("log")).map_err(failed)?;
        let mut command = command(program);
        command.args(self.options.split(' ')).arg("--data").arg(data);
        command.stdin(Stdio::null()).stdout(log.try_clone().map_err(failed)?).stderr(log);
        self.process = Some(command.spawn().map_err(failed)?);
        Ok(())
    }

    /// Stops the process with SIGTERM. It must exit with 0.
    pub fn stop(&mut self) -> Result {
        let name = &self.name;
        let process = self.process.as_mut().ok_or_else(|| format!("{name} does not run"))?;
        let sent = Command::new("kill").args(["-TERM", &process.id().to_string()]).status();
        if !sent.is_ok_and(|status| status.success()) {
            return Err(format!("SIGTERM cannot be sent to {name}"));
        }
        let status = self.await_exit()?;
        if status.success() { Ok(()) } else { Err(format!("{} did not stop in order: {status}", self.name)) }
    }

    /// The process must exit with 2, the code of a node that did not start. Returns the last line of its output.
    pub fn await_refusal(&mut self) -> Result<String> {
        let status = self.await_exit().map_err(|error| format!("a start was not refused: {error}"))?;
        let log = std::fs::read_to_string(self.data().with_extension("log")).unwrap_or_default();
        let reason = log.lines().last().unwrap_or_default().to_owned();
        if status.code() == Some(2) {
            Ok(reason)
        } else {
            Err(format!("{} ended with {status}, not 2: {reason}", self.name))
        }
    }

    fn await_exit(&mut self) -> Result<ExitStatus> {
        let name = &self.name;
        let process = self.process.as_mut().ok_or_else(|| format!("{name} does not run"))?;
        let status = wait_for(|| process.try_wait().ok().flatten().ok_or_else(|| format!("{name} does not stop")))?;
        self.process = None;
        Ok(status)
    }

    /// Ends the process with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // Nothing more can be done about a process that cannot be killed.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }

    pub fn call(&self, request: &str) -> Result<String> {
        http::call(self.http, request).map_err(|error| format!("{}: {error}", self.name))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Looks until `look` succeeds. Returns its last error if that takes too long.
pub fn wait_for<T>(mut look: impl FnMut() -> Result<T>) -> Result<T> {
    let begin = Instant::now();
    loop {
        match look() {
            Err(_) if begin.elapsed() < PATIENCE => std::thread::sleep(Duration::from_millis(20)),
            result => return result.map_err(|error| format!("after {} s: {error}", PATIENCE.as_secs())),
        }
    }
}
