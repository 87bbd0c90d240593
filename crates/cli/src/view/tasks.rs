//! Formats the application's background tasks and schedules, for `slimcluster tasks`, `status` and `top`.
//!
//! A *view* is one node's response to `GET /cluster`, and `all` has the views of all nodes that responded. Each node
//! reports each task as `runs`, `failed`, `done`, or `waits` if it is not this node's turn.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{ClusterView, ScheduleView, TaskView};
use crate::text::{age, number, printable, table};

/// One line, however many tasks there are. A task counts by its state on the node that has it now.
pub(super) fn task_counts(all: &[ClusterView]) -> String {
    let mut states: BTreeMap<&str, &str> = BTreeMap::new();
    for task in all.iter().flat_map(|view| &view.tasks) {
        let state = states.entry(&task.name).or_insert(&task.state);
        // Any other state replaces `waits`, and `runs` replaces all.
        if *state == "waits" || task.state == "runs" {
            *state = &task.state;
        }
    }
    let kinds = [("runs", "running"), ("failed", "failed"), ("waits", "waiting"), ("done", "done")];
    let counts = kinds.map(|(kind, word)| (states.values().filter(|state| **state == kind).count(), word));
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let counts: Vec<String> = counts.map(|(count, word)| format!("{} {word}", number(*count as u64))).collect();
    if counts.is_empty() { String::new() } else { format!("tasks: {}\n", counts.join(", ")) }
}

/// The tasks of all these nodes, and where they run.
pub fn tasks(all: &[ClusterView]) -> String {
    let mut rows = Vec::new();
    let mut schedules = Vec::new();
    let mut warnings = String::new();
    for (view, task) in all.iter().flat_map(|view| view.tasks.iter().map(move |task| (view, task))) {
        let runs_elsewhere =
            || all.iter().flat_map(|view| &view.tasks).any(|other| other.name == task.name && other.state != "waits");
        let is_first = !rows.iter().any(|[name, ..]: &[String; 5]| *name == task.name);
        // A task waits on all nodes but one. It needs a row of its own only if it runs nowhere.
        let needs_row = task.state != "waits" || (is_first && !runs_elsewhere());
        if needs_row {
            let node = if task.state == "waits" { "-".to_owned() } else { view.node.name.clone() };
            let error = task.last_error.clone().unwrap_or_else(|| "-".to_owned());
            rows.push([task.name.clone(), task.state.clone(), node, task.failures.to_string(), error]);
            if let Some(ScheduleView { cron, last_run, next_run, set_back_seconds }) = &task.schedule {
                let [last, next] = [last_run, next_run].map(|run| run.clone().unwrap_or_else(|| "-".to_owned()));
                schedules.push([task.name.clone(), cron.clone(), last, next]);
                // The node's clock has jumped backwards since the schedule's last run.
                if let Some(seconds) = set_back_seconds {
                    let name = printable(&task.name);
                    let time = age(*seconds);
                    warnings += &format!("The date went back by {time} for {name}: let NTP set all clocks.\n");
                }
            }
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
