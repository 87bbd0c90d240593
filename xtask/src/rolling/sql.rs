//! The parts of a trial that only the example `sql` has: its rows, its conversion to pages, and its files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fs, thread};

use serde_json::{Value, json};

use super::Result;
use super::balancer::Balancer;
use super::clients::Clients;
use super::http::{Connection, number_after};
use super::nodes::{Node, start_all, wait_for};
use super::verdict::{History, Write};

/// The old program writes this many rows before its backup, and again before it is killed.
const ROWS: usize = 200;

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
        let read = self.balancer.with_connection(|connection| query(connection, &sql))?;
        if read == json!([[id]]) {
            Ok(())
        } else {
            Err(format!("{key} got the id {id}, but a later query gave {read}"))
        }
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

fn query(connection: Connection, sql: &str) -> Result<Value> {
    let answer = connection.call("POST /sql/query", &json!({ "sql": sql }).to_string())?;
    let parsed: Value = serde_json::from_str(&answer).map_err(|error| format!("{error}: {answer}"))?;
    Ok(parsed["rows"].clone())
}

/// The node must have each acknowledged row once, and no other: in the table, and in its index.
pub fn check_rows(node: &Node, history: &History) -> Result {
    for way in ["NOT INDEXED", "INDEXED BY rows_by_key WHERE key > ''"] {
        let rows = query(Connection::open(node.http)?, &format!("SELECT id, key, value FROM rows {way}"))?;
        let rows: Vec<(u64, String, String)> = serde_json::from_value(rows).map_err(|error| error.to_string())?;
        let rows: Vec<Write> = rows.into_iter().map(|(revision, key, value)| Write { revision, key, value }).collect();
        if let faults @ [first, ..] = &history.judge_rows(&rows)[..] {
            return Err(format!("{}: {} rows are wrong, and {first}", node.name, faults.len()));
        }
    }
    Ok(())
}

/// Converts the database to pages. No node may have done that by itself.
pub fn convert(nodes: &[Node], new: &Path) -> Result {
    let has = |node: &Node, name: &str| files(&node.data()).iter().any(|path| path.ends_with(name));
    if let Some(node) = nodes.iter().find(|node| has(node, "manifest")) {
        return Err(format!("{} has converted its database before the operator asked", node.name));
    }
    run_cli(new, &["convert", "main", "--url", &format!("http://{}", nodes[0].http)])?;
    wait_for(|| match nodes.iter().find(|node| !has(node, "manifest") || has(node, "database.sqlite-wal")) {
        Some(node) => Err(format!("{} has not converted its files: {:?}", node.name, files(&node.data()))),
        None => Ok(()),
    })
}

/// The release must refuse each converted directory, and change no file. The nodes must not run.
pub fn check_refusal(nodes: &mut [Node], release: &Path, new: &Path, history: &History) -> Result {
    let contents = |node: &Node| -> BTreeMap<_, _> {
        files(&node.data()).into_iter().map(|path| (path.clone(), fs::read(path).ok())).collect()
    };
    for node in nodes.iter_mut() {
        let before = contents(node);
        node.start(release)?;
        let reason = node.await_refusal()?;
        let after = contents(node);
        if let Some(path) = before.keys().chain(after.keys()).find(|path| before.get(*path) != after.get(*path)) {
            return Err(format!("the release has changed {} before it refused to start", path.display()));
        }
        println!("the release refuses the converted {}: {reason}", node.name);
    }
    start_with_database(nodes, new)?;
    nodes.iter().try_for_each(|node| check_rows(node, history))?;
    nodes.iter_mut().try_for_each(Node::stop)
}

/// The new build must open the files that the release leaves after SIGKILL, and its backup.
pub fn check_old_files(nodes: &mut [Node], release: &Path, new: &Path, converts: bool) -> Result {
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
    check_and_go_on(nodes, converts.then_some(new), &clients, "after SIGKILL")?;

    for data in nodes.iter().map(Node::data) {
        fs::remove_dir_all(&data).map_err(|error| format!("{}: {error}", data.display()))?;
    }
    clients.history().acknowledged.truncate(ROWS);
    run_cli(new, &["restore", &backup, &nodes[0].data().display().to_string()])?;
    start_with_database(&mut nodes[..1], new)?;
    start_with_database(&mut nodes[1..], new)?;
    check_and_go_on(nodes, converts.then_some(new), &clients, "from the backup")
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

fn check_and_go_on(nodes: &mut [Node], converter: Option<&Path>, clients: &Clients<'_>, origin: &str) -> Result {
    let check = || nodes.iter().try_for_each(|node| check_rows(node, &clients.history()));
    check().map_err(|error| format!("{origin}: {error}"))?;
    println!("{origin}, all nodes have the {} rows", clients.history().acknowledged.len());
    converter.map_or(Ok(()), |new| convert(nodes, new))?;
    (0..nodes.len()).try_for_each(|step| clients.write_row(2, step))?;
    check().map_err(|error| format!("{origin} and further writes: {error}"))?;
    nodes.iter_mut().try_for_each(Node::stop)
}

fn start_with_database(nodes: &mut [Node], program: &Path) -> Result {
    start_all(nodes, program)?;
    nodes.iter().try_for_each(|node| wait_for(|| query(Connection::open(node.http)?, "SELECT 1")).map(drop))
}

/// Runs the program `slimcluster` that lies beside the new build.
fn run_cli(new: &Path, arguments: &[&str]) -> Result {
    let program = new.with_file_name("slimcluster");
    let failed = |reason: String| format!("`{} {}` has failed: {reason}", program.display(), arguments.join(" "));
    let output =
        slimcluster_harness::command(&program).args(arguments).output().map_err(|error| failed(error.to_string()))?;
    if output.status.success() { Ok(()) } else { Err(failed(String::from_utf8_lossy(&output.stderr).into_owned())) }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}
