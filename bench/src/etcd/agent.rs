//! The program `slimcluster`, and its command line for one node.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use serde_json::Value;

use crate::cluster::Result;
use crate::node::{client_address, peer_address};

static PROGRAM: OnceLock<PathBuf> = OnceLock::new();

/// Chooses the program of all agents. Without a path, Cargo builds it.
pub fn choose(program: Option<PathBuf>) -> Result<()> {
    let program = program.map_or_else(build, Ok)?;
    let help = Command::new(&program).args(["agent", "--help"]).output();
    if !help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("--etcd")) {
        return Err(format!("{} is not a program with `agent --etcd`", program.display()).into());
    }
    PROGRAM.get_or_init(|| program);
    Ok(())
}

pub fn command(number: u16, folder: &Path) -> io::Result<Command> {
    let mut command = Command::new(PROGRAM.get().ok_or(io::ErrorKind::NotFound)?);
    let seeds = [1, 2, 3].map(|number| peer_address(number).to_string()).join(",");
    command.args(["agent", "--cluster", "bench", "--nodes", "3", "--name", &format!("n{number}")]);
    command.args(["--port", &peer_address(number).port().to_string(), "--seeds", &seeds]);
    command.args(["--etcd", &client_address(number).to_string(), "--http", &client_address(number + 3).to_string()]);
    command.arg("--data").arg(folder).env("RUST_LOG", "error");
    Ok(command)
}

fn build() -> Result<PathBuf> {
    let output = Command::new("cargo")
        .args(["build", "--release", "--package", "slimcluster-cli", "--message-format", "json-render-diagnostics"])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .stderr(Stdio::inherit())
        .output()?;
    let executable = |line| Some(PathBuf::from(serde_json::from_str::<Value>(line).ok()?["executable"].as_str()?));
    Ok(str::from_utf8(&output.stdout)?.lines().find_map(executable).ok_or("Cargo could not build slimcluster")?)
}
