//! The page `/metrics`, with the names that the usual alert rules and dashboards of etcd read.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use slimcluster::metrics::Value;
use tonic::Code;

use crate::service::Node;

/// The counts for each path of gRPC. Only known paths count, so the map is bounded.
#[derive(Clone, Default)]
pub struct Calls(Arc<Mutex<BTreeMap<&'static str, Counts>>>);

#[derive(Clone, Default)]
struct Counts {
    started: u64,
    /// The index is the code of gRPC.
    ended: [u64; 17],
    /// The calls that took at most each of the `BOUNDS`.
    within: [u64; BOUNDS.len()],
    seconds: f64,
}

/// One running call. It is counted when it is dropped.
pub struct Tally {
    calls: Calls,
    path: &'static str,
    began: Instant,
    code: Code,
}

impl Calls {
    pub fn begin(&self, path: &'static str) -> Tally {
        self.lock().entry(path).or_default().started += 1;
        Tally { calls: self.clone(), path, began: Instant::now(), code: Code::Cancelled }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, Counts>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tally {
    /// Without this, the call counts as cancelled by its client.
    pub fn end(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        let seconds = self.began.elapsed().as_secs_f64();
        let mut calls = self.calls.lock();
        let counts = calls.entry(self.path).or_default();
        counts.ended[self.code as usize] += 1;
        counts.seconds += seconds;
        counts.within.iter_mut().zip(BOUNDS).for_each(|(count, bound)| *count += u64::from(seconds <= bound));
    }
}

pub fn text(node: &Node, calls: &Calls) -> String {
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _ = write_node(&mut out, node).and_then(|()| write_calls(&mut out, calls));
    out
}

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
    if let Some(Value::Histogram(syncs)) = node.cluster().metrics().value("slimcluster_sync_seconds") {
        writeln!(out, "# TYPE {SYNCS} histogram")?;
        write_histogram(out, SYNCS, "", &syncs.buckets, syncs.sum)?;
    }
    Ok(())
}

fn write_calls(out: &mut String, calls: &Calls) -> fmt::Result {
    let calls: Vec<_> = calls.lock().iter().map(|(path, counts)| (*path, counts.clone())).collect();
    writeln!(out, "# TYPE grpc_server_started_total counter")?;
    for (path, counts) in &calls {
        writeln!(out, "grpc_server_started_total{{{}}} {}", labels(path), counts.started)?;
    }
    writeln!(out, "# TYPE grpc_server_handled_total counter")?;
    for (path, counts) in &calls {
        for (code, count) in (0..).zip(counts.ended) {
            let code = match Code::from_i32(code) {
                Code::Ok => "OK".to_owned(),
                Code::Cancelled => "Canceled".to_owned(),
                other => format!("{other:?}"),
            };
            writeln!(out, "grpc_server_handled_total{{grpc_code=\"{code}\",{}}} {count}", labels(path))?;
        }
    }
    writeln!(out, "# TYPE {DURATIONS} histogram")?;
    // These calls wait on purpose, and would raise the alert about slow requests.
    let waits = |path: &str| ["/Lock", "/Campaign", "/Compact"].iter().any(|method| path.ends_with(method));
    for (path, counts) in calls.iter().filter(|(path, _)| !waits(path)) {
        let buckets: Vec<_> = BOUNDS.into_iter().zip(counts.within).collect();
        write_histogram(out, DURATIONS, &labels(path), &buckets, counts.seconds)?;
    }
    Ok(())
}

fn write_histogram(out: &mut String, name: &str, labels: &str, buckets: &[(f64, u64)], sum: f64) -> fmt::Result {
    let (comma, braced) = if labels.is_empty() { ("", String::new()) } else { (",", format!("{{{labels}}}")) };
    for (bound, count) in buckets {
        let bound = if bound.is_finite() { bound.to_string() } else { "+Inf".to_owned() };
        writeln!(out, "{name}_bucket{{{labels}{comma}le=\"{bound}\"}} {count}")?;
    }
    writeln!(out, "{name}_sum{braced} {sum}\n{name}_count{braced} {}", buckets.last().map_or(0, |(_, count)| *count))
}

fn labels(path: &str) -> String {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let kind = match (service, method) {
        ("etcdserverpb.Watch", _) | (_, "LeaseKeepAlive") => "bidi_stream",
        (_, "Observe" | "Watch") => "server_stream",
        _ => "unary",
    };
    format!(r#"grpc_method="{method}",grpc_service="{service}",grpc_type="{kind}""#)
}

const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds";
const DURATIONS: &str = "grpc_server_handling_seconds";
/// The default buckets of Prometheus, in seconds.
const BOUNDS: [f64; 12] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, f64::INFINITY];
