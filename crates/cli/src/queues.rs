//! The commands about queues. The list needs only `GET /cluster`. The others need the routes under `/v1/queues`.

use clap::Subcommand;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::node::{Failure, Node, encode};
use crate::text::{age, line, mebibytes, number, table};

#[derive(Subcommand)]
pub enum QueueCommand {
    /// Starts no further job of a queue. Pushes still work.
    Pause { queue: String },
    /// Ends a pause.
    Resume { queue: String },
    /// Deletes a job that waits or runs.
    Cancel { queue: String, id: u64 },
    /// Forgets a queue that has neither jobs nor workers.
    Remove { queue: String },
    /// Lists the oldest 100 jobs of a queue, in all states.
    Jobs { queue: String },
    /// Lists the dead jobs of a queue, with their last errors.
    Dead { queue: String },
    /// Gives dead jobs all their attempts again.
    Retry(DeadJobs),
    /// Deletes dead jobs.
    Delete(DeadJobs),
}

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("jobs").required(true).args(["id", "all"]))]
pub struct DeadJobs {
    queue: String,
    /// The id of the job.
    id: Option<u64>,
    /// All dead jobs of the queue.
    #[arg(long)]
    all: bool,
}

#[derive(Deserialize)]
struct ClusterView {
    /// Only this field tells a node from another server.
    #[expect(dead_code, reason = "it must exist")]
    cluster_id: String,
    #[serde(default)]
    tables: Vec<TableView>,
}

#[derive(Deserialize)]
struct TableView {
    name: String,
    columns: Vec<String>,
    rows: Vec<RowView>,
}

#[derive(Deserialize)]
struct RowView {
    name: String,
    values: Vec<u64>,
}

/// More changes at a time than this would not be faster.
const CHANGES_AT_ONCE: usize = 32;

pub fn run(node: &Node, command: Option<QueueCommand>, as_json: bool) -> Result<Vec<u8>, Failure> {
    use QueueCommand::{Cancel, Dead, Delete, Jobs, Pause, Remove, Resume, Retry};
    let Some(command) = command else { return list(node, as_json) };
    let (Pause { queue }
    | Resume { queue }
    | Cancel { queue, .. }
    | Remove { queue }
    | Jobs { queue }
    | Dead { queue }
    | Retry(DeadJobs { queue, .. })
    | Delete(DeadJobs { queue, .. })) = &command;
    check_exists(node, queue)?;
    let change = |method: &str, rest: &str, field: &str, done: &str| {
        let body = node.confirmed(&node.send(method, &path(queue, rest), b"")?, &path(queue, rest), field)?;
        Ok(if as_json { line(&body) } else { format!("{done}\n").into_bytes() })
    };
    match &command {
        Pause { .. } => change("POST", "/pause", "paused", "the queue is paused"),
        Resume { .. } => change("POST", "/resume", "paused", "the queue runs"),
        Cancel { id, .. } => change("POST", &format!("/jobs/{id}/cancel"), "id", "the job is cancelled"),
        Remove { .. } => change("DELETE", "", "removed", "the queue is removed"),
        Jobs { .. } => Ok(show(node.get(&path(queue, "/jobs?limit=100"))?, as_json)),
        Dead { .. } => {
            let mut jobs = Vec::new();
            for_each_page(node, queue, |page| {
                jobs.extend(page);
                Ok(())
            })?;
            Ok(show(jobs, as_json))
        }
        Retry(jobs) => jobs.change(node, ["POST", "/retry", "retried"], as_json),
        Delete(jobs) => jobs.change(node, ["DELETE", "", "deleted"], as_json),
    }
}

fn path(queue: &str, rest: &str) -> String {
    format!("/v1/queues/{}{rest}", encode(queue))
}

/// The routes treat an unknown queue like an empty one. A person has more likely mistyped its name.
fn check_exists(node: &Node, queue: &str) -> Result<(), Failure> {
    if node.get::<Vec<Value>>("/v1/queues")?.iter().any(|known| known["name"] == queue) {
        return Ok(());
    }
    let remedy = "`slimcluster queues` lists them, but only the service can change those in its own state machines";
    Err(format!("there is no queue {queue:?}: {remedy}").into())
}

fn list(node: &Node, as_json: bool) -> Result<Vec<u8>, Failure> {
    let mut queues: Vec<Value> = Vec::new();
    let tables = node.get::<ClusterView>("/cluster")?.tables;
    for TableView { columns, rows, .. } in tables.into_iter().filter(|table| table.name == "queue") {
        for RowView { name, values } in rows {
            let mut queue: Map<_, _> = columns.iter().cloned().zip(values.into_iter().map(Value::from)).collect();
            let is_paused = queue.get("paused").is_some_and(|paused| paused == 1);
            queue.extend([("name".to_owned(), name.into()), ("paused".to_owned(), is_paused.into())]);
            queues.push(queue.into());
        }
    }
    if as_json {
        return Ok(line(&queues.into()));
    }
    let rows = queues.iter().map(|queue| {
        let value = |column: &str| queue[column].as_u64().unwrap_or_default();
        let [delayed, ready, running, slots, dead, finished] =
            ["delayed", "ready", "running", "slots", "dead", "finished"].map(|column| number(value(column)));
        let oldest = if value("ready") > 0 { age(value("oldest_seconds")) } else { "-".to_owned() };
        let state = if queue["paused"] == true { "paused" } else { "runs" }.to_owned();
        [text(&queue["name"]), state, delayed, ready, oldest, running, slots, dead, finished, mebibytes(value("bytes"))]
    });
    let head = ["QUEUE", "STATE", "DELAYED", "READY", "OLDEST", "RUNNING", "SLOTS", "DEAD", "FINISHED", "SIZE"];
    Ok(table(head, rows).into_bytes())
}

fn show(jobs: Vec<Value>, as_json: bool) -> Vec<u8> {
    if as_json {
        return line(&jobs.into());
    }
    let rows = jobs.iter().map(|job| ["id", "key", "state", "attempt", "error"].map(|field| text(&job[field])));
    table(["ID", "KEY", "STATE", "ATTEMPTS", "ERROR"], rows).into_bytes()
}

fn for_each_page(
    node: &Node,
    queue: &str,
    mut take: impl FnMut(Vec<Value>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut after = 0;
    loop {
        let page: Vec<Value> = node.get(&path(queue, &format!("/dead?after={after}")))?;
        let Some(last) = page.last().and_then(|job| job["id"].as_u64()) else { return Ok(()) };
        after = last;
        take(page)?;
    }
}

impl DeadJobs {
    fn change(&self, node: &Node, [method, verb, done]: [&str; 3], as_json: bool) -> Result<Vec<u8>, Failure> {
        // Returns whether the job was changed. With --all, another operator may have come first.
        let change = |id: u64| {
            let path = path(&self.queue, &format!("/jobs/{id}{verb}"));
            match node.send(method, &path, b"")? {
                answer if self.all && answer.status == 409 => Ok(false),
                answer => node.confirmed(&answer, &path, "id").map(|_| true),
            }
        };
        let mut count = 0;
        match self.id {
            Some(id) => count += u64::from(change(id)?),
            None => for_each_page(node, &self.queue, |page| {
                let ids: Vec<u64> = page.iter().filter_map(|job| job["id"].as_u64()).collect();
                for result in ids.chunks(CHANGES_AT_ONCE).flat_map(|ids| crate::node::ask_all(ids, |id| change(*id))) {
                    count += u64::from(result?);
                }
                Ok(())
            })?,
        }
        let jobs = if count == 1 { "job" } else { "jobs" };
        Ok(if as_json { line(&json!({ done: count })) } else { format!("{done} {count} {jobs}\n").into_bytes() })
    }
}

fn text(value: &Value) -> String {
    match value {
        // Errors often have several lines.
        Value::String(text) => text.replace(['\n', '\r', '\t'], " "),
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    }
}
