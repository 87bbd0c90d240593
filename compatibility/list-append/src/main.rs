//! Real processes append to lists and read them through sqlx, while they are killed, paused, cut off and wiped.
//! A checker then looks for anomalies in the history.
//!
//! ```sh
//! list-append check     # all faults; fails if there is an anomaly
//! list-append control   # reads skip the round to the majority; fails if the checker finds no cycle
//! ```

mod checker;
mod clients;
mod faults;
mod graph;
mod history;
#[path = "../../../examples/counter/src/demo/http.rs"]
mod http;
mod network;
#[path = "../../../examples/counter/src/demo/nodes.rs"]
#[expect(dead_code, reason = "the demo of the counter needs more of it")]
mod nodes;
mod service;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use slimcluster_options::Program;

use checker::Anomaly;
use clients::Clients;
use history::{Outcome, Transaction};
use nodes::{Node, Nodes};

type Result<T> = std::result::Result<T, slimcluster::BoxError>;

const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(60);
/// One bug often causes thousands of anomalies.
const SHOWN_MAX: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq, clap::Subcommand)]
enum Trial {
    /// Runs all faults, and fails if the history has an anomaly.
    Check,
    /// Uses local reads during a partition, and fails if the history has no cycle.
    Control,
}

fn main() -> ExitCode {
    let program = Program {
        name: "list-append",
        about: "Checks that transactions through sqlx are strictly serializable while nodes fail",
        first_steps: "list-append check    starts three nodes, and runs all faults\n",
    };
    slimcluster_options::run_or(program, service::serve, |trial| {
        let Err(error) = run(trial) else { return ExitCode::SUCCESS };
        eprintln!("{error}");
        ExitCode::FAILURE
    })
}

fn run(trial: Trial) -> Result<()> {
    let nodes = Nodes::new(&std::env::current_exe()?, None)?;
    // With a short log, a node that returns often needs an image of the database.
    let mut nodes = nodes.with_option("--snapshot-bytes", "256KiB").with_option("--replace-after", "2");
    nodes.iter_mut().try_for_each(Node::start)?;
    let clients = Clients::new(nodes.iter().map(Node::http).collect(), trial == Trial::Control);
    let plan = if trial == Trial::Check { faults::ALL } else { faults::ONE_PARTITION };
    let completed = clients.run_during(|| faults::run(plan, &mut nodes, &clients).inspect_err(|_| nodes.kill_all()));
    let completed = completed.and_then(|()| clients.read_everything());
    nodes.kill_all();

    let history = clients.into_history();
    print_outcomes(&history);
    let errors: Vec<_> = [completed, judge(trial, &history)].into_iter().filter_map(Result::err).collect();
    if errors.is_empty() {
        nodes.remove_data();
        return Ok(());
    }
    eprint!("{}", nodes.last_words());
    errors.iter().for_each(|error| eprintln!("{error}"));
    let lines: String =
        history.iter().enumerate().map(|(at, transaction)| format!("{at}: {transaction:?}\n")).collect();
    std::fs::write(nodes.dir().join("history.txt"), lines)?;
    Err(format!("the history, the logs and the data are in {}", nodes.dir().display()).into())
}

fn print_outcomes(history: &[Transaction]) {
    let mut counts = BTreeMap::<_, usize>::new();
    for transaction in history {
        *counts.entry((&transaction.outcome, transaction.begin, transaction.writes())).or_default() += 1;
    }
    for ((outcome, begin, writes), count) in counts {
        println!("{count:>7} {begin:?} {}: {outcome:?}", if writes { "writes" } else { "reads" });
    }
}

fn judge(trial: Trial, history: &[Transaction]) -> Result<()> {
    let anomalies = checker::check(history);
    println!("{} transactions, {} anomalies", history.len(), anomalies.len());
    for anomaly in anomalies.iter().take(SHOWN_MAX) {
        println!("{anomaly:?}");
        anomaly.transactions().iter().take(SHOWN_MAX).for_each(|&at| println!("  {at}: {:?}", history[at]));
    }
    match (trial, anomalies.as_slice()) {
        (Trial::Check, []) | (Trial::Control, [Anomaly::Cycle(_)]) => {}
        (Trial::Check, _) => return Err("the history is not strictly serializable".into()),
        (Trial::Control, _) => return Err("local reads must cause a cycle, and no other anomaly".into()),
    }
    match history.iter().find(|transaction| matches!(transaction.outcome, Outcome::Unexpected(_))) {
        Some(transaction) => Err(format!("no fault explains the error of {transaction:?}").into()),
        None => Ok(()),
    }
}
