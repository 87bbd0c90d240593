//! `slimcluster dev`: runs the user's program as a local cluster. Keyboard shortcuts inject failures: they kill, pause
//! or partition a node.
//!
//! `processes` runs the nodes, `relay` is the network between them, and `keys` reads the keyboard.

mod keys;
mod processes;
mod relay;

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use tokio::sync::{mpsc, watch};

use crate::node::{Node, ask_all};
use crate::os::group::NO_PAUSE;
use crate::os::signals;
use crate::text::printable;
use crate::view::ClusterView;
use processes::{NodeProcess, Ports, ProcessOutput, ProcessState};

/// How often the nodes are asked for their leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The capacity of the channel for the nodes' output. A node blocks if it writes faster than the terminal shows it.
const OUTPUT_LINES_MAX: usize = 10_000;
/// ANSI colour codes, one for each node.
const COLOURS: [u8; 9] = [36, 33, 35, 32, 34, 91, 96, 93, 95];

const NO_LEADER: &str = "no leader is known. If your program has its own HTTP server, call serve_ops at $OPS_ADDRESS";

const HELP: &str = "\
1-9  select this node                       k  kill it, or start it again
l    select the leader                      r  restart it gracefully
p    pause it, or resume it                 q  stop everything
c    cut it off from the others, or not";

#[derive(Args)]
pub struct Options {
    /// The number of nodes to start, from 1 to 9.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// The HTTP port of the first node. The other nodes use the following ports.
    #[arg(long, value_name = "PORT", default_value_t = 8081)]
    http_port: u16,
    /// Keeps the nodes' data in this directory. Without this option, each run starts an empty cluster.
    #[arg(long, value_name = "DIR", value_parser = crate::values::path())]
    data: Option<PathBuf>,
    /// The program to run, and its arguments. The program must read its settings with `Cluster::from_env()`.
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    command: Vec<OsString>,
}

/// The running local cluster.
struct DevCluster {
    processes: Vec<NodeProcess>,
    /// The ports of the nodes whose traffic the relays drop.
    partitioned: relay::Partitioned,
    /// The node on which the keyboard shortcuts act. `None` after an invalid selection, so that no key hits the wrong
    /// node.
    selected: Option<usize>,
    leader: Option<usize>,
    has_colours: bool,
}

/// Runs until the user ends it.
pub fn run(options: Options) -> Result<ExitCode, String> {
    let temporary = tempfile::tempdir().map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    let data = options.data.clone().unwrap_or_else(|| temporary.path().to_owned());
    let runtime = tokio::runtime::Runtime::new().map_err(|error| error.to_string())?;
    runtime.block_on(serve(&options, data))
}

async fn serve(options: &Options, data: PathBuf) -> Result<ExitCode, String> {
    let (output, mut receiver) = mpsc::channel(OUTPUT_LINES_MAX);
    let partitioned = watch::Sender::new(Vec::new());
    let count = usize::from(options.nodes);
    // Each node needs three ports beside HTTP: its cluster port for Raft and gossip, the relay (proxy) through which
    // the others reach that port, and its port for operators.
    let ports = free_ports(3 * count)?;
    let (ports, others) = ports.split_at(count);
    let (relays, ops) = others.split_at(count);
    let relays: Vec<SocketAddr> = relays.iter().map(|port| (Ipv4Addr::LOCALHOST, *port).into()).collect();
    let mut processes = Vec::new();
    for (number, port) in ports.iter().enumerate() {
        let http = options.http_port.checked_add(number as u16).ok_or("--http-port is too high: give a lower port")?;
        let used = |error| format!("port {http} cannot be used: {error}; give another --http-port");
        // Only test the port, and free it again, so that a conflict gets a clear message before any node starts.
        TcpListener::bind((Ipv4Addr::LOCALHOST, http)).map_err(used)?;
        let data = data.join(format!("n{}", number + 1));
        let command = &options.command;
        let mut process = NodeProcess::new(
            number,
            Ports { node: *port, http, ops: ops[number] },
            &relays,
            data,
            command,
            output.clone(),
        );
        if options.data.is_none() {
            // Each run is a new cluster, so the backups of an earlier run must not prevent its bootstrap.
            process.allow_empty_start();
        }
        processes.push(process);
    }
    let relays: Vec<_> = relays.into_iter().zip(ports.iter().copied()).collect();
    relay::start(&relays, &partitioned)
        .await
        .map_err(|error| format!("cannot open the local relay ports between the nodes: {error}"))?;
    let mut dev =
        DevCluster { processes, partitioned, selected: Some(0), leader: None, has_colours: io::stdout().is_terminal() };
    let mut keys = keys::read()?;
    dev.announce(HELP);
    dev.announce(NO_PAUSE.unwrap_or_default());
    for number in 0..count {
        dev.processes[number].start()?;
        dev.announce(format_args!(
            "{} gets the HTTP address {}",
            dev.processes[number].name, dev.processes[number].http
        ));
        dev.announce(format_args!("{} gets OPS_ADDRESS={}", dev.processes[number].name, dev.processes[number].ops));
    }
    let mut leaders = watch_leader(dev.processes.iter().flat_map(|process| [process.http, process.ops]).collect());
    let mut stop_requested = signals::stop_requested().map_err(|error| error.to_string())?;
    // Standard input may end, as in a script.
    let mut has_keys = true;
    loop {
        if !has_keys && dev.none_runs() {
            return Err("no node runs, and none can be restarted, because standard input is closed".to_owned());
        }
        tokio::select! {
            Some(output) = receiver.recv() => dev.on_output(output).await,
            key = keys.pressed.recv(), if has_keys => match key {
                Some('q') => break,
                // A key may fail, for example while the program is being rebuilt. Show the error, and keep the other
                // nodes running.
                Some(key) => dev.on_key(key).await.unwrap_or_else(|reason| dev.announce(reason)),
                None => has_keys = false,
            },
            Ok(()) = leaders.changed() => {
                let (leader, text) = leaders.borrow_and_update().clone();
                dev.leader = leader;
                dev.announce(text);
            }
            _ = &mut stop_requested => break,
        }
    }
    dev.announce("all nodes stop");
    dev.processes.iter_mut().for_each(NodeProcess::stop);
    for number in 0..count {
        dev.report_exit(number).await;
    }
    Ok(ExitCode::SUCCESS)
}

impl DevCluster {
    /// Prints a message of this program, in bold to tell it from the output of the nodes.
    fn announce(&self, what: impl Display) {
        let mut out = io::stdout().lock();
        for line in what.to_string().lines() {
            // The write fails if the reader has gone.
            let _ = if self.has_colours { writeln!(out, "\x1b[1m{line}\x1b[0m") } else { writeln!(out, "{line}") };
        }
    }

    async fn on_output(&mut self, output: ProcessOutput) {
        match output {
            ProcessOutput::Line(number, line) => {
                let name = &self.processes[number].name;
                let colour = COLOURS[number % COLOURS.len()];
                let mut out = io::stdout().lock();
                let _ = match self.has_colours {
                    true => writeln!(out, "\x1b[{colour}m{name} │\x1b[0m {line}"),
                    false => writeln!(out, "{name} │ {line}"),
                };
            }
            // Compare the process id, because the node may have been restarted since.
            ProcessOutput::Closed(number, id) if self.processes[number].id() == id => self.report_exit(number).await,
            ProcessOutput::Closed(..) => {}
        }
    }

    /// Waits for a process to exit, and prints how it has ended.
    async fn report_exit(&mut self, number: usize) {
        if let Some(how) = self.processes[number].wait_for_exit().await {
            self.announce(format_args!("{} {how}", self.processes[number].name));
            if self.none_runs() {
                self.announce("no node runs: k starts one, q quits");
            }
        }
    }

    fn none_runs(&self) -> bool {
        self.processes.iter().all(|process| process.state == ProcessState::Ended)
    }

    async fn on_key(&mut self, key: char) -> Result<(), String> {
        let number = match key {
            'l' => self.leader,
            key => key.to_digit(10).and_then(|digit| (digit as usize).checked_sub(1)),
        };
        if key == 'l' || key.is_ascii_digit() {
            self.selected = number.filter(|number| *number < self.processes.len());
            let unknown = || if key == 'l' { NO_LEADER.to_owned() } else { format!("there is no node {key}") };
            self.announce(format_args!("{} is selected", self.processes[self.selected.ok_or_else(unknown)?].name));
            return Ok(());
        }
        let selected = self.selected.ok_or("no node is selected: press its number, or l for the leader")?;
        let process = &mut self.processes[selected];
        let done = match (key, process.state) {
            ('k' | 'r', ProcessState::Ended) => {
                process.start()?;
                "starts"
            }
            ('k', _) => {
                process.kill();
                "is killed"
            }
            ('r', _) => {
                process.stop();
                self.report_exit(selected).await;
                self.processes[selected].start()?;
                "starts again"
            }
            ('p', ProcessState::Ended) => "does not run",
            ('p', state) => {
                NO_PAUSE.map_or(Ok(()), Err)?;
                process.toggle_pause();
                if state == ProcessState::Running { "is paused" } else { "is resumed" }
            }
            ('c', _) => {
                process.is_partitioned = !process.is_partitioned;
                let port = process.port;
                let is_partitioned = process.is_partitioned;
                self.partitioned.send_modify(|partitioned| {
                    partitioned.retain(|other| *other != port);
                    partitioned.extend(is_partitioned.then_some(port));
                });
                if is_partitioned { "is cut off from the others" } else { "reaches the others again" }
            }
            _ => {
                self.announce(HELP);
                return Ok(());
            }
        };
        self.announce(format_args!("{} {done}", self.processes[selected].name));
        Ok(())
    }
}

/// Polls the nodes, and reports each change of the leader: its number, and a sentence. `nodes` has two addresses in a
/// row for each node: its HTTP port and its port for operators.
fn watch_leader(nodes: Vec<SocketAddr>) -> watch::Receiver<(Option<usize>, String)> {
    let (sender, receiver) = watch::channel((None, String::new()));
    std::thread::spawn(move || {
        let nodes: Vec<Node> = nodes.iter().map(|http| Node::new(&http.to_string())).collect();
        while !sender.is_closed() {
            let views = ask_all(&nodes, ClusterView::fetch);
            // A former leader may not know yet that there is another one, so the highest term wins.
            let leaders = (0..).zip(&views).filter_map(|(number, view)| Some((view.as_ref().ok()?.leads()?, number)));
            let line = match leaders.max() {
                // Each node has two addresses in the list, so halving the position gives its number.
                Some(((term, name), number)) => (Some(number / 2), format!("{} leads in term {term}", printable(name))),
                None => (None, "there is no leader".to_owned()),
            };
            // Report nothing while no node responds, for example during the start.
            if views.iter().any(Result::is_ok) {
                sender.send_if_modified(|before| std::mem::replace(before, line.clone()) != line);
            }
            std::thread::sleep(LEADER_POLL_INTERVAL);
        }
    });
    receiver
}

/// Returns ports that are free for TCP and UDP. They are below the ephemeral range, so that no outgoing connection
/// takes the port of a node that is down.
fn free_ports(count: usize) -> Result<Vec<u16>, String> {
    // Begin at a place that depends on the process id, so that two clusters which start together get different ports.
    // The 10,000 ports form 333 blocks of 30, and nine nodes need 27 ports.
    let begin = std::process::id() % 333 * 30;
    let ports = (begin..begin + 10_000).map(|at| 20_000 + (at % 10_000) as u16);
    let is_free = |port: &u16| {
        let address = (Ipv4Addr::LOCALHOST, *port);
        TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
    };
    let free: Vec<u16> = ports.filter(is_free).take(count).collect();
    if free.len() == count {
        Ok(free)
    } else {
        Err("too few of the ports 20000 to 29999 are free on 127.0.0.1".to_owned())
    }
}
