//! Five real processes use SQL, a queue, keys, locks, shards and etcd at once, while faults strike. Independent checks
//! then judge the history. `.ci/torture` builds the programs, and starts this one.
//!
//! A seed decides the faults and the requests, but not their timing. So a failure may need several runs of its seed.
//!
//! Reading order: `plan` (the faults of a seed), `trial` (one run), `faults`, `cluster`, `hosts`, `clients`, `checks`.
//! `bench` and `zones` are further commands, which measure on the same hosts.

mod bench;
mod checks;
mod clients;
mod cluster;
mod faults;
mod history;
mod hosts;
mod plan;
mod trial;
mod zones;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use std::{env, fs};

use clap::{Args, Parser, Subcommand};

use crate::hosts::isolation;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const NODES: usize = 5;
/// Only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(100);

#[derive(Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    options: Option<Options>,
}

#[derive(Subcommand)]
enum Command {
    /// Measures the writes of three nodes while one is slow or lost, and prints Markdown tables.
    Bench(bench::Options),
    /// Runs another benchmark on three hosts with slow links and slow syncs.
    Zones(zones::Options),
}

#[derive(Args)]
struct Options {
    /// The first seed. Odd seeds begin with the last release. Seeds 2, 3, 6, 7 and so on use the layer of the drivers.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of seeds. The first failure ends the run.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Plants a bug for each check, and fails unless all are found.
    #[arg(long)]
    control: bool,
    /// The absolute path of `torture-node`, built with the last release.
    #[arg(long)]
    release: PathBuf,
    /// The service of release 0.1.2. It founds the cluster, so that the release has a database that is not converted.
    #[arg(long)]
    founder: Option<PathBuf>,
    /// A seed that fails leaves its history, logs and disks here.
    #[arg(long)]
    folder: PathBuf,
    /// The seed of a process that has its own namespaces.
    #[arg(long, hide = true)]
    isolated: Option<u64>,
}

fn main() -> ExitCode {
    let result = match Arguments::parse() {
        Arguments { command: Some(Command::Bench(options)), .. } => bench::run(&options),
        Arguments { command: Some(Command::Zones(options)), .. } => zones::run(&options),
        Arguments { options: Some(Options { isolated: Some(seed), release, founder, .. }), .. } => {
            isolation::check().and_then(|()| trial::run(seed, release, founder.as_deref()))
        }
        Arguments { options, .. } => run_seeds(&options.expect("clap requires a command or options")),
    };
    result.inspect_err(|error| eprintln!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run_seeds(options: &Options) -> Result<()> {
    for seed in (0..options.seeds).map(|number| options.seed.wrapping_add(number)) {
        let folder = options.folder.join(format!("seed-{seed}-{}", std::process::id()));
        let mut command = isolation::this_program(&folder)?;
        command.args(env::args_os().skip(1)).arg(format!("--isolated={seed}"));
        command.envs(options.control.then_some((torture_node::CONTROL, "1")));
        command.envs((seed % 4 >= 2).then_some((torture_node::LAYER, "1")));
        if !command.status()?.success() {
            return Err(
                format!("seed {seed} has failed; its history, logs and disks are in {}", folder.display()).into()
            );
        }
        fs::remove_dir_all(folder)?;
        println!("seed {seed} has passed");
    }
    Ok(())
}
