//! The subcommands for a running cluster, such as `status`, `voters` and `drain`. Each sends HTTP requests to the node
//! at `--url`, and prints the result.
//!
//! A *view* is one node's response to `GET /cluster`. In a list of views, the first is that of the node at `--url`.

use std::process::ExitCode;
use std::sync::mpsc::channel;
use std::thread::spawn;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::databases::{self, DatabaseCommand};
use crate::keys::{self, KeyCommand};
use crate::node::{Failure, Node, encode};
use crate::queues::{self, QueueCommand};
use crate::view::{self, ClusterView, Health};
use crate::{compare, print, text, top};

/// `status` has found that the node accepts writes, but that some node has a problem.
const EXIT_AT_RISK: u8 = 4;
/// How long `run` waits for the leader's status. The request is already stored, and only the printed text needs it.
const OUTLOOK_TIMEOUT: Duration = Duration::from_secs(1);

/// The commands for a running cluster. Any node can answer them.
#[derive(Subcommand)]
pub enum ClusterCommand {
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
    /// Lists, creates, removes, exports and replaces the SQL databases of the cluster.
    Databases {
        #[command(subcommand)]
        command: DatabaseCommand,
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
    /// state differs, or if a node is missing or runs another build.
    Compare(RequestOptions),
}

#[derive(Args)]
pub struct TargetNode {
    /// The name of the node; the node at --url by default.
    name: Option<String>,
    #[command(flatten)]
    request: RequestOptions,
}

#[derive(Args)]
pub struct RequestOptions {
    #[command(flatten)]
    node: Node,
    /// Prints JSON, for scripts.
    #[arg(long, global = true)]
    json: bool,
}

fn status(RequestOptions { node, json }: &RequestOptions) -> Result<ExitCode, Failure> {
    let answer = node.send("GET", "/cluster", b"")?;
    let own: ClusterView = node.read(&answer, "/cluster")?;
    // With `--json`, only the asked node's response is printed, so the other nodes are not asked.
    let mut all = if *json { vec![own] } else { own.fetch_others(node) };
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
fn show_views(
    RequestOptions { node, json }: &RequestOptions,
    show: &dyn Fn(&[ClusterView]) -> String,
) -> Result<Vec<u8>, Failure> {
    let answer = node.send("GET", "/cluster", b"")?;
    let own: ClusterView = node.read(&answer, "/cluster")?;
    Ok(if *json { answer.body } else { show(&own.fetch_others(node)).into_bytes() })
}

pub fn run_on_cluster(command: ClusterCommand) -> Result<ExitCode, Failure> {
    // Posts a change. The node confirms it with the JSON field `field`, and the user then sees `done`.
    let change = |request: &RequestOptions, path: &str, field: &str, done: &str| {
        let body = request.node.confirmed(&request.node.send("POST", path, b"")?, path, field)?;
        Ok(if request.json { text::line(&body) } else { format!("{done}\n").into_bytes() })
    };
    let text = match command {
        ClusterCommand::Status(request) => return status(&request),
        ClusterCommand::Compare(RequestOptions { node, json }) => {
            // Print the comparison even if it fails the command. An empty text means that nothing is left to print.
            let (text, verdict) = compare::run(&node, json)?;
            print(&text);
            verdict.map(|()| Vec::new())
        }
        ClusterCommand::Top(RequestOptions { node, json: true }) => top::print(&node).map(|()| Vec::new()),
        ClusterCommand::Top(RequestOptions { node, .. }) => top::run(&node).map(|()| Vec::new()),
        ClusterCommand::Members(request) => show_views(&request, &|all| all[0].members(all)),
        ClusterCommand::Tasks(RequestOptions { node, json: true }) => {
            Ok(text::line(&view::tasks_as_json(&ClusterView::fetch(&node)?.fetch_others(&node))))
        }
        ClusterCommand::Tasks(request) => show_views(&request, &view::tasks),
        ClusterCommand::Run { name, request } => run_schedule(&request, &name),
        ClusterCommand::Voters { only, request, .. } if !only.is_empty() => {
            let names: Vec<String> = only.iter().map(|name| format!("name={}", encode(name.trim()))).collect();
            let done = format!("the voters are now {}", only.join(", "));
            change(&request, &format!("/admin/voters?{}", names.join("&")), "voters", &done)
        }
        ClusterCommand::Voters { target: None, request, .. } => show_views(&request, &|all| all[0].voters(all)),
        ClusterCommand::Locks(request) => keys::locks(&request.node, request.json),
        ClusterCommand::Queues { command, request } => queues::run(&request.node, command, request.json),
        ClusterCommand::Databases { command, request } => databases::run(&request.node, command, request.json),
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
        ClusterCommand::Drain(TargetNode { name, request }) => change(
            &request,
            &with_name("/admin/drain", name),
            "drained",
            "the node is drained: restart it to use it again",
        ),
        ClusterCommand::Snapshot(TargetNode { name, request }) => {
            change(&request, &with_name("/admin/snapshot", name), "index", "the state is saved")
        }
    };
    print(&text?);
    Ok(ExitCode::SUCCESS)
}

/// Stores the request for a run. Only then does it ask the leader, so that a silent one cannot delay the run.
fn run_schedule(RequestOptions { node, json }: &RequestOptions, name: &str) -> Result<Vec<u8>, Failure> {
    let path = format!("/admin/run?name={}", encode(name));
    let body = node.confirmed(&node.send("POST", &path, b"")?, &path, "requested")?;
    if *json {
        return Ok(text::line(&body));
    }
    // The program may serve only the routes under `/admin`, and the leader may be silent.
    let ((sender, views), node) = (channel(), node.clone());
    spawn(move || ClusterView::fetch(&node).map(|view| drop(sender.send(view.fetch_leader(&node)))));
    let all = views.recv_timeout(OUTLOOK_TIMEOUT).unwrap_or_default();
    Ok(format!("{}\n", view::outlook_of_run(&all, name)).into_bytes())
}

/// Adds the name of the target to a path, if there is one.
fn with_name(path: &str, name: Option<String>) -> String {
    name.map_or(path.to_owned(), |name| format!("{path}?name={}", encode(&name)))
}
