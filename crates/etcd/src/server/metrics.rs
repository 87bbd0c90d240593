//! The page `/metrics` in the Prometheus format. It uses etcd's metric names, so that the usual alert rules and
//! dashboards for etcd keep working.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use slimcluster::metrics::Value;
use tonic::Code;

use crate::service::Node;

/// The statistics of each gRPC method, by its path. Only known paths are counted, so the map is bounded.
#[derive(Clone, Default)]
pub struct CallMetrics(Arc<Mutex<BTreeMap<&'static str, MethodStats>>>);

#[derive(Clone, Default)]
struct MethodStats {
    started: u64,
    /// The finished calls, indexed by their gRPC status code (0 to 16).
    ended: [u64; 17],
    /// The cumulative histogram buckets: the calls that took at most each of the `BUCKET_BOUNDS`.
    within: [u64; BUCKET_BOUNDS.len()],
    /// The total duration of the finished calls.
    seconds: f64,
}

/// Measures one running call, and records its status code and duration when it is dropped.
pub struct CallTimer {
    calls: CallMetrics,
    path: &'static str,
    began: Instant,
    code: Code,
}

impl CallMetrics {
    pub fn begin(&self, path: &'static str) -> CallTimer {
        self.lock().entry(path).or_default().started += 1;
        CallTimer { calls: self.clone(), path, began: Instant::now(), code: Code::Cancelled }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, MethodStats>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CallTimer {
    /// Records the call with this status. A timer that is just dropped records the call as cancelled by its client.
    pub fn end(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for CallTimer {
    fn drop(&mut self) {
        let seconds = self.began.elapsed().as_secs_f64();
        let mut calls = self.calls.lock();
        let counts = calls.entry(self.path).or_default();
        counts.ended[self.code as usize] += 1;
        counts.seconds += seconds;
        counts.within.iter_mut().zip(BUCKET_BOUNDS).for_each(|(count, bound)| *count += u64::from(seconds <= bound));
    }
}

pub fn text(node: &Node, calls: &CallMetrics) -> String {
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _ = write_node(&mut out, node).and_then(|()| write_calls(&mut out, calls));
    out
}

/// Writes the metrics of the node and its store. The values come from the response to etcd's `Status` call, in which
/// the leader 0 means none.
#[rustfmt::skip]
fn write_node(out: &mut String, node: &Node) -> fmt::Result {
    let status = node.status();
    let [changes, failures] = [&node.leader_changes, &node.failed_commands].map(|it| it.load(Ordering::Relaxed));
    for (name, kind, value) in [
        ("server_has_leader",                  "gauge",   u64::from(status.leader != 0)),
        ("server_is_leader",                   "gauge",   u64::from(node.cluster().is_leader())),
        ("server_is_learner",                  "gauge",   u64::from(status.is_learner)),
        ("server_leader_changes_seen_total",   "counter", changes),
        ("server_proposals_failed_total",      "counter", failures),
        ("server_proposals_committed_total",   "gauge",   status.raft_index),
        ("server_proposals_applied_total",     "gauge",   status.raft_applied_index),
        ("server_quota_backend_bytes",         "gauge",   status.db_size_quota as u64),
        ("mvcc_db_total_size_in_bytes",        "gauge",   status.db_size as u64),
        ("mvcc_db_total_size_in_use_in_bytes", "gauge",   status.db_size_in_use as u64),
    ] {
        writeln!(out, "# TYPE etcd_{name} {kind}\netcd_{name} {value}")?;
    }
    // The node's own histogram of fsync times is shown again under etcd's name.
    if let Some(Value::Histogram(syncs)) = node.cluster().metrics().value("slimcluster_sync_seconds") {
        writeln!(out, "# TYPE {FSYNC_HISTOGRAM} histogram")?;
        write_histogram(out, FSYNC_HISTOGRAM, "", &syncs.buckets, syncs.sum)?;
    }
    Ok(())
}

fn write_calls(out: &mut String, calls: &CallMetrics) -> fmt::Result {
    let calls: Vec<_> = calls.lock().iter().map(|(path, counts)| (*path, counts.clone())).collect();
    writeln!(out, "# TYPE grpc_server_started_total counter")?;
    for (path, counts) in &calls {
        writeln!(out, "grpc_server_started_total{{{}}} {}", labels(path), counts.started)?;
    }
    writeln!(out, "# TYPE grpc_server_handled_total counter")?;
    for (path, counts) in &calls {
        for (code, count) in (0..).zip(counts.ended) {
            // Alert rules match the names that Go's gRPC has for the codes. These two differ from tonic's.
            let code = match Code::from_i32(code) {
                Code::Ok => "OK".to_owned(),
                Code::Cancelled => "Canceled".to_owned(),
                other => format!("{other:?}"),
            };
            writeln!(out, "grpc_server_handled_total{{grpc_code=\"{code}\",{}}} {count}", labels(path))?;
        }
    }
    writeln!(out, "# TYPE {CALL_HISTOGRAM} histogram")?;
    // These calls wait on purpose, and would raise the alert about slow requests.
    let waits = |path: &str| ["/Lock", "/Campaign", "/Compact"].iter().any(|method| path.ends_with(method));
    for (path, counts) in calls.iter().filter(|(path, _)| !waits(path)) {
        let buckets: Vec<_> = BUCKET_BOUNDS.into_iter().zip(counts.within).collect();
        write_histogram(out, CALL_HISTOGRAM, &labels(path), &buckets, counts.seconds)?;
    }
    Ok(())
}

fn write_histogram(out: &mut String, name: &str, labels: &str, buckets: &[(f64, u64)], sum: f64) -> fmt::Result {
    let (comma, braced) = if labels.is_empty() { ("", String::new()) } else { (",", format!("{{{labels}}}")) };
    for (bound, count) in buckets {
        let bound = if bound.is_finite() { bound.to_string() } else { "+Inf".to_owned() };
        writeln!(out, "{name}_bucket{{{labels}{comma}le=\"{bound}\"}} {count}")?;
    }
    // The buckets are cumulative, so the last one has the total count.
    writeln!(out, "{name}_sum{braced} {sum}\n{name}_count{braced} {}", buckets.last().map_or(0, |(_, count)| *count))
}

/// The Prometheus labels for a gRPC path such as `/etcdserverpb.KV/Range`.
fn labels(path: &str) -> String {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let kind = match (service, method) {
        ("etcdserverpb.Watch", _) | (_, "LeaseKeepAlive") => "bidi_stream",
        (_, "Observe" | "Watch") => "server_stream",
        _ => "unary",
    };
    format!(r#"grpc_method="{method}",grpc_service="{service}",grpc_type="{kind}""#)
}

const FSYNC_HISTOGRAM: &str = "etcd_disk_wal_fsync_duration_seconds";
const CALL_HISTOGRAM: &str = "grpc_server_handling_seconds";
/// The default buckets of Prometheus, in seconds.
const BUCKET_BOUNDS: [f64; 12] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, f64::INFINITY];
