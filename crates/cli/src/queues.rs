//! `slimcluster queues`: lists and manages job queues. The list needs only `GET /cluster`. The subcommands need the
//! routes under `/v1/queues`.

use std::time::UNIX_EPOCH;

use clap::Subcommand;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::node::{Failure, Node, encode};
use crate::text::{age, line, mebibytes, number, printable, table};

#[derive(Subcommand)]
pub enum QueueCommand {
    /// Pauses a queue, so that no new job starts. Running jobs continue, and jobs can still be pushed.
    Pause { queue: String },
    /// Resumes a paused queue.
    Resume { queue: String },
    /// Cancels and deletes a waiting or running job.
    Cancel { queue: String, id: u64 },
    /// Removes a queue, with its counters and idempotency keys. The queue must have no jobs and no workers.
    Remove { queue: String },
    /// Takes a running job away from its worker, so that the job starts again. The interrupted run does not count as an
    /// attempt.
    Release { queue: String, id: u64 },
    /// Deletes the delayed and ready jobs of a queue or, with --state dead, its dead jobs.
    Clear {
        queue: String,
        #[command(flatten)]
        filter: Filter,
    },
    /// Lists the jobs of a queue, the oldest first.
    Jobs {
        queue: String,
        #[command(flatten)]
        filter: Filter,
        /// Starts the list after the job with this id, for pagination.
        #[arg(long, value_name = "ID", default_value_t = 0)]
        after: u64,
        /// Lists at most this many jobs.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Lists the dead jobs (dead letters) of a queue, with their last errors. A dead job has failed and is no longer
    /// retried automatically.
    Dead { queue: String },
    /// Retries dead jobs with a full set of attempts, or makes a delayed job ready to run now.
    Retry(DeadJobs),
    /// Deletes dead jobs (dead letters).
    Delete(DeadJobs),
}

#[derive(clap::Args)]
pub struct Filter {
    /// Selects only the jobs in this state.
    #[arg(long, value_parser = ["delayed", "ready", "running", "dead"])]
    state: Option<String>,
    /// Selects only the jobs that were pushed with this job key.
    #[arg(long)]
    key: Option<String>,
}

#[derive(clap::Args)]
pub struct DeadJobs {
    queue: String,
    /// The id of the job. Give either this or --all.
    // A required group would stand before the queue in the usage line.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    id: Option<u64>,
    /// Selects all dead jobs of the queue.
    #[arg(long)]
    all: bool,
}

/// The part of `GET /cluster` with the queues: the table `queue` has a row of numbers for each.
#[derive(Deserialize)]
struct ClusterView {
    /// Requiring this field makes the JSON of any other server fail to parse.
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

/// How many requests `--all` sends in parallel. More would not be faster.
const CHANGES_AT_ONCE: usize = 32;
/// The most jobs that a node returns for one request.
const PAGE_MAX: usize = 1_000;

pub fn run(node: &Node, command: Option<QueueCommand>, as_json: bool) -> Result<Vec<u8>, Failure> {
    use QueueCommand::{Cancel, Clear, Dead, Delete, Jobs, Pause, Release, Remove, Resume, Retry};
    let Some(command) = command else { return list(node, as_json) };
    let (Pause { queue }
    | Resume { queue }
    | Cancel { queue, .. }
    | Remove { queue }
    | Release { queue, .. }
    | Clear { queue, .. }
    | Jobs { queue, .. }
    | Dead { queue }
    | Retry(DeadJobs { queue, .. })
    | Delete(DeadJobs { queue, .. })) = &command;
    check_exists(node, queue)?;
    // Sends a change. The node confirms it with the JSON field `field`, and the user then sees `done`.
    let change = |method: &str, rest: &str, field: &str, done: &str| {
        let body = node.confirmed(&node.send(method, &path(queue, rest), b"")?, &path(queue, rest), field)?;
        Ok(if as_json { line(&body) } else { format!("{done}\n").into_bytes() })
    };
    match &command {
        Pause { .. } => change("POST", "/pause", "paused", "the queue is paused"),
        Resume { .. } => change("POST", "/resume", "paused", "the queue runs"),
        Cancel { id, .. } => change("POST", &format!("/jobs/{id}/cancel"), "id", "the job is cancelled"),
        Remove { .. } => change("DELETE", "", "removed", "the queue is removed"),
        Release { id, .. } => change("POST", &format!("/jobs/{id}/release"), "id", "the job is released"),
        Clear { filter, .. } => {
            let path = path(queue, &format!("/clear?{}", filter.query()));
            let body = node.confirmed(&node.send("POST", &path, b"")?, &path, "cleared")?;
            // An outbox holds only jobs that are still to run.
            if filter.state.as_deref() != Some("dead") {
                eprintln!("{}", outbox_advice(queue, filter.key.as_deref()));
            }
            Ok(counted("cleared", body["cleared"].as_u64().unwrap_or_default(), as_json))
        }
        Jobs { filter, after, limit, .. } => {
            list_jobs(node, &path(queue, &format!("/jobs?{}", filter.query())), *after, *limit as usize, as_json)
        }
        // List all dead jobs: from the first id on, without a limit.
        Dead { .. } => list_jobs(node, &path(queue, "/dead?"), 0, usize::MAX, as_json),
        Retry(jobs) => jobs.change(node, ["POST", "/retry", "retried"], as_json),
        Delete(jobs) => jobs.change(node, ["DELETE", "", "deleted"], as_json),
    }
}

/// Jobs from SQL transactions wait in a table while their queue is full, and arrive after it was cleared.
fn outbox_advice(queue: &str, key: Option<&str>) -> String {
    let literal = |text: &str| format!("'{}'", text.replace('\'', "''"));
    let of_key = key.map(|key| format!(" AND options ->> '$[0].key' = {}", literal(key))).unwrap_or_default();
    printable(&format!(
        "An outbox may have more jobs for this queue. Delete them with `slimcluster sql --write`, and clear again: \
         DELETE FROM slimcluster_outbox WHERE queue = {}{of_key};",
        literal(queue)
    ))
}

fn path(queue: &str, rest: &str) -> String {
    format!("/v1/queues/{}{rest}", encode(queue))
}

/// The routes treat an unknown queue like an empty one. A person has more likely mistyped its name.
fn check_exists(node: &Node, queue: &str) -> Result<(), Failure> {
    if node.get::<Vec<Value>>("/v1/queues")?.iter().any(|known| known["name"] == queue) {
        return Ok(());
    }
    let remedy = "`slimcluster queues` lists them. If a service keeps it in its own state machine, that service \
                  must call Queues::also_serving";
    Err(format!("there is no queue {queue:?}: {remedy}").into())
}

fn list(node: &Node, as_json: bool) -> Result<Vec<u8>, Failure> {
    let mut queues: Vec<Value> = Vec::new();
    let tables = node.get::<ClusterView>("/cluster")?.tables;
    // Each extension lists its objects in a table of the status. The table "queue" has a row for each queue.
    for TableView { columns, rows, .. } in tables.into_iter().filter(|table| table.name == "queue") {
        for RowView { name, values } in rows {
            let mut queue: Map<_, _> = columns.iter().cloned().zip(values.into_iter().map(Value::from)).collect();
            // A table has only numbers, so a paused queue has a 1 there.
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
        // `slots` is the number of jobs that all workers together can run at a time.
        let [delayed, ready, running, slots, dead, finished] =
            ["delayed", "ready", "running", "slots", "dead", "finished"].map(|column| number(value(column)));
        let oldest = if value("ready") > 0 { age(value("oldest_seconds")) } else { "-".to_owned() };
        let state = if queue["paused"] == true { "paused" } else { "runs" }.to_owned();
        [text(&queue["name"]), state, delayed, ready, oldest, running, slots, dead, finished, mebibytes(value("bytes"))]
    });
    let head = ["QUEUE", "STATE", "DELAYED", "READY", "OLDEST", "RUNNING", "SLOTS", "DEAD", "FINISHED", "SIZE"];
    Ok(table(head, rows).into_bytes())
}

/// Prints up to `limit` jobs after the id `after`. `list` is the path that lists them.
fn list_jobs(node: &Node, list: &str, after: u64, limit: usize, as_json: bool) -> Result<Vec<u8>, Failure> {
    let mut jobs = Vec::new();
    // Fetch one more job, to learn whether the list goes on.
    for_each_page(node, list, after, limit.saturating_add(1), |page| {
        jobs.extend(page);
        Ok(())
    })?;
    let more = (jobs.len() > limit).then(|| format!("more jobs follow: add --after {}\n", jobs[limit - 1]["id"]));
    jobs.truncate(limit);
    if as_json {
        return Ok(line(&jobs.into()));
    }
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let rows = jobs.iter().map(|job| {
        let [id, key, state, attempt, owner, error] =
            ["id", "key", "state", "attempt", "owner", "error"].map(|field| text(&job[field]));
        let [pushed, ready, started, expires] = ["pushed_at_ms", "ready_at_ms", "started_at_ms", "expires_at_ms"]
            .map(|field| relative_time(&job[field], now_ms));
        [id, key, state, attempt, pushed, ready, started, expires, owner, error]
    });
    let head = ["ID", "KEY", "STATE", "ATTEMPTS", "PUSHED", "READY", "STARTED", "EXPIRES", "OWNER", "ERROR"];
    Ok((table(head, rows) + &more.unwrap_or_default()).into_bytes())
}

/// A Unix time in milliseconds, relative to now.
fn relative_time(date_ms: &Value, now_ms: u64) -> String {
    match date_ms.as_u64() {
        Some(date) if date > now_ms => format!("in {}", age((date - now_ms) / 1_000)),
        Some(date) => format!("{} ago", age((now_ms - date) / 1_000)),
        None => "-".to_owned(),
    }
}

/// `list` is a path that ends with `?` or `&`.
fn for_each_page(
    node: &Node,
    list: &str,
    mut after: u64,
    mut limit: usize,
    mut take: impl FnMut(Vec<Value>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    while limit > 0 {
        let page: Vec<Value> = node.get(&format!("{list}after={after}&limit={}", limit.min(PAGE_MAX)))?;
        let Some(last) = page.last().and_then(|job| job["id"].as_u64()) else { break };
        after = last;
        limit = limit.saturating_sub(page.len());
        take(page)?;
    }
    Ok(())
}

impl Filter {
    /// Each parameter ends with `&`.
    fn query(&self) -> String {
        let parameter = |(name, value): (&str, &Option<String>)| Some(format!("{name}={}&", encode(value.as_ref()?)));
        [("state", &self.state), ("key", &self.key)].into_iter().filter_map(parameter).collect()
    }
}

impl DeadJobs {
    /// Retries or deletes the selected jobs. `verb` is the end of the path, and `done` the word for the result.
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
            None => for_each_page(node, &path(&self.queue, "/dead?"), 0, usize::MAX, |page| {
                let ids: Vec<u64> = page.iter().filter_map(|job| job["id"].as_u64()).collect();
                for result in ids.chunks(CHANGES_AT_ONCE).flat_map(|ids| crate::node::ask_all(ids, |id| change(*id))) {
                    count += u64::from(result?);
                }
                Ok(())
            })?,
        }
        Ok(counted(done, count, as_json))
    }
}

fn counted(done: &str, count: u64, as_json: bool) -> Vec<u8> {
    let jobs = if count == 1 { "job" } else { "jobs" };
    if as_json { line(&json!({ done: count })) } else { format!("{done} {count} {jobs}\n").into_bytes() }
}

fn text(value: &Value) -> String {
    match value {
        // Errors often have several lines.
        Value::String(text) => text.replace(['\n', '\r', '\t'], " "),
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    }
}
