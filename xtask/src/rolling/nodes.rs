//! The processes of the three nodes, on free loopback ports.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use slimcluster_harness::{Process, Signal, command, free_address, try_until};

use super::Result;
use super::http::{self, PATIENCE};

pub const COUNT: usize = 3;
const KEY: (&str, &str) = ("SLIMCLUSTER_KEY", "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef");
/// The load fills this much log in a few seconds, so the nodes write snapshots all the time.
const SNAPSHOT_BYTES: u64 = 8 << 10;

/// Dropping a node kills its process.
pub struct Node {
    pub name: String,
    pub http: SocketAddr,
    options: String,
    folder: PathBuf,
    process: Option<Process>,
}

/// Prepares the nodes without starting them. Their data and their output go into `folder`.
pub fn prepare(folder: &Path, serialization: &str) -> Vec<Node> {
    let free = [(); 2 * COUNT].map(|()| free_address());
    let seeds = free[..COUNT].iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",");
    let node = |at: usize| {
        let (name, port, http) = (format!("n{}", at + 1), free[at].port(), free[COUNT + at]);
        let options = format!(
            "--name {name} --cluster c --nodes {COUNT} --port {port} --http {http} --seeds {seeds} \
             --serialization {serialization} --snapshot-bytes {SNAPSHOT_BYTES}"
        );
        Node { name, http, options, folder: folder.to_owned(), process: None }
    };
    (0..COUNT).map(node).collect()
}

/// Starts the nodes, and waits until they are ready.
pub fn start_all(nodes: &mut [Node], program: &Path) -> Result {
    nodes.iter_mut().try_for_each(|node| node.start(program))?;
    nodes.iter().try_for_each(|node| wait_for(|| node.call("GET /readyz")).map(drop))
}

impl Node {
    pub fn data(&self) -> PathBuf {
        self.folder.join(&self.name)
    }

    /// Starts `program` on the data that the node has.
    pub fn start(&mut self, program: &Path) -> Result {
        let failed = |error| format!("{} cannot be started: {error}", program.display());
        let data = self.data();
        let mut command = command(program);
        command.args(self.options.split(' ')).arg("--data").arg(&data).env(KEY.0, KEY.1);
        self.process = Some(Process::logged(&mut command, data.with_extension("log")).map_err(failed)?);
        Ok(())
    }

    /// Stops the process with SIGTERM. It must exit with 0.
    pub fn stop(&mut self) -> Result {
        let name = &self.name;
        let process = self.process.as_mut().ok_or_else(|| format!("{name} does not run"))?;
        process.signal(Signal::TERM).map_err(|error| format!("SIGTERM cannot be sent to {name}: {error}"))?;
        let status = self.await_exit()?;
        if status.success() { Ok(()) } else { Err(format!("{} did not stop in order: {status}", self.name)) }
    }

    fn await_exit(&mut self) -> Result<ExitStatus> {
        let name = &self.name;
        let process = self.process.as_mut().ok_or_else(|| format!("{name} does not run"))?;
        let status = process.exit_within(PATIENCE).map_err(|error| format!("{name}, {error}"))?;
        self.process = None;
        Ok(status)
    }

    /// Ends the process with SIGKILL.
    pub fn kill(&mut self) {
        self.process = None;
    }

    pub fn call(&self, request: &str) -> Result<String> {
        http::call(self.http, request, "").map_err(|error| format!("{}: {error}", self.name))
    }
}

/// Runs the program `slimcluster` that lies beside the new build, and returns its output.
pub fn run_cli(new: &Path, arguments: &[&str]) -> Result<String> {
    let mut cli = command(new.with_file_name("slimcluster"));
    crate::output_of(cli.args(arguments).env(KEY.0, KEY.1)).map_err(|error| error.to_string())
}

/// Looks until `look` succeeds. Returns its last error if that takes too long.
pub fn wait_for<T>(look: impl FnMut() -> Result<T>) -> Result<T> {
    try_until(PATIENCE, look)
}
