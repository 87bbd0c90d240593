//! The command-line tool. It shows and changes a running cluster from outside, and reads the data of a node that is not
//! running. It can also be a node itself, for services in other languages.
//!
//! Reading order: [`node`] (requests to a node), [`view`] (what the nodes know about their cluster), [`top`] (the same,
//! live), [`keys`] (keys and locks), [`queues`], [`log`] (a data directory), [`key`] (the cluster's key and tokens),
//! [`agent`] (a node with the HTTP API), [`etcd`] (its port for clients of etcd), [`dev`] (a local cluster),
//! [`kubernetes`] (manifests), [`doctor`] (checks of a machine), [`recover`] (a lost quorum, and backups), [`convert`]
//! (an old database), [`sql`] (the shell), [`values`] (parsers of options).

mod agent;
mod compare;
mod convert;
mod deployment;
mod dev;
mod doctor;
mod etcd;
mod key;
mod keys;
mod kubernetes;
mod log;
mod node;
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

use clap::{ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use slimcluster::settings::{self, unless_empty};
use slimcluster_options::{Options, explained};

use keys::KeyCommand;
use node::{Failure, Node, encode};
use queues::QueueCommand;
use view::{ClusterView, Health};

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
const EXIT_AT_RISK: u8 = 4;

#[derive(Subcommand)]
enum Command {
    /// Runs a standalone node that serves a key-value store, watches, locks and queues over HTTP, for services that are
    /// not written in Rust.
    Agent {
        #[command(flatten)]
        options: Box<Options>,
        #[command(flatten)]
        own: Box<agent::AgentOptions>,
        #[command(flatten)]
        etcd: Box<etcd::EtcdOptions>,
    },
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
    /// Prints the API token, which is derived from the cluster key. Pass it with --token, or in the HTTP header
    /// `Authorization: Bearer TOKEN`.
    Token {
        /// The cluster key or, during a key rotation, the list of cluster keys.
        #[arg(long, env = unless_empty("SLIMCLUSTER_KEY"), hide_env_values = true)]
        key: Option<String>,
        /// A file that contains the cluster key.
        #[arg(long, env = unless_empty("SLIMCLUSTER_KEY_FILE"), conflicts_with = "key", value_parser = values::path())]
        key_file: Option<PathBuf>,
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
    /// The restored cluster replaces the original cluster: any original node that it reaches will stop. To test a
    /// backup safely, use --as, a separate network or a different cluster key.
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

/// The commands for a running cluster. Any node can answer them.
#[derive(Subcommand)]
enum ClusterCommand {
    /// Shows the cluster's status, starting with a one-line summary. Exit code 1 if the node at --url cannot accept
    /// writes, and 4 if it can but some node has a health problem.
    Status(RequestOptions),
    /// Shows a continuously updated view of the cluster. Press q to quit.
    Top(RequestOptions),
    /// Lists the nodes that are members of the cluster.
    Members(RequestOptions),
    /// Lists the application's background tasks, the node that runs each task, and the last and next run of each
    /// schedule.
    Tasks(RequestOptions),
    /// Runs a scheduled task on the leader now, in addition to its scheduled runs.
    Run {
        /// The name of the schedule, as listed by `slimcluster tasks`.
        name: String,
        #[command(flatten)]
        request: RequestOptions,
    },
    /// Lists the distributed locks that are currently held.
    Locks(RequestOptions),
    /// Reads, writes and watches keys in the cluster's key-value store.
    Kv {
        #[command(subcommand)]
        command: KeyCommand,
        #[command(flatten)]
        request: RequestOptions,
    },
    /// Manages job queues and their jobs. Without a subcommand, lists the queues.
    Queues {
        #[command(subcommand)]
        command: Option<QueueCommand>,
        #[command(flatten)]
        request: RequestOptions,
    },
    /// Shows or changes the voters: the nodes that elect the leader and count toward a majority.
    Voters {
        /// The number of voters that the leader should maintain. This also clears a choice made with --only. With 0,
        /// the leader stops changing the voters automatically.
        target: Option<u32>,
        /// Makes exactly these nodes the voters. Give their names or ids. The leader returns their votes whenever they
        /// have moved.
        #[arg(long, value_name = "NAME,...", value_delimiter = ',', conflicts_with = "target")]
        only: Vec<String>,
        #[command(flatten)]
        request: RequestOptions,
    },
    /// Removes a node that will not come back from the cluster's membership.
    Remove {
        /// The name or id of the node to remove.
        name: String,
        #[command(flatten)]
        request: RequestOptions,
    },
    /// Transfers the leadership to another voter.
    Transfer {
        /// The name of the voter that should become the leader.
        name: String,
        #[command(flatten)]
        request: RequestOptions,
    },
    /// Takes a node out of service: it fails its readiness probe, and gives up its tasks and the leadership. The node
    /// keeps running; restart it to put it back into service.
    Drain(TargetNode),
    /// Makes a node write a snapshot of its state now.
    Snapshot(TargetNode),
    /// Compares the state machines in memory on all nodes, also those that are too large for the automatic comparison.
    ///
    /// All nodes may stop applying commands at the same time while they encode their states. The exit code is 1 if a
    /// state differs, or if a node could not be compared.
    Compare(RequestOptions),
    /// Converts a database of release 0.1.2 to the current storage engine. No downgrade is possible afterwards.
    ///
    /// Upgrade all nodes first. The command waits until the conversion is complete, and is safe to run again.
    Convert {
        /// The name of the database.
        database: String,
        #[command(flatten)]
        request: RequestOptions,
    },
}

#[derive(Args)]
struct TargetNode {
    /// The name of the node; the node at --url by default.
    name: Option<String>,
    #[command(flatten)]
    request: RequestOptions,
}

#[derive(Args)]
struct RequestOptions {
    #[command(flatten)]
    node: Node,
    /// Prints JSON, for scripts.
    #[arg(long, global = true)]
    json: bool,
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
    let parser = Arguments::command().mut_subcommand("doctor", doctor::with_options_of_the_agent);
    let parsed = parser.try_get_matches().and_then(|matches| Ok((Arguments::from_arg_matches(&matches)?, matches)));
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
        slimcluster::for_cli::wait_for_address(without_scheme.trim_end_matches('/'));
    }
}

fn run(command: Command, given: &ArgMatches) -> Result<ExitCode, Failure> {
    let text = match command {
        Command::Cluster(command) => return run_on_cluster(command),
        Command::Dev(options) => return Ok(dev::run(options)?),
        Command::Agent { options, own, etcd } => {
            return Ok(options.serve(|options| agent::serve(options, *own, *etcd)));
        }
        Command::ImportEtcd(options) => etcd::import(*options)?.into_bytes(),
        Command::Doctor(args) => return Ok(doctor::examine(&args, given)),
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
        Command::Token { key, key_file } => key::token(key, key_file)?.into_bytes(),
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

fn status(RequestOptions { node, json }: &RequestOptions) -> Result<ExitCode, Failure> {
    let answer = node.send("GET", "/cluster", b"")?;
    let own: ClusterView = node.read(&answer, "/cluster")?;
    let mut all = if *json { vec![own] } else { own.fetch_others() };
    // If a node did not answer, it may have failed just now. Fetch the status again, because the leader has noticed
    // that while this command waited.
    if !json
        && all[0].has_unresponsive_members(&all)
        && let Ok(newer) = ClusterView::fetch(node)
    {
        all[0] = newer;
    }
    print(&if *json { answer.body } else { all[0].status(&all).into_bytes() });
    match all[0].health(&all) {
        Health::Good => Ok(ExitCode::SUCCESS),
        Health::AtRisk => Ok(ExitCode::from(EXIT_AT_RISK)),
        Health::Failing => Err("the node refuses writes now, for the reason above".to_owned().into()),
    }
}

/// Fetches `GET /cluster`. Returns that JSON, or the text that `show` makes from the views of all nodes.
fn view(
    RequestOptions { node, json }: &RequestOptions,
    show: &dyn Fn(&[ClusterView]) -> String,
) -> Result<Vec<u8>, Failure> {
    let answer = node.send("GET", "/cluster", b"")?;
    let own: ClusterView = node.read(&answer, "/cluster")?;
    Ok(if *json { answer.body } else { show(&own.fetch_others()).into_bytes() })
}

fn run_on_cluster(command: ClusterCommand) -> Result<ExitCode, Failure> {
    // Posts a change. The node confirms it with the JSON field `field`, and the user then sees `done`.
    let change = |request: &RequestOptions, path: &str, field: &str, done: &str| {
        let body = request.node.confirmed(&request.node.send("POST", path, b"")?, path, field)?;
        Ok(if request.json { text::line(&body) } else { format!("{done}\n").into_bytes() })
    };
    let text = match command {
        ClusterCommand::Status(request) => return status(&request),
        ClusterCommand::Compare(RequestOptions { node, json }) => {
            let (text, verdict) = compare::run(&node, json)?;
            print(&text);
            verdict.map(|()| Vec::new())
        }
        ClusterCommand::Top(RequestOptions { node, json: true }) => top::print(&node).map(|()| Vec::new()),
        ClusterCommand::Top(RequestOptions { node, .. }) => top::run(&node).map(|()| Vec::new()),
        ClusterCommand::Members(request) => view(&request, &|all| all[0].members(all)),
        ClusterCommand::Tasks(RequestOptions { node, json: true }) => {
            Ok(text::line(&view::tasks_as_json(&ClusterView::fetch(&node)?.fetch_others())))
        }
        ClusterCommand::Tasks(request) => view(&request, &view::tasks),
        ClusterCommand::Run { name, request } => change(
            &request,
            &with_name("/admin/run", Some(name)),
            "requested",
            "the leader runs it as soon as possible",
        ),
        ClusterCommand::Voters { only, request, .. } if !only.is_empty() => {
            let names: Vec<String> = only.iter().map(|name| format!("name={}", encode(name.trim()))).collect();
            let done = format!("the voters are now {}", only.join(", "));
            change(&request, &format!("/admin/voters?{}", names.join("&")), "voters", &done)
        }
        ClusterCommand::Voters { target: None, request, .. } => view(&request, &|all| all[0].voters(all)),
        ClusterCommand::Locks(request) => keys::locks(&request.node, request.json),
        ClusterCommand::Queues { command, request } => queues::run(&request.node, command, request.json),
        ClusterCommand::Kv { command, request } => keys::run(&request.node, command, request.json),
        ClusterCommand::Voters { target: Some(target), request, .. } => change(
            &request,
            &format!("/admin/voters?target={target}"),
            "target",
            &format!("the number of voters to keep is now {target}"),
        ),
        ClusterCommand::Remove { name, request } => {
            change(&request, &format!("/admin/remove?name={}", encode(&name)), "removed", &format!("{name} is removed"))
        }
        ClusterCommand::Transfer { name, request } => {
            change(&request, &format!("/admin/transfer?to={}", encode(&name)), "leader", &format!("{name} leads"))
        }
        ClusterCommand::Convert { database, request } => {
            let body = convert::until_done(&request.node, &database)?;
            Ok(if request.json { text::line(&body) } else { format!("{database} runs on the present engine\n").into() })
        }
        ClusterCommand::Drain(TargetNode { name, request }) => change(
            &request,
            &with_name("/admin/drain", name),
            "drained",
            "the node is drained: restart it to use it again",
        ),
        ClusterCommand::Snapshot(TargetNode { name, request }) => {
            change(&request, &with_name("/admin/snapshot", name), "index", "the snapshot is written")
        }
    };
    print(&text?);
    Ok(ExitCode::SUCCESS)
}

/// Adds the name of the target to a path, if there is one.
fn with_name(path: &str, name: Option<String>) -> String {
    name.map_or(path.to_owned(), |name| format!("{path}?name={}", encode(&name)))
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
