//! Gives the history to all checks.

use std::collections::BTreeMap;
use std::time::Duration;

use torture_node::{Access, Entry, Outcome, Store, Transaction, Way, is_control};

use super::{holds, jobs, lists, registers};
use crate::Result;

/// Returns the first anomaly.
type Check = fn(&[Entry]) -> Option<String>;

const CHECKS: &[(&str, Check)] = &[
    ("transactions", transactions),
    ("registers", registers::linearizable),
    ("revisions", registers::revisions_rise),
    ("watches", registers::watches_are_whole),
    ("holds", holds::one_holder),
    ("fences", holds::no_late_write),
    ("order of jobs", jobs::in_order),
    ("answers", |history| {
        history.iter().find_map(|entry| if let Entry::Unexpected(text) = entry { Some(text.clone()) } else { None })
    }),
];
/// The checks for which `--control` plants a bug in the running programs. `tests` has a bad history for the others.
const PLANTED: [&str; 6] = ["fences", "holds", "jobs", "registers", "transactions", "watches"];

pub fn judge(history: &[Entry], is_complete: bool) -> Result<()> {
    let mut anomalies = anomalies(history);
    // A run that has ended early leaves jobs in the queue.
    anomalies.retain(|check, _| is_complete || *check != "jobs");
    anomalies.iter().for_each(|(check, anomaly)| println!("{check}: {anomaly:.2000}"));
    println!("{} entries of history, and {} checks with an anomaly", history.len(), anomalies.len());
    let expected: &[&str] = if is_control() { &PLANTED } else { &[] };
    if anomalies.keys().eq(expected) { Ok(()) } else { Err(format!("the anomalies should be {expected:?}").into()) }
}

/// Judges the history up to each restore, and then continues without the writes that the restore may have lost.
pub fn anomalies(history: &[Entry]) -> BTreeMap<&'static str, String> {
    let mut anomalies = BTreeMap::new();
    let mut past = Vec::new();
    for part in history.split_inclusive(|entry| matches!(entry, Entry::Restored { .. })) {
        past.extend_from_slice(part);
        anomalies.extend(CHECKS.iter().filter_map(|(name, check)| Some((*name, check(&past)?))));
        if let Some(&Entry::Restored { backup_began, .. }) = part.last() {
            let survivors = registers::survivors(&past, &history[past.len()..]);
            past.iter_mut().for_each(|entry| doubt(entry, backup_began, &survivors));
        }
    }
    anomalies.extend(jobs::none_lost(&past).map(|anomaly| ("jobs", anomaly)));
    anomalies
}

/// A backup that has one write of a store also has all earlier ones.
fn doubt(entry: &mut Entry, since: Duration, survivors: &BTreeMap<Store, u64>) {
    let (outcome, end) = match entry {
        Entry::Access(Access { store, revision: Some(revision), .. }) if survivors.get(store) >= Some(revision) => {
            return;
        }
        Entry::Watched { changes, at, .. } if *at >= since => return changes.clear(),
        Entry::Transaction(_, Transaction { outcome, time, .. }) | Entry::Access(Access { outcome, time, .. }) => {
            (outcome, time.end)
        }
        Entry::Pushed { outcome, at, .. } => (outcome, *at),
        _ => return,
    };
    if end >= since && *outcome == Outcome::Committed {
        *outcome = Outcome::Unknown("the backup may lack it".to_owned());
    }
}

fn transactions(history: &[Entry]) -> Option<String> {
    [true, false].into_iter().find_map(|is_file| {
        let of_database = |entry: &Entry| match entry {
            Entry::Transaction(way, transaction) if (*way == Way::DriverOnFile) == is_file => Some(transaction.clone()),
            _ => None,
        };
        let all: Vec<Transaction> = history.iter().filter_map(of_database).collect();
        let anomaly = lists::check(&all).into_iter().next()?;
        let involved: String = anomaly.transactions().iter().map(|&at| format!("\n  {at}: {:?}", all[at])).collect();
        Some(format!("{anomaly:?}{involved}"))
    })
}
