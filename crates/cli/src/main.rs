//! The command-line tool. It shows and changes a running cluster from outside, and reads the data of a node that is not
//! running. It can also be a node itself, for services in other languages.
//!
//! Reading order: [`node`] (requests to a node), [`cluster_commands`] (the subcommands that send them), [`view`] (what
//! the nodes know about their cluster), [`top`] (the same, live), [`keys`] (keys and locks), [`queues`], [`log`] (a
//! data directory), [`key`] (the cluster's key and tokens), [`agent`] (a node with the HTTP API), [`etcd`] (its port
//! for clients of etcd), [`dev`] (a local cluster), [`kubernetes`] (manifests), [`doctor`] (checks of a host),
//! [`recover`] (a lost quorum, and backups), [`sql`] (the shell), [`databases`], [`values`] (parsers of options).

#![cfg_attr(not(windows), forbid(unsafe_code))]

mod agent;
mod cluster_commands;
mod compare;
mod databases;
mod deployment;
mod dev;
mod doctor;
mod etcd;
mod key;
mod keys;
mod kubernetes;
mod log;
mod node;
mod os;
mod progress;
mod queues;
mod recover;
mod sql;
mod tables;
mod text;
mod top;
mod values;
mod view;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use slimcluster::internal::unless_empty;
use slimcluster::settings::{self, variables};
use slimcluster_options::Options;
use slimcluster_options::internal::explained;
use slimcluster_seal::Scope;

use cluster_commands::{ClusterCommand, run_on_cluster};
use node::Failure;

/// Inspects and administers a running cluster, and reads or recovers the data of stopped nodes.
#[derive(Parser)]
#[command(name = "slimcluster", version, after_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

const EXIT_CODES: &str = "Exit codes: 0 on success; 1 on failure, with the reason; 2 for invalid options; \
                          3 if a change may have been applied, or may still be; 4 if `status` finds the cluster at risk.";
const EXIT_OUTCOME_UNKNOWN: u8 = 3;

#[derive(Subcommand)]
enum Command {
    /// Runs a standalone node that serves a key-value store, watches, locks, queues and SQL over HTTP, for services
    /// that are not written in Rust.
    #[command(args = agent::arguments())]
    Agent(Options),
    /// Copies the keys and leases of a running etcd into a cluster of agents that run with --etcd. Stop all writes to
    /// the source etcd first.
    ImportEtcd(Box<etcd::ImportOptions>),
    /// Runs your program as a local development cluster, in which you can kill, pause and partition nodes.
    Dev(dev::Options),
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// Checks whether a node with the given options would work on this host, without joining a cluster. Exit code 1 if
    /// a check fails.
    Doctor(Box<doctor::DoctorArgs>),
    /// Prints Kubernetes manifests that run your service as a cluster of three nodes.
    K8s(kubernetes::ManifestOptions),
    /// Prints a new random cluster key, which encrypts and authenticates the traffic between nodes. Give it to every
    /// node as SLIMCLUSTER_KEY, and keep it secret.
    Key,
    /// Prints an API token, which is derived from the cluster key. Pass it with --token, or in the HTTP header
    /// `Authorization: Bearer TOKEN`.
    Token {
        /// The cluster key or, during a key rotation, the list of cluster keys.
        #[arg(long, env = unless_empty(variables::KEY.name), hide_env_values = true)]
        key: Option<String>,
        /// A file that contains the cluster key.
        #[arg(long, env = unless_empty(variables::KEY_FILE.name), conflicts_with = "key", value_parser = values::path())]
        key_file: Option<PathBuf>,
        /// The rights of the token: `monitor` reads the status and the metrics, `read` also reads data, and `admin`
        /// may do everything.
        #[arg(long, default_value = "admin", value_parser = key::scope)]
        scope: Scope,
    },
    /// Opens a SQL shell on a database of a running cluster. The shell is read-only unless you pass --write.
    Sql(sql::Options),
    /// Backs up a running cluster to a file, or lists and verifies scheduled backups.
    ///
    /// Scheduled backups are stored, encrypted, in a backup target: a directory or s3://BUCKET/PREFIX. Reading them
    /// requires the backup key in SLIMCLUSTER_BACKUP_KEY or SLIMCLUSTER_BACKUP_KEY_FILE.
    Backup(recover::BackupOptions),
    /// Restores a backup into the data directory of one node. The other nodes then join that node with empty data
    /// directories.
    ///
    /// Stop all original nodes first. Without --force, the restored node exits if it finds that the original cluster
    /// has a leader, unless that cluster was itself restored at most ten minutes earlier. Otherwise it replaces that
    /// cluster: any original node that it reaches will stop. To test a backup safely, use --as, a separate network or a
    /// different cluster key.
    Restore(recover::RestoreOptions),
    /// Extracts one database or other on-disk state machine from a backup. A database becomes an ordinary SQLite file.
    Extract(recover::ExtractOptions),
    /// Recovers a cluster that has permanently lost its majority (quorum). Writes that only the lost nodes had stored
    /// are gone.
    ///
    /// Stop all nodes first. The node with the most up-to-date data directory becomes the only voter, and the other
    /// nodes join it as new nodes. Nodes that return with their old data are rejected.
    Recover {
        /// The data directories of all surviving nodes, or copies of them.
        #[arg(required = true, value_parser = values::path())]
        directories: Vec<PathBuf>,
        /// Prints what each directory contains and what the recovery would do, without changing anything.
        #[arg(long)]
        dry_run: bool,
    },
    /// Inspects or verifies the Raft log in the data directory of a stopped node, without changing it.
    Log {
        #[command(subcommand)]
        command: LogCommand,
        /// Prints JSON Lines, for scripts. The last line is the summary.
        #[arg(long, global = true)]
        json: bool,
    },
}

#[derive(Subcommand)]
enum LogCommand {
    /// Prints the node's identity, its Raft term and vote, and every log record. Exit code 1 on corruption, 2 if the
    /// directory cannot be read.
    Inspect {
        /// The data directory of a stopped node.
        #[arg(value_parser = values::path())]
        directory: PathBuf,
    },
    /// Checks the log, the snapshots and the databases for corruption. Exit code 1 on corruption, 2 if the directory
    /// cannot be read.
    Verify {
        /// The data directory of a stopped node.
        #[arg(value_parser = values::path())]
        directory: PathBuf,
    },
}

fn main() -> ExitCode {
    os::terminal::allow_escape_sequences();
    // `doctor` accepts the agent's options too, but without their validation, so that it can report wrong values.
    let parser = Arguments::command().mut_subcommand("doctor", doctor::with_options_of_the_agent);
    let parsed = parser.try_get_matches().and_then(|matches| Ok((Arguments::from_arg_matches(&matches)?, matches)));
    // If a wrong value comes from an environment variable, `explained` names that variable in clap's error.
    let (arguments, matches) = parsed.unwrap_or_else(|error| explained(error, &Arguments::command()).exit());
    if let Some(("agent", given)) = matches.subcommand() {
        wait_for_addresses(given);
    }
    match run(arguments.command, matches.subcommand().map_or(&matches, |(_, given)| given)) {
        Ok(code) => code,
        Err(Failure { reason, is_unknown }) => {
            eprintln!("{reason}");
            if is_unknown { ExitCode::from(EXIT_OUTCOME_UNKNOWN) } else { ExitCode::FAILURE }
        }
    }
}

/// Waits until the HTTP and etcd addresses exist on this host. The agent binds them before its node starts, so the
/// node's own wait would come too late.
fn wait_for_addresses(given: &ArgMatches) {
    for address in ["http", "etcd"].into_iter().filter_map(|option| given.get_raw(option)).flatten() {
        let text = address.to_string_lossy();
        let without_scheme = settings::clean(&text).rsplit("://").next().unwrap_or_default();
        slimcluster::internal::wait_for_address(without_scheme.trim_end_matches('/'));
    }
}

/// `given` has the raw arguments of the subcommand, for `agent` and `doctor`.
fn run(command: Command, given: &ArgMatches) -> Result<ExitCode, Failure> {
    let text = match command {
        Command::Cluster(command) => return run_on_cluster(command),
        Command::Dev(options) => return Ok(dev::run(options)?),
        Command::Agent(options) => return Ok(agent::all_options(options, given).serve(agent::serve)),
        Command::ImportEtcd(options) => etcd::import(*options)?.into_bytes(),
        Command::Doctor(args) => return Ok(doctor::examine(&args, given)),
        // This subcommand prints its output itself, so no text is left.
        Command::Sql(options) => sql::run(options).map(|()| Vec::new())?,
        Command::Backup(options) => recover::backup(options)?.into_bytes(),
        Command::Restore(options) => recover::restore(options)?.into_bytes(),
        Command::Extract(options) => recover::extract(options)?.into_bytes(),
        Command::Recover { directories, dry_run } => recover::recover(&directories, dry_run)?.into_bytes(),
        Command::K8s(options) => kubernetes::manifest(&options).into_bytes(),
        Command::Key => {
            let (text, name) = key::generate()?;
            eprintln!("Logs and `slimcluster status` show this key under the name {name}.");
            text.into_bytes()
        }
        Command::Token { key, key_file, scope } => (key::token(key, key_file, scope)? + "\n").into_bytes(),
        Command::Log { command: LogCommand::Inspect { directory }, json } => return Ok(log::inspect(&directory, json)),
        Command::Log { command: LogCommand::Verify { directory }, json } => return Ok(log::verify(&directory, json)),
    };
    print(&text);
    Ok(ExitCode::SUCCESS)
}

fn print(text: &[u8]) {
    // The write fails if the reader has gone, as after `| head`. That is not an error.
    let _ = io::stdout().write_all(text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_usage_line_shows_the_arguments_in_the_order_in_which_they_are_read() {
        let mut root = Arguments::command();
        root.build();
        let mut commands = vec![root];
        while let Some(mut command) = commands.pop() {
            let usage = command.render_usage().to_string();
            let words: Vec<&str> = usage.split(|letter: char| !letter.is_ascii_uppercase()).collect();
            let names = command.get_positionals().filter_map(|argument| argument.get_value_names()?.first());
            let places: Vec<_> = names.map(|name| words.iter().rposition(|word| name == word)).collect();
            assert!(places.is_sorted(), "{usage}");
            commands.extend(command.get_subcommands().cloned());
        }
    }
}
