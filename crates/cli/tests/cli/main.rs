//! The program `slimcluster` as its users see it: the HTTP API of real agents, and the other commands.

mod access;
mod answers;
mod backups;
mod commands;
mod contract;
mod damage;
mod databases;
mod edge;
mod errors;
mod etcd;
mod extensions;
mod health;
#[cfg(target_os = "linux")]
mod hosts;
mod log;
#[cfg(target_os = "linux")]
mod memory;
mod moments;
// `notes.rs` and `shop.rs` are copies of the state machines that the archives hold.
mod notes;
mod numbers;
mod owners;
mod page;
mod places;
mod queues;
mod restores;
mod reused_keys;
mod s3;
mod settings;
mod shell;
mod shell_random;
mod shell_scripts;
#[expect(dead_code, reason = "the tests of the archives need more of it")]
mod shop;
mod single;
mod statements;
mod states;
mod tenants;
mod terminal;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use slimcluster_harness::Nodes;

const AGENT: &str = env!("CARGO_BIN_EXE_slimcluster");
/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(20);

fn start() -> Nodes {
    start_with(|nodes| nodes)
}

fn start_with(options: impl FnOnce(Nodes) -> Nodes) -> Nodes {
    options(Nodes::new(Path::new(AGENT), Some("agent")).unwrap()).started(PATIENCE)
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

#[cfg(not(target_os = "linux"))]
#[test]
#[ignore = "LEFT OUT: `hosts` and `memory` need Linux, for namespaces and a memory limit"]
fn modules_for_linux() {}
