//! The HTTP API of `slimcluster agent`, and the other commands, as users of three real processes see them.

mod backups;
mod commands;
mod contract;
mod conversion;
mod damage;
mod databases;
mod edge;
mod errors;
mod etcd;
mod health;
// `http.rs` and `nodes.rs` are links to files of the counter's demo. A package gets copies of them.
#[expect(dead_code, reason = "the demo of the counter needs more of it")]
mod http;
#[cfg(target_os = "linux")]
mod memory;
#[expect(dead_code, reason = "the demo of the counter needs more of it")]
mod nodes;
// `notes.rs` and `shop.rs` are links to the state machines that the archives hold.
mod notes;
mod numbers;
mod page;
mod queues;
mod restores;
mod s3;
mod settings;
mod shell;
#[expect(dead_code, reason = "the tests of the archives need more of it")]
mod shop;
mod single;
mod states;
mod tools;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use http::Client;
use nodes::{Node, Nodes};
use rustix::process::{Pid, Signal, kill_process};

const AGENT: &str = env!("CARGO_BIN_EXE_slimcluster");
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(20);

fn start() -> Nodes {
    start_with(|nodes| nodes)
}

fn start_with(options: impl FnOnce(Nodes) -> Nodes) -> Nodes {
    let mut nodes = options(Nodes::new(Path::new(AGENT), Some("agent")).unwrap());
    nodes.iter_mut().try_for_each(Node::start).unwrap();
    let is_ready = |node: &Node| {
        let answer = Client::new(node.http(), PATIENCE).call("GET", "/readyz");
        answer.is_ok_and(|answer| answer.status == 200)
    };
    let begin = Instant::now();
    while !nodes.iter().all(is_ready) {
        assert!(begin.elapsed() < PATIENCE, "the nodes do not become ready\n{}", nodes.last_words());
        std::thread::sleep(LOOK_INTERVAL);
    }
    nodes
}

/// Returns the output of a success, or all that a failure with exit code 1 has said.
fn output_of(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    match output.status.code() {
        Some(0) => Ok(out),
        Some(1) => Err(out + &error),
        other => panic!("{other:?}: {out}{error}"),
    }
}

#[track_caller]
fn assert_says(text: impl AsRef<str>, expected: &str) {
    assert!(text.as_ref().contains(expected), "{expected:?} is not in {:?}", text.as_ref());
}

/// Stops the process where it is, or lets it go on.
fn signal(node: &Node, signal: Signal) {
    let pid = i32::try_from(node.pid()).ok().and_then(Pid::from_raw).expect("a running node");
    kill_process(pid, signal).unwrap();
}
