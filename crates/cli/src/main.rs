//! The command-line tool. It shows and changes a running cluster from outside, and reads the data of a node that is not
//! running. It can also be a node itself, for services in other languages.
//!
//! Reading order: [`node`] (requests to a node), [`view`] (what the nodes know about their cluster), [`top`] (the same,
//! live), [`keys`] (keys and locks), [`queues`], [`log`] (a data directory), [`key`] (the cluster's key and tokens),
//! [`agent`] (a node with the HTTP API), [`etcd`] (its port for clients of etcd), [`dev`] (a local cluster),
//! [`kubernetes`] (manifests), [`doctor`] (checks of a machine), [`recover`] (a lost quorum, and backups), [`convert`]
//! (an old database), [`sql`] (the shell), [`values`] (parsers of options).

mod agent;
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

/// Shows and changes a running cluster, and reads the data of a node that is not running.
#[derive(Parser)]
#[command(name = "slimcluster", version, after_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

const EXIT_CODES: &str = "Exit codes: 0 if it is done; 1 if it is not, with the reason; 2 for wrong options; \
                          3 if a change may have been applied, or may still be; 4 if `status` finds the cluster at risk.";
const OUTCOME_UNKNOWN: u8 = 3;
const AT_RISK: u8 = 4;

#[derive(Subcommand)]
enum Command {
    /// Runs a node with keys, locks, queues and a watch over HTTP, for services in other languages.
    Agent {
        #[command(flatten)]
        options: Box<Options>,
        #[command(flatten)]
        own: Box<agent::OwnOptions>,
        #[command(flatten)]
        etcd: Box<etcd::Port>,
    },
    /// Copies the keys and leases of a running etcd into agents with --etcd. Stop the writers of that etcd first.
    ImportEtcd(Box<etcd::Move>),
    /// Starts several nodes of your program on this machine, and lets you kill, pause and cut them off.
    Dev(dev::Options),
    #[command(flatten)]
    Ask(Question),
    /// Checks whether a node with these options would work on this machine. Exit code 1 if something is wrong.
    Doctor(Box<doctor::Patient>),
    /// Prints manifests that run your service in Kubernetes.
    K8s(kubernetes::Wanted),
    /// Prints a new random key for a cluster. Give it to every node as SLIMCLUSTER_KEY, and keep it secret.
    Key,
    /// Prints the token for administrative requests, for --token and the header `Authorization: Bearer TOKEN`.
    Token {
        /// The key of the cluster, or the list of keys.
        #[arg(long, env = unless_empty("SLIMCLUSTER_KEY"), hide_env_values = true)]
        key: Option<String>,
        /// A file with the key.
        #[arg(long, env = unless_empty("SLIMCLUSTER_KEY_FILE"), conflicts_with = "key", value_parser = values::path())]
        key_file: Option<PathBuf>,
    },
    /// Opens a shell for a database of a running cluster. It only reads, unless you give --write.
    Sql(sql::Options),
    /// Saves the state of a running cluster in a file, or lists and verifies scheduled backups.
    ///
    /// Scheduled backups need their key in SLIMCLUSTER_BACKUP_KEY or SLIMCLUSTER_BACKUP_KEY_FILE.
    Backup(recover::BackupOptions),
    /// Creates the data directory of one node from a backup. The other nodes then join it with empty directories.
    ///
    /// The restored cluster takes the place of the original one: each original node that it reaches stops. To try a
    /// backup, use --as, another network or another key.
    Restore(recover::RestoreOptions),
    /// Takes one state machine on disk out of a backup. For a database, the result is a file that `sqlite3` opens.
    Extract(recover::ExtractOptions),
    /// Continues a cluster whose majority is lost permanently. Writes that only the lost nodes had are gone.
    ///
    /// Stop all nodes first. The directory that holds most becomes the only voter, and the other nodes join it as new
    /// ones. Nodes that return with their old data are refused.
    Recover {
        /// The data directories of all surviving nodes, or copies of them.
        #[arg(required = true, value_parser = values::path())]
        directories: Vec<PathBuf>,
        /// Only says what each directory holds, and what would happen.
        #[arg(long)]
        dry_run: bool,
    },
    /// Reads the data directory of a node that is not running, without changing it.
    Log {
        #[command(subcommand)]
        command: LogCommand,
        /// Prints lines of JSON, for scripts. The last line is the summary.
        #[arg(long, global = true)]
        json: bool,
    },
}

/// The commands for a running cluster. Any node can answer them.
#[derive(Subcommand)]
enum Question {
    /// Shows the state of the cluster, beginning with one line for people in a hurry. Exit code 1 if the node takes
    /// no writes, and 4 if it does, but some node has a problem.
    Status(Asked),
    /// Shows the cluster live, until you press q.
    Top(Asked),
    /// Lists the members of the cluster.
    Members(Asked),
    /// Lists the tasks of the application, the node that runs each of them, and the last and next run of schedules.
    Tasks(Asked),
    /// Lets the leader run a schedule now, beside its due times.
    Run {
        /// The name of the schedule.
        name: String,
        #[command(flatten)]
        asked: Asked,
    },
    /// Lists the locks that somebody holds.
    Locks(Asked),
    /// Reads, writes and watches keys.
    Kv {
        #[command(subcommand)]
        command: KeyCommand,
        #[command(flatten)]
        asked: Asked,
    },
    /// Lists the queues, pauses them, and retries or deletes dead jobs.
    Queues {
        #[command(subcommand)]
        command: Option<QueueCommand>,
        #[command(flatten)]
        asked: Asked,
    },
    /// Shows the voters, names them, or changes how many the leader keeps.
    Voters {
        /// The new number. With 0, the leader leaves the voters alone.
        target: Option<u32>,
        /// Makes exactly these nodes the voters, by their names or ids.
        #[arg(long, value_name = "NAME,...", value_delimiter = ',', conflicts_with = "target")]
        only: Vec<String>,
        #[command(flatten)]
        asked: Asked,
    },
    /// Removes a member that will not come back.
    Remove {
        /// The name of the member, or its id.
        name: String,
        #[command(flatten)]
        asked: Asked,
    },
    /// Makes another voter the leader.
    Transfer {
        /// The name of the voter.
        name: String,
        #[command(flatten)]
        asked: Asked,
    },
    /// Takes all work from a node: requests, tasks and the leadership. The node keeps running.
    Drain(Whom),
    /// Lets a node save its state now.
    Snapshot(Whom),
    /// Moves a database of release 0.1.2 to the present engine. No downgrade is possible afterwards.
    ///
    /// Upgrade all nodes first. The command waits until the conversion is done, and it is safe to run it again.
    Convert {
        /// The name of the database.
        database: String,
        #[command(flatten)]
        asked: Asked,
    },
}

#[derive(Args)]
struct Whom {
    /// The name of the node; the one at --url if not given.
    name: Option<String>,
    #[command(flatten)]
    asked: Asked,
}

#[derive(Args)]
struct Asked {
    #[command(flatten)]
    node: Node,
    /// Prints JSON, for scripts.
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum LogCommand {
    /// Prints identity, term, vote and every record. Exit code 1 on damage, 2 if the directory cannot be read.
    Inspect {
        /// The data directory.
        #[arg(value_parser = values::path())]
        directory: PathBuf,
    },
    /// Verifies every record. Exit code 1 on damage, 2 if the directory cannot be read.
    Verify {
        /// The data directory.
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
            if is_unknown { ExitCode::from(OUTCOME_UNKNOWN) } else { ExitCode::FAILURE }
        }
    }
}

/// The agent binds these ports before its node starts.
fn wait_for_addresses(given: &ArgMatches) {
    for address in ["http", "etcd"].into_iter().filter_map(|option| given.get_raw(option)).flatten() {
        let text = address.to_string_lossy();
        let without_scheme = settings::clean(&text).rsplit("://").next().unwrap_or_default();
        slimcluster::for_cli::wait_for_address(without_scheme.trim_end_matches('/'));
    }
}

fn run(command: Command, given: &ArgMatches) -> Result<ExitCode, Failure> {
    let text = match command {
        Command::Ask(question) => return ask(question),
        Command::Dev(options) => return Ok(dev::run(options)?),
        Command::Agent { options, own, etcd } => {
            return Ok(options.serve(|options| agent::serve(options, *own, *etcd)));
        }
        Command::ImportEtcd(options) => etcd::import(*options)?.into_bytes(),
        Command::Doctor(patient) => return Ok(doctor::examine(&patient, given)),
        Command::Sql(options) => sql::run(options).map(|()| Vec::new())?,
        Command::Backup(options) => recover::backup(options)?.into_bytes(),
        Command::Restore(options) => recover::restore(options)?.into_bytes(),
        Command::Extract(options) => recover::extract(options)?.into_bytes(),
        Command::Recover { directories, dry_run } => recover::recover(&directories, dry_run)?.into_bytes(),
        Command::K8s(wanted) => kubernetes::manifest(&wanted).into_bytes(),
        Command::Key => {
            let (text, name) = key::generate()?;
            eprintln!("Messages call this key {name}.");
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

fn status(Asked { node, json }: &Asked) -> Result<ExitCode, Failure> {
    let answer = node.send("GET", "/cluster", b"")?;
    let own: ClusterView = node.read(&answer, "/cluster")?;
    let mut all = if *json { vec![own] } else { own.and_others() };
    // A node may have failed just now. The leader has noticed that while this command waited for it.
    if let Some(Ok(newer)) = (!json && all[0].misses_answers(&all)).then(|| ClusterView::fetch(node)) {
        all[0] = newer;
    }
    print(&if *json { answer.body } else { all[0].status(&all).into_bytes() });
    match all[0].health(&all) {
        Health::Good => Ok(ExitCode::SUCCESS),
        Health::AtRisk => Ok(ExitCode::from(AT_RISK)),
        Health::Failing => Err("the node refuses writes now, for the reason above".to_owned().into()),
    }
}

fn view(Asked { node, json }: &Asked, show: &dyn Fn(&[ClusterView]) -> String) -> Result<Vec<u8>, Failure> {
    let answer = node.send("GET", "/cluster", b"")?;
    let own: ClusterView = node.read(&answer, "/cluster")?;
    Ok(if *json { answer.body } else { show(&own.and_others()).into_bytes() })
}

fn ask(question: Question) -> Result<ExitCode, Failure> {
    let change = |asked: &Asked, path: &str, field: &str, done: &str| {
        let body = asked.node.confirmed(&asked.node.send("POST", path, b"")?, path, field)?;
        Ok(if asked.json { text::line(&body) } else { format!("{done}\n").into_bytes() })
    };
    let text = match question {
        Question::Status(asked) => return status(&asked),
        Question::Top(Asked { node, json: true }) => top::print(&node).map(|()| Vec::new()),
        Question::Top(Asked { node, .. }) => top::run(&node).map(|()| Vec::new()),
        Question::Members(asked) => view(&asked, &|all| all[0].members(all)),
        Question::Tasks(Asked { node, json: true }) => {
            Ok(text::line(&view::tasks_as_json(&ClusterView::fetch(&node)?.and_others())))
        }
        Question::Tasks(asked) => view(&asked, &view::tasks),
        Question::Run { name, asked } => {
            change(&asked, &about("/admin/run", Some(name)), "requested", "the leader runs it as soon as possible")
        }
        Question::Voters { only, asked, .. } if !only.is_empty() => {
            let names: Vec<String> = only.iter().map(|name| format!("name={}", encode(name.trim()))).collect();
            let done = format!("the voters are now {}", only.join(", "));
            change(&asked, &format!("/admin/voters?{}", names.join("&")), "voters", &done)
        }
        Question::Voters { target: None, asked, .. } => view(&asked, &|all| all[0].voters(all)),
        Question::Locks(asked) => keys::locks(&asked.node, asked.json),
        Question::Queues { command, asked } => queues::run(&asked.node, command, asked.json),
        Question::Kv { command, asked } => keys::run(&asked.node, command, asked.json),
        Question::Voters { target: Some(target), asked, .. } => change(
            &asked,
            &format!("/admin/voters?target={target}"),
            "target",
            &format!("the number of voters to keep is now {target}"),
        ),
        Question::Remove { name, asked } => {
            change(&asked, &format!("/admin/remove?name={}", encode(&name)), "removed", &format!("{name} is removed"))
        }
        Question::Transfer { name, asked } => {
            change(&asked, &format!("/admin/transfer?to={}", encode(&name)), "leader", &format!("{name} leads"))
        }
        Question::Convert { database, asked } => {
            let body = convert::until_done(&asked.node, &database)?;
            Ok(if asked.json { text::line(&body) } else { format!("{database} runs on the present engine\n").into() })
        }
        Question::Drain(Whom { name, asked }) => {
            change(&asked, &about("/admin/drain", name), "drained", "the node is drained: restart it to use it again")
        }
        Question::Snapshot(Whom { name, asked }) => {
            change(&asked, &about("/admin/snapshot", name), "index", "the state is saved")
        }
    };
    print(&text?);
    Ok(ExitCode::SUCCESS)
}

fn about(path: &str, name: Option<String>) -> String {
    name.map_or(path.to_owned(), |name| format!("{path}?name={}", encode(&name)))
}
