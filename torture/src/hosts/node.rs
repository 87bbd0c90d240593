//! The process of one node.

use std::fs::{self};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use slimcluster_harness::{Process, Signal};

use super::command::output;
use super::disk::Disk;
use super::{network, syncs};
use crate::{NODES, PATIENCE, Result};

pub const BACKUPS: &str = "place";
const KEY: (&str, &str) = ("SLIMCLUSTER_KEY", "1111111111111111111111111111111122222222222222222222222222222222");
const BACKUP_KEY: (&str, &str) =
    ("SLIMCLUSTER_BACKUP_KEY", "3333333333333333333333333333333344444444444444444444444444444444");

pub struct Node {
    number: usize,
    process: Option<Process>,
    pub program: PathBuf,
    pub disk: Disk,
    /// A fault allows this process to end by itself.
    pub may_end: bool,
}

impl Node {
    pub fn new(number: usize) -> Result<Node> {
        let disk = Disk::new(format!("n{number}"))?;
        Ok(Node { number, process: None, program: program("torture-drivers")?, disk, may_end: false })
    }

    pub fn start(&mut self) -> Result<()> {
        let mut command = command(&self.program, self.number, NODES, &self.disk.data());
        // With a short log, a node that returns often needs a snapshot, and images of the databases.
        command.args(["--snapshot-bytes", "262144", "--replace-after", "3"]);
        command
            .envs([("SLIMCLUSTER_BACKUP", BACKUPS), ("SLIMCLUSTER_BACKUP_LOG", "1h"), BACKUP_KEY])
            .env("SLIMCLUSTER_BACKUP_SCHEDULE", "*/15 * * * * *");
        self.process = Some(spawn(self.number, &mut command)?);
        self.may_end = false;
        Ok(())
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(self.process.as_ref().ok_or("the node does not run")?.signal(signal)?)
    }

    pub fn kill(&mut self) -> Result<()> {
        self.check_running()?;
        self.process = None;
        Ok(())
    }

    pub fn stop(&mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        match self.process.take().ok_or("the node does not run")?.exit_within(PATIENCE) {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(format!("n{} has stopped with {status}", self.number).into()),
            Err(_) => Err(format!("n{} does not stop", self.number).into()),
        }
    }

    /// No fault allows an end by a signal, such as SIGSEGV.
    pub fn check_running(&mut self) -> Result<()> {
        let Some(status) = self.take_status()? else { return Ok(()) };
        if self.may_end && status.code().is_some() {
            return Ok(());
        }
        let log = fs::read_to_string(log(self.number))?;
        Err(format!("n{} has ended with {status}: {}", self.number, log.lines().last().unwrap_or_default()).into())
    }

    pub fn check_log(&self) -> Result<()> {
        match fs::read_to_string(log(self.number))?.lines().find(|line| line.contains("panicked at")) {
            Some(line) => Err(format!("{}: {line}", log(self.number)).into()),
            None => Ok(()),
        }
    }

    fn take_status(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self
            .process
            .as_mut()
            .map(|process| process.try_wait())
            .transpose()?
            .flatten()
            .inspect(|_| self.process = None))
    }
}

/// Prepares `torture-node` as one of `nodes` voters.
pub fn command(program: &Path, number: usize, nodes: usize, data: &str) -> Command {
    let seeds: Vec<String> = (0..nodes).map(|node| format!("{}:60001", network::address(node))).collect();
    let mut command = Command::new(program);
    command.args(["--name", &format!("n{number}"), "--cluster", "torture", "--nodes", &nodes.to_string()]);
    command.args(["--data", data, "--bind", &network::address(number).to_string(), "--seeds", &seeds.join(",")]);
    // The clients run on the host of their node, without a proxy.
    command.envs([KEY, ("SLIMCLUSTER_REQUIRE_TOKEN", "false")]);
    command
}

/// Starts any program with the network and the syncs of a host.
pub fn spawn(number: usize, command: &mut Command) -> Result<Process> {
    syncs::delayed(number, || {
        network::enter(number);
        Ok(Process::logged(command, log(number)).map_err(|error| format!("{:?}: {error}", command.get_program()))?)
    })
}

fn log(number: usize) -> String {
    format!("n{number}.log")
}

/// A program beside this one.
pub fn program(name: &str) -> Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name(name))
}

/// Runs the command-line tool, and returns its output.
pub fn slimcluster(arguments: &[&str]) -> Result<String> {
    output(Command::new(program("slimcluster")?).args(arguments).envs([KEY, BACKUP_KEY]))
}
