//! A host is a set of Linux namespaces. It has no way to any real network.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use slimcluster_harness::Process;
use tempfile::TempDir;

/// Only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(90);
pub const ADDRESS: &str = "ip addr add 10.9.0.1/24 dev eth0";
pub const SERVES: &str = "serving HTTP";

/// Like a host that boots: `eth0` is connected but has no address, and Docker's bridge has one.
const BOOT: &str = "echo 127.0.0.1 localhost > hosts && mount --bind hosts /etc/hosts && ip link set lo up
    echo hosts: files > nsswitch && mount --bind nsswitch /etc/nsswitch.conf
    ip link add docker0 type veth peer name guest && ip addr add 172.17.0.1/16 dev docker0
    ip link add eth0 type veth peer name cable
    for name in docker0 guest eth0 cable; do ip link set $name up; done";

pub struct Host {
    keeper: Program,
    folder: TempDir,
}

impl Host {
    /// Returns `None` if the system allows no namespaces, or lacks the program `ip`.
    pub fn boot() -> Option<Host> {
        let trial = Command::new("unshare").args(["-Urnm", "ip", "link", "add", "type", "veth"]).output();
        if !trial.is_ok_and(|output| output.status.success()) {
            slimcluster_harness::leave_out("`unshare -Urnm` and `ip`");
            return None;
        }
        let mut command = Command::new("unshare");
        command.args(["-Urnm", "sh", "-c", "echo ready && exec cat"]);
        let host = Host::kept_by(Program::start(command));
        host.run(BOOT);
        Some(host)
    }

    fn kept_by(mut keeper: Program) -> Host {
        keeper.expect("ready");
        Host { keeper, folder: tempfile::tempdir().unwrap() }
    }

    /// The host at the other end of `eth0`, with 10.9.0.2 and fd09::2.
    pub fn neighbour(&self) -> Host {
        let other = Host::kept_by(self.start("exec unshare -n sh -c 'echo ready && exec cat'"));
        self.run(&format!("ip link set cable netns {}", other.keeper.child.id()));
        other.run("ip link set lo up && ip link set cable up");
        other.run("ip addr add 10.9.0.2/24 dev cable && ip addr add fd09::2/64 dev cable nodad");
        other
    }

    pub fn run(&self, script: &str) {
        let (code, said) = self.start(script).end();
        assert_eq!(code, Some(0), "{script}: {said}");
    }

    /// Runs `slimcluster COMMAND`. The words of `settings` are its options, and its variables without their prefix.
    pub fn slimcluster(&self, command: &str, settings: &str) -> Program {
        let all = format!("NAME=a CLUSTER=c NODES=1 DATA=data KEY={} {settings}", "7".repeat(64));
        let (options, variables): (Vec<&str>, Vec<&str>) =
            all.split_whitespace().partition(|word| word.starts_with("--"));
        let set = |word: &&str| match word.strip_suffix('=') {
            Some(name) => format!("unset SLIMCLUSTER_{name}; "),
            None => format!("export SLIMCLUSTER_{word}; "),
        };
        let variables: String = variables.iter().map(set).collect();
        self.start(&format!("{variables} exec \"$0\" {command} {}", options.join(" ")))
    }

    pub fn agent(&self, settings: &str) -> Program {
        self.slimcluster("agent", settings)
    }

    fn start(&self, script: &str) -> Program {
        let mut command = Command::new("nsenter");
        command.args(["-U", "-n", "-m", "--preserve-credentials", "-t", &self.keeper.child.id().to_string()]);
        command.args(["sh", "-efc", &format!("exec 2>&1; cd \"$1\"; {script}"), env!("CARGO_BIN_EXE_slimcluster")]);
        command.arg(self.folder.path()).env_remove("RUST_LOG");
        Program::start(command)
    }
}

pub struct Program {
    child: Process,
    lines: Receiver<String>,
    said: String,
}

impl Program {
    fn start(mut command: Command) -> Program {
        let mut child = Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped())).unwrap();
        let (output, (sender, lines)) = (BufReader::new(child.stdout.take().unwrap()), channel());
        std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Program { child, lines, said: String::new() }
    }

    /// Waits until the process has printed `text`. Returns false if it ends instead.
    pub fn says(&mut self, text: &str) -> bool {
        let began = Instant::now();
        while !self.said.contains(text) {
            let line = self.lines.recv_timeout(PATIENCE.saturating_sub(began.elapsed()));
            assert!(began.elapsed() < PATIENCE, "neither {text:?} nor the end:\n{}", self.said);
            let Ok(line) = line else { return false };
            self.said.extend([&line, "\n"]);
        }
        true
    }

    pub fn expect(&mut self, text: &str) {
        assert!(self.says(text), "no {text:?}:\n{}", self.said);
    }

    /// Waits for the exit code and all output.
    pub fn end(mut self) -> (Option<i32>, String) {
        self.says("\0");
        (self.child.wait().unwrap().code(), self.said)
    }
}
