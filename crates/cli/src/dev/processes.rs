//! The child processes of `slimcluster dev`. Each runs the user's program as one node, with its settings in environment
//! variables. This file starts and signals them, and collects their output.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use slimcluster::internal::unless_empty;
use slimcluster::settings::variables;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::sync::mpsc::Sender;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::os::group::Group;
use crate::os::replaceable_command;

/// A node needs up to ten seconds for a graceful shutdown. After this time, it is killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(12);

pub enum ProcessOutput {
    /// A line of the output of the node with this number.
    Line(usize, String),
    /// The process with this id, of the node with this number, has closed its output. So it has probably exited.
    Closed(usize, Option<u32>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    Running,
    Paused,
    Ended,
}

/// The ports of one node: for Raft and gossip, for the program's HTTP server, and for operators.
pub struct Ports {
    pub node: u16,
    pub http: u16,
    pub ops: u16,
}

/// One node of the program.
pub struct NodeProcess {
    pub name: String,
    /// The cluster port, for Raft and gossip.
    pub port: u16,
    pub http: SocketAddr,
    /// A program with its own HTTP server may serve the routes for operators here.
    pub ops: SocketAddr,
    pub state: ProcessState,
    /// The proxy between the nodes (`relay.rs`) drops this node's traffic, to simulate a network partition.
    pub is_partitioned: bool,
    number: usize,
    data: PathBuf,
    command: Vec<OsString>,
    environment: Vec<(&'static str, OsString)>,
    /// The process, and the task that reads its output.
    process: Option<(Group, JoinHandle<()>)>,
    output: Sender<ProcessOutput>,
}

impl NodeProcess {
    /// `seeds` has the addresses at which the nodes reach each other.
    pub fn new(
        number: usize,
        Ports { node: port, http, ops }: Ports,
        seeds: &[SocketAddr],
        data: PathBuf,
        command: &[OsString],
        output: Sender<ProcessOutput>,
    ) -> Self {
        let name = format!("n{}", number + 1);
        let http = SocketAddr::from((Ipv4Addr::LOCALHOST, http));
        let ops = SocketAddr::from((Ipv4Addr::LOCALHOST, ops));
        let all: Vec<String> = seeds.iter().map(SocketAddr::to_string).collect();
        let required = unless_empty(variables::REQUIRE_TOKEN.name).and_then(std::env::var_os);
        let environment = vec![
            (variables::CLUSTER.name, "dev".into()),
            (variables::NAME.name, name.clone().into()),
            (variables::NODES.name, seeds.len().to_string().into()),
            (variables::DATA.name, data.clone().into()),
            (variables::PORT.name, port.to_string().into()),
            // Advertise the relay's address instead of the node's own port, so that all traffic passes the relay.
            (variables::ADVERTISE.name, all[number].clone().into()),
            (variables::SEEDS.name, all.join(",").into()),
            (variables::HTTP.name, http.to_string().into()),
            ("OPS_ADDRESS", ops.to_string().into()),
            // The nodes cannot share the port in the developer's environment.
            (variables::OPS.name, "".into()),
            // A developer may ask for tokens, to try them.
            (variables::REQUIRE_TOKEN.name, required.unwrap_or_else(|| "false".into())),
        ];
        let command = command.to_vec();
        NodeProcess {
            name,
            port,
            http,
            ops,
            state: ProcessState::Ended,
            is_partitioned: false,
            number,
            data,
            command,
            environment,
            process: None,
            output,
        }
    }

    /// Lets this node bootstrap an empty cluster, even if the backup target has the backups of an earlier run.
    pub fn allow_empty_start(&mut self) {
        // The name lacks the prefix `SLIMCLUSTER_`, because a program without backups would warn of it as unknown.
        self.environment.push(("SLIM_DEV_STARTS_EMPTY", "true".into()));
    }

    pub fn start(&mut self) -> Result<(), String> {
        let Some((program, arguments)) = self.command.split_first() else { return Ok(()) };
        let cannot_start =
            |error| format!("{} cannot be started: {error}; build it first, or give `-- cargo run`", program.display());
        let mut command = replaceable_command(program.as_ref(), &self.data).map_err(cannot_start)?;
        command.args(arguments).envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Group::start(&mut command).map_err(cannot_start)?;
        let out = process.leader.stdout.take();
        let errors = process.leader.stderr.take();
        let number = self.number;
        let id = process.leader.id();
        let output = self.output.clone();
        let output = tokio::spawn(async move {
            tokio::join!(forward_lines(out, number, &output), forward_lines(errors, number, &output));
            let _ = output.send(ProcessOutput::Closed(number, id)).await;
        });
        self.process = Some((process, output));
        self.state = ProcessState::Running;
        Ok(())
    }

    /// The id of the process. After its end, there may be a new one.
    pub fn id(&self) -> Option<u32> {
        self.process.as_ref().and_then(|(process, _)| process.leader.id())
    }

    /// Ends the process at once, as a crash would.
    pub fn kill(&mut self) {
        self.process.iter().for_each(|(process, _)| process.kill());
    }

    /// Pauses the process, or resumes it.
    pub fn toggle_pause(&mut self) {
        let Some((process, _)) = &self.process else { return };
        let pauses = self.state == ProcessState::Running;
        process.set_paused(pauses);
        self.state = if pauses { ProcessState::Paused } else { ProcessState::Running };
    }

    /// Asks the process to shut down gracefully. [`NodeProcess::wait_for_exit`] waits for the end.
    pub fn stop(&mut self) {
        self.process.iter().for_each(|(process, _)| process.stop());
    }

    /// Waits for the end of the process, and says how it ended.
    pub async fn wait_for_exit(&mut self) -> Option<String> {
        let (process, output) = self.process.as_mut()?;
        let exit = async {
            // A script may end before its node. The output ends with the last of them.
            let _ = output.await;
            process.leader.wait().await
        };
        let how = match timeout(SHUTDOWN_TIMEOUT, exit).await {
            Ok(exit) => exit.map_or_else(|error| error.to_string(), |status| format!("has ended: {status}")),
            Err(_) => {
                self.kill();
                format!("does not stop within {SHUTDOWN_TIMEOUT:?}, and is killed")
            }
        };
        self.process = None;
        self.state = ProcessState::Ended;
        Some(how)
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

async fn forward_lines(from: Option<impl AsyncRead + Unpin>, number: usize, output: &Sender<ProcessOutput>) {
    let Some(from) = from else { return };
    let mut lines = BufReader::new(from).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line).trim_end().to_owned();
        if output.send(ProcessOutput::Line(number, line)).await.is_err() {
            return;
        }
    }
}
