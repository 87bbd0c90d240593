//! The checks of the queue.

use std::collections::BTreeSet;

use torture_node::{Entry, Outcome};

/// No handler fails by itself. Only a job that is in a slot during several kills may die, and the nodes have 20 slots.
const DEAD_MAX: usize = 20;

/// Each acknowledged job has run or is kept as dead, and no refused one has run. The queue must be empty.
pub fn none_lost(history: &[Entry]) -> Option<String> {
    let dead = |entry: &Entry| if let Entry::Dead { job } = *entry { Some(job) } else { None };
    let dead: BTreeSet<u32> = history.iter().filter_map(dead).collect();
    if dead.len() > DEAD_MAX {
        return Some(format!("the faults do not explain {} dead jobs", dead.len()));
    }
    let job = |entry: &Entry| match *entry {
        Entry::Ran { job, .. } | Entry::Dead { job } => Some(job),
        _ => None,
    };
    let arrived: BTreeSet<u32> = history.iter().filter_map(job).collect();
    history.iter().find_map(|entry| match entry {
        Entry::Pushed { job, outcome: Outcome::Committed, .. } if !arrived.contains(job) => {
            Some(format!("a job has not run: {entry:?}"))
        }
        Entry::Pushed { job, outcome: Outcome::NotCommitted(_), .. } if arrived.contains(job) => {
            Some(format!("a refused job has run: {entry:?}"))
        }
        _ => None,
    })
}

/// The jobs of one key run in the order of their ids. A restore repeats some.
pub fn in_order(history: &[Entry]) -> Option<String> {
    history.split(|entry| matches!(entry, Entry::Restored { .. })).find_map(|part| {
        let mut runs = BTreeSet::new();
        for entry in part {
            if let Entry::Ran { key, at, id, .. } = entry
                && !key.is_empty()
            {
                runs.insert((key, at, id));
            }
        }
        let mut pairs = runs.iter().zip(runs.iter().skip(1));
        let wrong = pairs.find(|((key, _, id), (next_key, _, next_id))| key == next_key && next_id < id)?;
        Some(format!("a job has run after a later one: {wrong:?}"))
    })
}
