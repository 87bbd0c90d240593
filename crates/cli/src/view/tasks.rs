//! Formats the application's background tasks and schedules, for `slimcluster tasks`, `status` and `top`.
//!
//! A *view* is one node's response to `GET /cluster`, and `all` has the views of all nodes that responded. Each node
//! reports each task as `runs`, `failed`, `done`, or `waits` if it is not this node's turn.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{ClusterView, LateView, ScheduleView, TaskView};
use crate::text::{age, number, printable, table};

/// `status` explains only this many schedules, because a service may have one for each tenant.
const EXPLAINED_MAX: usize = 3;

/// One line, however many tasks there are, and a few about schedules that do not run on time. A task counts by its
/// state on the node that has it now.
pub(super) fn task_counts(all: &[ClusterView]) -> String {
    let mut states: BTreeMap<&str, &TaskView> = BTreeMap::new();
    for task in all.iter().flat_map(|view| &view.tasks) {
        let shown = states.entry(&task.name).or_insert(task);
        // Any other state replaces `waits`, and `runs` replaces all.
        if shown.state == "waits" && task.state != "waits" || task.state == "runs" {
            *shown = task;
        }
    }
    let kinds = [("runs", "running"), ("failed", "failed"), ("waits", "waiting"), ("done", "done")];
    let counts = kinds.map(|(kind, word)| (states.values().filter(|task| task.state == kind).count(), word));
    let late_count = states.values().filter(|task| task.late().is_some()).count();
    let counts = counts.into_iter().chain([(late_count, "late")]).filter(|(count, _)| *count > 0);
    let counts: Vec<String> = counts.map(|(count, word)| format!("{} {word}", number(count as u64))).collect();
    if counts.is_empty() {
        return String::new();
    }
    let leader = Leader::among(all);
    let lines: String = states.values().filter_map(|task| task.trouble(leader.as_ref())).take(EXPLAINED_MAX).collect();
    format!("tasks: {}\n{lines}", counts.join(", "))
}

/// The tasks of all these nodes, and where they run.
pub fn tasks(all: &[ClusterView]) -> String {
    let leader = Leader::among(all);
    let mut rows = Vec::new();
    let mut schedules = Vec::new();
    let mut warnings = String::new();
    let begun = all.iter().flat_map(|view| &view.tasks).filter(|task| task.state != "waits");
    let mut shown: BTreeSet<&str> = begun.map(|task| task.name.as_str()).collect();
    for (view, task) in all.iter().flat_map(|view| view.tasks.iter().map(move |task| (view, task))) {
        // A task waits on all nodes but one. It needs a row of its own only if it runs nowhere.
        if task.state == "waits" && !shown.insert(&task.name) {
            continue;
        }
        let node = if task.state == "waits" { "-".to_owned() } else { view.node.name.clone() };
        let error = task.last_error.clone().unwrap_or_else(|| "-".to_owned());
        rows.push([task.name.clone(), task.state.clone(), node, task.failures.to_string(), error]);
        let Some(ScheduleView { cron, last_run, next_run, set_back_seconds, late }) = &task.schedule else { continue };
        let trouble = task.trouble(leader.as_ref());
        let next = match (late, &trouble) {
            (Some(_), _) => Some("late"),
            (None, Some(_)) => None,
            (None, None) => next_run.as_deref(),
        };
        let [last, next] = [last_run.as_deref(), next].map(|run| run.unwrap_or("-").to_owned());
        schedules.push([task.name.clone(), cron.clone(), last, next]);
        warnings.extend(trouble);
        // The node's clock has jumped backwards since the schedule's last run.
        if let Some(seconds) = set_back_seconds {
            let name = printable(&task.name);
            let time = age(*seconds);
            warnings += &format!("The date went back by {time} for {name}: let NTP set all clocks.\n");
        }
    }
    rows.sort();
    schedules.sort();
    let mut text = table(["TASK", "STATE", "NODE", "FAILURES", "LAST ERROR"], rows);
    if !schedules.is_empty() {
        text += &format!("\n{}{warnings}", table(["SCHEDULE", "TIMES", "LAST RUN", "NEXT RUN"], schedules));
    }
    text
}

/// Says what becomes of a stored request to run the schedule `name`.
pub fn outlook_of_run(all: &[ClusterView], name: &str) -> String {
    let Some(leader) = Leader::among(all) else {
        return "the request is stored: the leader runs it as soon as possible, if it has this job".to_owned();
    };
    printable(&match leader.tasks.get(name).map(|task| task.late()) {
        None => format!("the request is stored, but {}: it runs once a leader has it", leader.lacks_job()),
        Some(Some(late)) => format!("the request is stored, but the job is late: {}", late.reason),
        Some(None) => "the leader runs it as soon as possible".to_owned(),
    })
}

/// The leader with its tasks. Other nodes can only guess that it lacks one.
struct Leader<'a> {
    name: &'a str,
    tasks: BTreeMap<&'a str, &'a TaskView>,
}

impl<'a> Leader<'a> {
    /// `None` if the leader has not answered.
    fn among(all: &'a [ClusterView]) -> Option<Self> {
        let view = all.iter().filter(|view| view.leads().is_some()).max_by_key(|view| view.term)?;
        Some(Leader { name: &view.node.name, tasks: view.tasks.iter().map(|task| (&*task.name, task)).collect() })
    }

    fn lacks_job(&self) -> String {
        format!("the leader {} has no such job", self.name)
    }
}

impl TaskView {
    fn late(&self) -> Option<&LateView> {
        self.schedule.as_ref()?.late.as_ref()
    }

    /// A line about a schedule that is late, or that the leader lacks.
    fn trouble(&self, leader: Option<&Leader<'_>>) -> Option<String> {
        let name = &self.name;
        let lack = leader.filter(|leader| !leader.tasks.contains_key(name.as_str())).map(Leader::lacks_job);
        let line = match &self.schedule.as_ref()?.late {
            Some(LateView { seconds, reason }) => {
                format!("{name} is {} late: {}", age(*seconds), lack.as_ref().unwrap_or(reason))
            }
            None => format!("{name} will not run: {}", lack?),
        };
        Some(printable(&line) + "\n")
    }
}

/// One object for each task on each of these nodes.
pub fn tasks_as_json(all: &[ClusterView]) -> Value {
    let tasks = all.iter().flat_map(|view| view.tasks.iter().map(|task| (&view.node.name, task)));
    let objects = tasks.map(|(node, TaskView { name, state, failures, last_error, schedule })| {
        json!({
            "name": name, "node": node, "state": state, "failures": failures, "last_error": last_error,
            "schedule": schedule,
        })
    });
    objects.collect()
}
