//! Backups outside the schedule: when the data has doubled, and when a pipeline waits for one.

use std::time::Duration;

use serde_json::{Value, json};
use slimcluster::metrics::{self, Action, ActionAnswer};
use slimcluster::{Cluster, ExtensionError, ProblemKind};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::context::{Context, NAME};
use super::progress::Cause;
use crate::repository::Series;

const SIZES: [&str; 2] = ["slimcluster_database_bytes", "slimcluster_keys_bytes"];
const GROWTH_BYTES_MIN: u64 = 4 << 10;
const MEASURE_EVERY: Duration = Duration::from_secs(10);
/// An empty line keeps a proxy waiting.
const LINE_EVERY: Duration = Duration::from_millis(250);
/// Each node has had its turn by then.
const FAILS_AFTER: Duration = Duration::from_secs(10);

pub(super) fn data_bytes(cluster: &Cluster) -> u64 {
    let metrics = cluster.metrics();
    let samples = metrics.iter().filter(|it| SIZES.contains(&it.name.as_str())).flat_map(|it| &it.samples);
    samples.map(|sample| if let metrics::Value::Gauge(bytes) = sample.value { bytes as u64 } else { 0 }).sum()
}

/// A backup from before an import is young, but has almost nothing. Two looks let the import end first.
pub(super) async fn after_growth(context: &Context) {
    let (cluster, keys) = (&context.cluster, context.keys(Series::Backups));
    let mut outgrown = None;
    loop {
        sleep(MEASURE_EVERY).await;
        let progress = keys.local(&cluster.kv());
        if outgrown.is_some() && progress.awaits_nothing_after(&outgrown) {
            // The next look tries again.
            let _ = keys.request(&cluster.kv(), Cause::Other).await;
        }
        let has_doubled = |then| data_bytes(cluster).saturating_sub(GROWTH_BYTES_MIN) / 2 > then;
        let record = progress.record;
        outgrown = record.last.filter(|last| cluster.is_leader() && has_doubled(record.data.unwrap_or(last.bytes)));
    }
}

/// The action `now`. The last line of its answer is `{"backup": NAME}` or `{"error": REASON}`.
pub(super) async fn answer(context: Context, action: Action) -> slimcluster::Result<ActionAnswer> {
    if action.name != "now" {
        return Err(ExtensionError::not_applied(400, format!("{:?} is unknown: give now", action.name)).into());
    }
    let request = context.request(&context.cluster.kv(), Cause::Other).await?;
    let (lines, answer) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut hopeful = Instant::now();
        while lines.send(b"\n".to_vec()).await.is_ok() {
            if let Some(last) = outcome(&context, request, &mut hopeful).await {
                return drop(lines.send(format!("{last}\n").into_bytes()).await);
            }
            sleep(LINE_EVERY).await;
        }
    });
    Ok(ActionAnswer::Streamed(answer))
}

/// `hopeful` is the last time at which this node had no problem.
async fn outcome(context: &Context, request: u64, hopeful: &mut Instant) -> Option<Value> {
    let cluster = &context.cluster;
    let is_tried = cluster.lock(NAME).holders().await.is_ok_and(|holders| !holders.is_empty());
    let record = context.keys(Series::Backups).local(&cluster.kv()).record;
    if let Some(last) = record.last.filter(|_| record.served >= request) {
        return Some(json!({ "backup": last.name }));
    }
    let mut problems = cluster.status().problems.into_iter();
    let Some(problem) = problems.find(|it| it.kind == ProblemKind::BackupFailed || it.kind.stops_writes()) else {
        *hopeful = Instant::now();
        return None;
    };
    (!is_tried && hopeful.elapsed() > FAILS_AFTER).then(|| json!({ "error": problem.text }))
}
