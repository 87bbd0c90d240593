//! The state of a node as Prometheus text, made when it is asked for. Nothing is counted for each command.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::sync::atomic::Ordering;

use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;

use super::ops::{state_name, why_not_ready};
use crate::{Cluster, MemberState, ProblemKind, Role};

pub(super) fn response(cluster: &Cluster) -> Response {
    ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text(cluster)).into_response()
}

fn text(cluster: &Cluster) -> String {
    let (status, shared) = (cluster.status(), cluster.shared());
    let mut page = Page::default();
    page.gauge("ready", "Whether this node can take requests.", u8::from(why_not_ready(cluster).is_none()));
    page.gauge("leads", "Whether this node leads.", u8::from(status.role == Role::Leader));
    page.gauge("has_leader", "Whether this node knows a leader.", u8::from(status.leader.is_some()));
    page.gauge("term", "The number of elections in the life of the cluster.", status.term.0);

    let kinds: Vec<ProblemKind> = status.problems.iter().map(|problem| problem.kind).collect();
    let problems = ProblemKind::ALL.iter().map(|kind| (kind.name(), u8::from(kinds.contains(kind))));
    page.family("problem", "gauge", "Whether this node reports a problem of this kind.", "kind", problems);
    let can_write = !kinds.iter().any(|kind| kind.stops_writes());
    page.gauge("can_write", "Whether no problem stops writes on this node.", u8::from(can_write));
    page.head("failures_tolerated", "gauge", "How many more voters may fail, if a leader has said it.");
    status.tolerates.iter().for_each(|tolerates| page.line("failures_tolerated", "", tolerates));

    let mut members =
        BTreeMap::from([MemberState::Alive, MemberState::Suspect, MemberState::Dead].map(|state| (state, 0)));
    cluster.members().iter().for_each(|member| *members.entry(member.state).or_default() += 1);
    let members = members.into_iter().map(|(state, count)| (state_name(state), count));
    page.family("members", "gauge", "The members that this node knows.", "state", members);
    page.gauge("voters", "The nodes whose votes count.", status.voters.len());
    page.gauge("voters_wanted", "The number of voters that the leader keeps.", status.voters_wanted);
    page.gauge("learners", "The nodes that have all data but no vote.", status.learners.len());

    page.gauge("commit_index", "The log entries that a majority has stored.", status.commit_index.0);
    page.gauge("applied_index", "The log entries that this node has applied.", status.applied_index.0);
    page.gauge("log_bytes", "The size of the log on this node.", status.log.bytes);
    page.gauge("snapshot_bytes", "The size of the last saved state.", status.snapshot.map_or(0, |saved| saved.bytes));
    let (writes, micros) = &shared.log_writes;
    page.counter("log_writes_total", "The times that the log was written and synced.", writes.load(Ordering::Relaxed));
    let seconds = micros.load(Ordering::Relaxed) as f64 / 1e6;
    page.counter("log_write_seconds_total", "The time that these writes have taken.", seconds);
    let keys = cluster.kv().bytes();
    page.gauge("keys_bytes", "The size of all keys and values, of at most 268435456.", keys);

    let tasks: Vec<_> = cluster.tasks().collect();
    let running = tasks.iter().map(|(name, progress)| (&**name, u8::from(progress.stage.is_running())));
    page.family("task_runs", "gauge", "Whether the task runs on this node.", "task", running);
    let failures = tasks.iter().map(|(name, progress)| (&**name, progress.failures));
    page.family("task_failures_total", "counter", "How often the task has failed on this node.", "task", failures);
    let dropped = cluster.dropped();
    let dropped = dropped.iter().map(|(reason, count)| (reason.as_str(), count));
    page.family("refused_messages_total", "counter", "The messages that this node has refused.", "reason", dropped);
    let refusals = cluster.tokens().refusals.load(Ordering::Relaxed);
    page.counter("refused_admin_requests_total", "The requests that lacked the token of an operator.", refusals);
    page.0
}

#[derive(Default)]
struct Page(String);

impl Page {
    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, "gauge", help);
        self.line(name, "", value);
    }

    fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, "counter", help);
        self.line(name, "", value);
    }

    /// A metric with a value for each text of the label.
    fn family<'a, V: Display>(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        label: &str,
        values: impl Iterator<Item = (&'a str, V)>,
    ) {
        self.head(name, kind, help);
        for (text, value) in values {
            let text = text.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n");
            self.line(name, &format!("{{{label}=\"{text}\"}}"), value);
        }
    }

    fn head(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a string never fails.
        let _ = writeln!(self.0, "# HELP slimcluster_{name} {help}\n# TYPE slimcluster_{name} {kind}");
    }

    fn line(&mut self, name: &str, labels: &str, value: impl Display) {
        let _ = writeln!(self.0, "slimcluster_{name}{labels} {value}");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::driver;

    /// Every metric is explained in the guide, and the guide explains no other.
    #[test]
    fn the_guide_explains_each_metric() {
        let page = text(&Cluster::new(Arc::new(driver::shared()), Arc::default()));
        let mut names: Vec<&str> =
            page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect();
        let guide = include_str!("../../docs/operations.md");
        let rows = guide.lines().filter_map(|line| line.strip_prefix("| `")?.split(['`', '{']).next());
        let mut explained: Vec<&str> = rows.filter(|name| name.starts_with("slimcluster_")).collect();
        names.sort_unstable();
        explained.sort_unstable();
        assert_eq!(names, explained);
    }

    #[test]
    fn labels_may_have_any_text() {
        let mut page = Page::default();
        page.family("x", "gauge", "X.", "task", [("a \"b\" \\ \n", 1)].into_iter());
        assert!(page.0.ends_with("slimcluster_x{task=\"a \\\"b\\\" \\\\ \\n\"} 1\n"), "{}", page.0);
    }
}
