//! Five real processes use SQL, a queue, keys, locks, shards and etcd at once, while faults strike. Independent checks
//! then judge the history. `.ci/torture` builds the programs, and starts this one.
//!
//! A seed decides the faults and the requests, but not their timing. So a failure may need several runs of its seed.
//!
//! Reading order: `plan` (the faults of a seed), `trial` (one run), `faults`, `cluster`, `hosts`, `clients`, `checks`.

mod checks;
mod clients;
mod cluster;
mod faults;
mod history;
mod hosts;
mod plan;
mod trial;

use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;
use std::{env, fs};

use clap::Parser;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const NODES: usize = 5;
/// Only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(100);

#[derive(Parser)]
struct Options {
    /// The first seed. Odd seeds begin with the last release.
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
    /// The release has the old engine of SQL, so the upgrade ends with a conversion.
    #[arg(long)]
    converts: bool,
    /// A seed that fails leaves its history, logs and disks here.
    #[arg(long)]
    folder: PathBuf,
    /// The seed of a process that has its own namespaces.
    #[arg(long, hide = true)]
    isolated: Option<u64>,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let result = match options.isolated {
        // The trial mounts over `/run`, which must not be that of the machine.
        Some(_) if std::process::id() != 1 => Err("--isolated needs its own namespaces: use --seed".into()),
        Some(seed) => trial::run(seed, options.release, options.converts),
        None => run_seeds(&options),
    };
    result.inspect_err(|error| eprintln!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run_seeds(options: &Options) -> Result<()> {
    if !cfg!(target_os = "linux") || !rustix::process::geteuid().is_root() {
        return Err("the torture needs root on Linux, to mount the disks of its nodes".into());
    }
    for seed in (0..options.seeds).map(|number| options.seed.wrapping_add(number)) {
        let folder = options.folder.join(format!("seed-{seed}-{}", std::process::id()));
        fs::create_dir_all(&folder)?;
        // The namespaces have no way to a real network. Their processes and mounts end with this process.
        let mut command = Command::new("setpriv");
        command.args("--pdeathsig KILL unshare --net --pid --mount-proc --kill-child".split(' '));
        command.arg(env::current_exe()?).args(env::args_os().skip(1)).arg(format!("--isolated={seed}"));
        command.current_dir(&folder).envs(options.control.then_some((torture_node::CONTROL, "1")));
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
