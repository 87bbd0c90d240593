//! Runs one of the programs in `bench` with slow links and slow syncs. `bench/src/hosts.rs` reads the variables.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use crate::Result;
use crate::hosts::{command, isolation, network, syncs};

const HOSTS: usize = 3;
/// This folder is in memory, so a sync takes only its delay.
const FOLDER: &str = "/run/data";

#[derive(clap::Args)]
pub struct Options {
    /// With 0, all nodes share one host.
    #[arg(long, default_value_t = 2)]
    round_trip_ms: u64,
    #[arg(long, default_value_t = 2)]
    sync_ms: u64,
    /// The benchmark and its arguments.
    #[arg(last = true, required = true)]
    program: Vec<OsString>,
    /// This process has its own namespaces.
    #[arg(long, hide = true)]
    isolated: bool,
}

pub fn run(options: &Options) -> Result<()> {
    if !options.isolated {
        let arguments = env::args_os().skip(2);
        return complete(isolation::this_program(Path::new("."))?.args(["zones", "--isolated"]).args(arguments));
    }
    isolation::check()?;
    network::create(HOSTS)?;
    fs::create_dir(FOLDER)?;
    command::run(&format!("mount -t tmpfs tmpfs {FOLDER}"))?;
    let mut program = Command::new(&options.program[0]);
    program.args(&options.program[1..]).env("BENCH_FOLDER", FOLDER);
    for host in (0..HOSTS).filter(|_| options.round_trip_ms > 0) {
        network::set_round_trip(host, Duration::from_millis(options.round_trip_ms));
        program.env(format!("BENCH_HOST_{host}"), network::address(host).to_string());
    }
    network::enter(0);
    syncs::set_delay(0, Duration::from_millis(options.sync_ms));
    syncs::delayed(0, || complete(&mut program))
}

fn complete(command: &mut Command) -> Result<()> {
    let name = command.get_program().display().to_string();
    let status = command.status().map_err(|error| format!("{name}: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("{name} has ended with {status}").into()) }
}
