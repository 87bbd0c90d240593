//! The parts of a trial that only the example `sql` has: its rows, its conversion to pages, and its files.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::{fs, thread};

use serde_json::{Value, json};

use super::Result;
use super::balancer::Balancer;
use super::clients::Clients;
use super::http::{self, number_after};
use super::nodes::{Node, run_cli, start_all, wait_for};
use super::verdict::{History, Write};

/// The old program writes this many rows before its backup, and again before it is killed.
const ROWS: usize = 200;
const NOT_CONVERTED: &str = "takes writes once it is converted";
/// Three nodes of release 0.1.2, with the names of the trial.
const UNCONVERTED: &str = "crates/cli/tests/archives/statements/killed.tar.gz";

impl Clients<'_> {
    /// The key is not unique, so an insert that is applied twice leaves two rows.
    pub fn create_table(&self) -> Result {
        self.execute("CREATE TABLE rows (id INTEGER PRIMARY KEY, key TEXT, value TEXT)", &[])?;
        self.execute("CREATE INDEX rows_by_key ON rows (key)", &[]).map(drop)
    }

    /// Inserts a row, and reads it on the next node.
    pub fn write_row(&self, client: usize, step: usize) -> Result {
        let key = format!("{client}/{step}");
        let id = self.insert(&key)?;
        let sql = format!("SELECT id FROM rows WHERE key = '{key}'");
        let read = self.balancer.with_node(|node| query(node, &sql))?;
        if read == json!([[id]]) {
            Ok(())
        } else {
            Err(format!("{key} got the id {id}, but a later query gave {read}"))
        }
    }

    /// Like `write_row`, but a write may be refused until the database is converted. Its row must then be absent.
    pub fn write_row_if_converted(&self, client: usize, step: usize) -> Result {
        self.write_row(client, step).or_else(|error| if error.contains(NOT_CONVERTED) { Ok(()) } else { Err(error) })
    }

    fn insert(&self, key: &str) -> Result<u64> {
        let value = key.repeat(10);
        let answer = self.execute("INSERT INTO rows (key, value) VALUES (?, ?)", &[key, &value])?;
        let id = number_after("\"last_insert_rowid\":", &answer)?;
        self.history().acknowledged.push(Write { revision: id, key: key.to_owned(), value });
        Ok(id)
    }

    fn execute(&self, sql: &str, params: &[&str]) -> Result<String> {
        self.balancer
            .call("POST /sql/execute", &json!({ "statements": [{ "sql": sql, "params": params }] }).to_string())
    }
}

fn query(node: SocketAddr, sql: &str) -> Result<Value> {
    let answer = http::call(node, "POST /sql/query", &json!({ "sql": sql }).to_string())?;
    let parsed: Value = serde_json::from_str(&answer).map_err(|error| format!("{error}: {answer}"))?;
    Ok(parsed["rows"].clone())
}

/// The node must have each acknowledged row once, and no other: in the table, and in its index.
pub fn check_rows(node: &Node, history: &History) -> Result {
    for way in ["NOT INDEXED", "INDEXED BY rows_by_key WHERE key > ''"] {
        let rows = query(node.http, &format!("SELECT id, key, value FROM rows {way}"))?;
        let rows: Vec<(u64, String, String)> = serde_json::from_value(rows).map_err(|error| error.to_string())?;
        let rows: Vec<Write> = rows.into_iter().map(|(revision, key, value)| Write { revision, key, value }).collect();
        if let faults @ [first, ..] = &history.judge_rows(&rows)[..] {
            return Err(format!("{}: {} rows are wrong, and {first}", node.name, faults.len()));
        }
    }
    Ok(())
}

/// Gives the nodes a database that is not converted.
pub fn unpack_unconverted(folder: &Path) -> Result {
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(Path::new(crate::ROOT).join(UNCONVERTED)).current_dir(folder);
    crate::output_of(&mut tar).map(drop).map_err(|error| error.to_string())
}

pub fn check_converted(node: &Node) -> Result {
    let is_converted = !node.call("GET /cluster")?.contains("not_converted");
    if is_converted { Ok(()) } else { Err(format!("{} has not converted its database", node.name)) }
}

/// The new build must open the files that the release leaves after SIGKILL, and its backup.
pub fn check_old_files(nodes: &mut [Node], release: &Path, new: &Path) -> Result {
    let (balancer, history) = (Balancer::new(nodes.iter().map(|node| node.http)), Mutex::default());
    let clients = Clients { balancer: &balancer, history: &history };
    let backup = nodes[0].data().with_extension("backup").display().to_string();
    start_with_database(nodes, release)?;
    clients.create_table()?;
    (0..ROWS).try_for_each(|step| clients.write_row(0, step))?;
    run_cli(new, &["backup", &backup, "--url", &format!("http://{}", nodes[0].http)])?;

    let unanswered = kill_under_load(nodes, &clients)?;
    start_with_database(nodes, new)?;
    clients.execute("DELETE FROM rows WHERE key = ?", &[&unanswered])?;
    check_and_go_on(nodes, &clients, "after SIGKILL")?;

    for data in nodes.iter().map(Node::data) {
        fs::remove_dir_all(&data).map_err(|error| format!("{}: {error}", data.display()))?;
    }
    clients.history().acknowledged.truncate(ROWS);
    run_cli(new, &["restore", &backup, &nodes[0].data().display().to_string()])?;
    start_with_database(&mut nodes[..1], new)?;
    start_with_database(&mut nodes[1..], new)?;
    check_and_go_on(nodes, &clients, "from the backup")
}

/// Returns the key of the one insert whose outcome is unknown.
fn kill_under_load(nodes: &mut [Node], clients: &Clients<'_>) -> Result<String> {
    thread::scope(|scope| {
        let writer =
            scope.spawn(|| (0..u64::MAX).map(|step| format!("1/{step}")).find(|key| clients.insert(key).is_err()));
        let written = wait_for(|| match clients.history().acknowledged.len() {
            count if count < 2 * ROWS => Err(format!("the release has taken only {count} rows")),
            _ => Ok(()),
        });
        nodes.iter_mut().for_each(Node::kill);
        written.map(|()| writer.join().expect("no thread panics").unwrap_or_default())
    })
}

fn check_and_go_on(nodes: &mut [Node], clients: &Clients<'_>, origin: &str) -> Result {
    let check = || nodes.iter().try_for_each(|node| check_rows(node, &clients.history()));
    check().map_err(|error| format!("{origin}: {error}"))?;
    println!("{origin}, all nodes have the {} rows", clients.history().acknowledged.len());
    (0..nodes.len()).try_for_each(|step| clients.write_row(2, step))?;
    check().map_err(|error| format!("{origin} and further writes: {error}"))?;
    nodes.iter_mut().try_for_each(Node::stop)
}

fn start_with_database(nodes: &mut [Node], program: &Path) -> Result {
    start_all(nodes, program)?;
    nodes.iter().try_for_each(|node| wait_for(|| query(node.http, "SELECT 1")).map(drop))
}
