//! Runs each row on each system, with a new cluster in new namespaces.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use std::{env, fs};

use clap::{ArgGroup, Args, ValueEnum as _, value_parser};

use super::rows::{Row, Times};
use super::servers::System;
use super::tables::Tables;
use crate::Result;
use crate::hosts::isolation;

#[derive(Args)]
#[command(group = ArgGroup::new("systems").args(["programs", "etcd"]).multiple(true).required(true))]
pub struct Options {
    /// The default is all rows.
    rows: Vec<Row>,
    /// A folder with `torture-node`. Repeat the option to compare builds.
    #[arg(long, value_name = "FOLDER")]
    programs: Vec<PathBuf>,
    /// The path of a real `etcd`.
    #[arg(long, value_name = "PROGRAM")]
    etcd: Option<PathBuf>,
    /// The tables show the medians of this many rounds.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// The time of each of the two measurements in a row with a slow node.
    #[arg(long, default_value_t = 12, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// The longest pause of a client in those rows. Raise it if the processors are never idle.
    #[arg(long, default_value_t = 150, value_parser = value_parser!(u64).range(1..=2_000))]
    pause_ms: u64,
    /// The time of the row `full-load`.
    #[arg(long, default_value_t = 0.25)]
    minutes: f64,
    /// A row that fails leaves the logs of its nodes here.
    #[arg(long, default_value_os_t = env::temp_dir())]
    folder: PathBuf,
    /// Keeps the logs of all rows.
    #[arg(long)]
    keep: bool,
    /// This process has its own namespaces, and measures one row of one system.
    #[arg(long, hide = true)]
    isolated: bool,
}

pub fn run(options: &Options) -> Result<()> {
    let load_time = Duration::try_from_secs_f64(options.minutes * 60.0).ok().filter(|time| !time.is_zero());
    let load_time = load_time.ok_or("--minutes must be above 0")?;
    let rows = if options.rows.is_empty() { Row::value_variants() } else { &options.rows };
    let absolute = |path: &PathBuf| path.canonicalize().map_err(|error| format!("{}: {error}", path.display()));
    let ours = options.programs.iter().map(|folder| absolute(folder).map(System::SlimCluster));
    let etcd = options.etcd.iter().map(|program| absolute(program).map(System::Etcd));
    let systems: Vec<System> = ours.chain(etcd).collect::<std::result::Result<_, _>>()?;
    if options.isolated {
        isolation::check()?;
        let window = Duration::from_secs(options.seconds.into());
        let pause_max = Duration::from_millis(options.pause_ms);
        return rows[0].measure(&systems[0], Times { window, pause_max, full_load: load_time });
    }
    let mut tables = Tables::default();
    let mut failures = Vec::new();
    for round in 1..=options.rounds {
        for row in rows {
            for (number, system) in systems.iter().enumerate() {
                eprintln!("round {round}: {row} of {system}");
                let name = format!("bench-{}-{row}-system-{number}-round-{round}", std::process::id());
                match run_isolated(options, *row, system, options.folder.join(name)) {
                    Ok(output) => tables.add(&format!("`{row}` | {system}"), &output)?,
                    Err(error) => failures.push(format!("the tables lack round {round} of {row} of {system}: {error}")),
                }
            }
        }
    }
    print!("{tables}");
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
}

fn run_isolated(options: &Options, row: Row, system: &System, folder: PathBuf) -> Result<String> {
    let mut command = isolation::this_program(&folder)?;
    command.args(["bench", "--isolated", &row.to_string(), &format!("--pause-ms={}", options.pause_ms)]);
    command.args([format!("--seconds={}", options.seconds), format!("--minutes={}", options.minutes)]);
    match system {
        System::SlimCluster(programs) => command.arg("--programs").arg(programs),
        System::Etcd(program) => command.arg("--etcd").arg(program),
    };
    let output = command.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("it has failed, and its logs are in {}", folder.display()).into());
    }
    if !options.keep {
        fs::remove_dir_all(folder)?;
    }
    Ok(String::from_utf8(output.stdout)?)
}
