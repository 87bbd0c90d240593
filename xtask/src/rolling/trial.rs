//! One trial: starts the nodes and the load, lets the operator work, and prints the verdict.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::Result;
use super::balancer::Balancer;
use super::clients::Clients;
use super::http::{TOKEN, number_after};
use super::nodes::{self, COUNT, Node, wait_for};
use super::operator::Operator;
use super::sql;
use super::verdict::History;
use super::watcher::Watcher;

const USAGE: &str = "usage: cargo xtask rolling jobs|counter|sql[-files|-conversion] json|protobuf OLD_PROGRAM NEW_PROGRAM EMPTY_FOLDER";
/// Each client pauses between its steps, so that three debug builds can serve all clients on two cores.
const PAUSE: Duration = Duration::from_millis(20);
const FAILURES_SHOWN: usize = 20;

#[derive(Clone, Copy, PartialEq)]
enum Example {
    Jobs,
    Counter,
    Sql,
}

struct Trial {
    example: Example,
    /// The database has the format of release 0.1.2.
    converts: bool,
    release: PathBuf,
    new: PathBuf,
}

/// Runs the trial that the arguments describe. Returns whether it has passed.
pub fn run(arguments: Vec<String>) -> bool {
    try_run(&arguments).map_err(|error| eprintln!("{error}")).is_ok()
}

fn try_run(arguments: &[String]) -> Result {
    let [name, serialization, release, new, folder] = arguments else { return Err(USAGE.to_owned()) };
    let mut nodes = nodes::prepare(Path::new(folder), serialization);
    let token = nodes::run_cli(new.as_ref(), &["token"])?;
    TOKEN.get_or_init(|| token);
    let converts = name == "sql-conversion";
    let example = match name.as_str() {
        "jobs" => Example::Jobs,
        "counter" => Example::Counter,
        "sql" => Example::Sql,
        "sql-conversion" => sql::unpack_unconverted(folder.as_ref()).map(|()| Example::Sql)?,
        "sql-files" => return sql::check_old_files(&mut nodes, release.as_ref(), new.as_ref()),
        _ => return Err(USAGE.to_owned()),
    };
    Trial { example, converts, release: release.into(), new: new.into() }.run(&mut nodes)
}

impl Trial {
    fn run(&self, nodes: &mut [Node]) -> Result {
        nodes::start_all(nodes, &self.release)?;
        let (balancer, history) = (Balancer::new(nodes.iter().map(|node| node.http)), Mutex::default());
        let clients = Clients { balancer: &balancer, history: &history };
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            for node in 0..COUNT {
                let (balancer, is_over) = (&balancer, &is_over);
                scope.spawn(move || {
                    while !is_over.load(Ordering::SeqCst) {
                        balancer.probe(node);
                    }
                });
            }
            let upgraded = match self.example {
                Example::Jobs => self.upgrade_under_watch(nodes, &clients),
                Example::Counter => self.upgrade_under_load(nodes, &clients),
                Example::Sql => clients.create_table().and_then(|()| self.upgrade_under_load(nodes, &clients)),
            };
            is_over.store(true, Ordering::SeqCst);
            clients.history().failures.extend(upgraded.err());
        });

        let history = clients.history();
        let mut failures = [history.failures.clone(), history.judge_numbers()].concat();
        if self.example == Example::Jobs {
            failures.extend(history.judge_writes());
        }
        for node in nodes.iter() {
            failures.extend(self.check_state(node, &history).err());
        }
        self.print_counts(&history, balancer.answered(), failures.len());
        failures.truncate(FAILURES_SHOWN);
        if !failures.is_empty() {
            return Err(failures.join("\n"));
        }
        nodes.iter_mut().try_for_each(Node::stop)
    }

    fn upgrade_under_watch(&self, nodes: &mut [Node], clients: &Clients<'_>) -> Result {
        // The clients that write invoices themselves need a first number to read.
        let revision = number_after("\"revision\":", &clients.balancer.call("PUT /v1/kv/invoices/last", "0")?)?;
        let (mut watcher, begin) = (Watcher::after(revision, clients)?, now());
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::SeqCst) {
                    if let Err(error) = watcher.follow() {
                        return clients.history().failures.push(error);
                    }
                }
            });
            let upgraded = self.upgrade_under_load(nodes, clients);
            // The watch shows changes in order. After a later run of the schedule, it has shown the whole load.
            let end = now();
            let is_late = || clients.history().due_times.last().is_some_and(|due| *due > end);
            let shown = wait_for(|| if is_late() { Ok(()) } else { Err("the watch shows no further run".to_owned()) });
            is_over.store(true, Ordering::SeqCst);
            let mut history = clients.history();
            let faults = history.judge_schedule(begin, end);
            history.failures.extend(faults);
            upgraded.and(shown)
        })
    }

    fn upgrade_under_load<'a>(&self, nodes: &mut [Node], clients: &Clients<'a>) -> Result {
        let kinds: &[fn(&Clients<'a>, usize, usize) -> Result] = match self.example {
            Example::Jobs => &[Clients::write_key, Clients::order_invoice, Clients::write_invoice],
            Example::Counter => &[Clients::increment, Clients::increment],
            Example::Sql if self.converts => &[Clients::write_row_if_converted, Clients::write_row_if_converted],
            Example::Sql => &[Clients::write_row, Clients::write_row],
        };
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            for (client, take_step) in kinds.iter().chain(kinds).enumerate() {
                let steps = (0..).take_while(|_| !is_over.load(Ordering::SeqCst));
                scope.spawn(move || {
                    for step in steps {
                        let failure = take_step(clients, client, step).err();
                        clients.history().failures.extend(failure);
                        thread::sleep(PAUSE);
                    }
                });
            }
            let mut operator = Operator { nodes, balancer: clients.balancer, replaced: 0, replaced_leaders: 0 };
            let rounds = [("forward", &self.new), ("back", &self.release), ("forward again", &self.new)];
            let rolled = rounds.into_iter().try_for_each(|(round, program)| {
                operator.roll(program).map_err(|error| format!("the round \"{round}\" failed: {error}"))
            });
            is_over.store(true, Ordering::SeqCst);
            println!("{} nodes replaced, {} of them as the leader", operator.replaced, operator.replaced_leaders);
            rolled
        })
    }

    /// The node must have the last acknowledged value of everything.
    fn check_state(&self, node: &Node, history: &History) -> Result {
        let expect = |path: &str, value: &str| match node.call(&format!("GET {path}"))? {
            found if found == value => Ok(()),
            found => Err(format!("{}: {path} is {found} at the end, not {value}", node.name)),
        };
        let path = match self.example {
            Example::Jobs => "/v1/kv/invoices/last",
            Example::Counter => "/counter",
            Example::Sql => return sql::check_converted(node).and_then(|()| sql::check_rows(node, history)),
        };
        expect(path, &history.numbers.len().to_string())?;
        history.last_values().into_iter().try_for_each(|(key, value)| expect(&format!("/v1/kv/{key}"), value))
    }

    fn print_counts(&self, history: &History, answered: usize, failures: usize) {
        let History { acknowledged, applied, numbers, tokens, due_times, .. } = history;
        match self.example {
            Example::Jobs => {
                println!("{} writes of keys acknowledged, {} applied", acknowledged.len(), applied.len());
                println!("{} invoices numbered under the lock, {} with a fencing token", numbers.len(), tokens.len());
                println!("{} runs of the schedule", due_times.len());
            }
            Example::Counter => println!("{} commands acknowledged", numbers.len()),
            Example::Sql => println!("{} rows acknowledged", acknowledged.len()),
        }
        println!("{answered} requests succeeded, {failures} failures");
    }
}

/// The date, in seconds since 1970.
fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs())
}
