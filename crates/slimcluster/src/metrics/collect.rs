//! `Cluster::metrics`, which collects all metrics of a node on demand. Each function here adds one group of them.

use std::collections::BTreeMap;

use super::data::{Histogram, Metric, Metrics, Sample, Value};
use crate::driver::Timings;
use crate::status::state_name;
use crate::{Cluster, MemberState, Role, Status, log};

/// # Metrics
impl Cluster {
    /// The metrics of this node, as data. `docs/reference/metrics.md` explains each of them.
    ///
    /// ```
    /// # fn example(cluster: slimcluster::Cluster) {
    /// use slimcluster::metrics::Value;
    ///
    /// let metrics = cluster.metrics();
    /// if let Some(Value::Histogram(commits)) = metrics.value("slimcluster_commit_seconds") {
    ///     println!("{} commands have taken {} s", commits.count, commits.sum);
    /// }
    /// let for_prometheus = metrics.to_string();
    /// # }
    /// ```
    pub fn metrics(&self) -> Metrics {
        let status = self.status();
        let mut all = Metrics(Vec::new());
        health(&mut all, self, &status);
        nodes(&mut all, self, &status);
        log(&mut all, self, &status);
        memory(&mut all, self);
        services(&mut all, self);
        refusals(&mut all, self);
        tables(&mut all, self);
        all
    }
}

fn health(all: &mut Metrics, cluster: &Cluster, status: &Status) {
    all.flag("ready", "Whether this node can take requests.", cluster.why_not_ready().is_none());
    all.flag("leads", "Whether this node leads.", status.role == Role::Leader);
    all.flag("has_leader", "Whether this node knows a leader.", status.leader.is_some());
    all.gauge("term", "The number of elections in the life of the cluster.", status.term.0);
    let has = |name| status.problems.iter().any(|problem| problem.name() == name);
    // Each known kind gets a sample, also while it is 0, so that an alert always finds its series.
    let problems = cluster.problem_names().into_iter().map(|name| (name, u64::from(has(name))));
    all.family("problem", GAUGE, "Whether this node reports a problem of this kind.", "kind", problems);
    let can_write = !status.problems.iter().any(|problem| problem.kind.stops_writes());
    all.flag("can_write", "Whether no problem stops writes on this node.", can_write);
    let tolerates = status.tolerates.map(|count| Value::Gauge(count as f64));
    all.add("failures_tolerated", GAUGE.name, "How many more voters may fail, if a leader has said it.", tolerates);
    let critical = status.critical_zones.as_ref().map(|zones| Value::Gauge(zones.len() as f64));
    all.add(
        "critical_zones",
        GAUGE.name,
        "The zones whose loss would stop the cluster, if voters have zones.",
        critical,
    );
}

fn nodes(all: &mut Metrics, cluster: &Cluster, status: &Status) {
    // These three states always get a sample, also while no member has them.
    let mut members =
        BTreeMap::from([MemberState::Alive, MemberState::Suspect, MemberState::Dead].map(|state| (state, 0)));
    cluster.members().iter().for_each(|member| *members.entry(member.state).or_default() += 1);
    let members = members.into_iter().map(|(state, count)| (state_name(state), count));
    all.family("members", GAUGE, "The members that this node knows.", "state", members);
    all.gauge("voters", "The nodes whose votes count.", status.voters.len() as u64);
    all.gauge("voters_wanted", "The number of voters that the leader keeps.", status.voters_wanted as u64);
    all.gauge("learners", "The nodes that have all data but no vote.", status.learners.len() as u64);
}

fn log(all: &mut Metrics, cluster: &Cluster, status: &Status) {
    all.gauge("commit_index", "The log entries that a majority has stored.", status.commit_index.0);
    all.gauge("applied_index", "The log entries that this node has applied.", status.applied_index.0);
    all.gauge("log_bytes", "The size of the log on this node.", status.log.bytes);
    all.gauge("snapshot_bytes", "The size of the last saved state.", status.snapshot.map_or(0, |saved| saved.bytes));
    let [commits, syncs] = [cluster.shared().commits(), cluster.shared().syncs()].map(histogram);
    all.counter("log_writes_total", "The times that the log was written and synced.", syncs.count as f64);
    all.counter("log_write_seconds_total", "The time that these writes have taken.", syncs.sum);
    all.histogram("commit_seconds", "The time from a submit on this node to its outcome.", commits);
    all.histogram("sync_seconds", "The time to write and sync one batch of the log.", syncs);
}

fn memory(all: &mut Metrics, cluster: &Cluster) {
    let usage = cluster.shared().memory().usage();
    for (name, help, bytes) in [
        ("memory_limit_bytes", "The nearest memory limit, if there is one.", usage.map(|usage| usage.limit)),
        ("memory_used_bytes", "The memory in use under that limit.", usage.map(|usage| usage.used)),
        ("memory_room_bytes", "The memory that is left until new data is refused.", usage.map(|usage| usage.room())),
    ] {
        all.add(name, GAUGE.name, help, bytes.map(|bytes| Value::Gauge(bytes as f64)));
    }
}

fn services(all: &mut Metrics, cluster: &Cluster) {
    all.gauge("keys_bytes", "The size of all keys and values, of at most 268435456.", cluster.kv().bytes() as u64);
    let tasks: Vec<_> = cluster.tasks().collect();
    let running = tasks.iter().map(|(name, progress)| (&**name, u64::from(progress.is_running())));
    all.family("task_runs", GAUGE, "Whether the task runs on this node.", "task", running);
    let failures = tasks.iter().map(|(name, progress)| (&**name, progress.failures));
    all.family("task_failures_total", COUNTER, "How often the task has failed on this node.", "task", failures);
    let overdue =
        tasks.iter().filter_map(|(name, progress)| Some((&**name, cluster.overdue(name, progress)?.as_secs())));
    all.family(
        "task_overdue_seconds",
        GAUGE,
        "How long a due time of the schedule has waited for its run.",
        "task",
        overdue,
    );
    let shards = cluster.shards_owned();
    let owned = shards.iter().map(|(name, count)| (name.as_str(), *count as u64));
    all.family("shards_owned", GAUGE, "The shards of this name that this node owns.", "shards", owned);
}

fn refusals(all: &mut Metrics, cluster: &Cluster) {
    let dropped = cluster.dropped();
    let dropped = dropped.iter().map(|(reason, count)| (reason.as_str(), *count));
    all.family("refused_messages_total", COUNTER, "The messages that this node has refused.", "reason", dropped);
    all.counter(
        "log_lines_lost_total",
        "The log lines that a blocked output has cost.",
        crate::logging::lost_lines() as f64,
    );
    #[cfg(feature = "http")]
    all.counter(
        "refused_admin_requests_total",
        "The requests that lacked the token of an operator.",
        cluster.tokens().refused() as f64,
    );
}

/// Adds a metric for each column of the tables that extensions show, with the name of each row as a label.
fn tables(all: &mut Metrics, cluster: &Cluster) {
    for (table, rows) in cluster.tables() {
        for (at, column) in table.columns.iter().enumerate() {
            let (kind, suffix) = if column.is_counter { (COUNTER, "_total") } else { (GAUGE, "") };
            let values = rows.iter().map(|(name, values)| (name.as_str(), values[at]));
            let name = format!("{}_{}{suffix}", table.name, column.name);
            // Skip a duplicate or invalid name, because Prometheus would otherwise refuse all metrics of the node.
            let is_taken = all.iter().any(|metric| metric.name.strip_prefix("slimcluster_") == Some(&name));
            if is_taken || name.contains(|it: char| !it.is_ascii_alphanumeric() && it != '_') {
                log!(WARN, "the metric {name:?} is left out: give it a new name of letters, digits and `_`");
                continue;
            }
            all.family(&name, kind, column.help, table.name, values);
        }
    }
}

fn histogram(timings: &Timings) -> Histogram {
    let buckets = timings.buckets();
    // The buckets are cumulative, so the last one has the total.
    Histogram { count: buckets.last().map_or(0, |(_, count)| *count), sum: timings.sum_seconds(), buckets }
}

/// A type of Prometheus: its name, and the constructor of its values.
struct Kind {
    name: &'static str,
    value: fn(f64) -> Value,
}

const GAUGE: Kind = Kind { name: "gauge", value: Value::Gauge };
const COUNTER: Kind = Kind { name: "counter", value: Value::Counter };

impl Metrics {
    /// Adds a gauge that is 0 or 1.
    fn flag(&mut self, name: &str, help: &'static str, value: bool) {
        self.gauge(name, help, value.into());
    }

    fn gauge(&mut self, name: &str, help: &'static str, value: u64) {
        self.add(name, GAUGE.name, help, Some(Value::Gauge(value as f64)));
    }

    fn counter(&mut self, name: &str, help: &'static str, value: f64) {
        self.add(name, COUNTER.name, help, Some(Value::Counter(value)));
    }

    fn histogram(&mut self, name: &str, help: &'static str, value: Histogram) {
        self.add(name, "histogram", help, Some(Value::Histogram(value)));
    }

    fn add(&mut self, name: &str, kind: &'static str, help: &'static str, value: Option<Value>) {
        let samples = value.into_iter().map(|value| Sample { labels: Vec::new(), value }).collect();
        self.0.push(Metric { name: format!("{PREFIX}{name}"), help, samples, kind });
    }

    /// Adds a metric with a value for each text of the label.
    fn family<'a>(
        &mut self,
        name: &str,
        kind: Kind,
        help: &'static str,
        label: &'static str,
        values: impl Iterator<Item = (&'a str, u64)>,
    ) {
        let sample = |(text, value): (&str, u64)| Sample {
            labels: vec![(label, text.to_owned())],
            value: (kind.value)(value as f64),
        };
        let samples = values.map(sample).collect();
        self.0.push(Metric { name: format!("{PREFIX}{name}"), help, samples, kind: kind.name });
    }
}

const PREFIX: &str = "slimcluster_";
