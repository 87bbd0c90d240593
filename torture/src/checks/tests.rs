//! Each check refuses a small history with its anomaly, and no other check does.

use std::time::Duration;

use torture_node::{Access, Call, Entry, Outcome, Store};

use super::verdict::anomalies;

fn at(second: u64) -> Duration {
    Duration::from_secs(second)
}

fn access(second: u64, call: Call, outcome: Outcome, revision: Option<u64>) -> Entry {
    let time = at(second)..at(second) + Duration::from_millis(1);
    Entry::Access(Access { node: 0, store: Store::Keys, key: 0, call, outcome, revision, time })
}

fn write(second: u64, value: u32) -> Entry {
    access(second, Call::Write(value), Outcome::Committed, Some(value.into()))
}

fn read(second: u64, value: u32) -> Entry {
    access(second, Call::Read(Some(value)), Outcome::Committed, None)
}

#[track_caller]
fn finds(checks: &[&str], history: &[Entry]) {
    assert_eq!(anomalies(history).into_keys().collect::<Vec<_>>(), checks);
}

#[test]
fn many_unknown_writes_do_not_exhaust_the_search() {
    // No watch reports these writes, so each stays open until the end.
    let round = |value: u32| {
        let second = 3 * u64::from(value);
        [access(second, Call::Write(value), Outcome::Unknown(String::new()), None), read(second + 1, value)]
    };
    finds(&[], &Vec::from_iter((1..=200).flat_map(round)));
}

#[test]
fn a_read_sees_the_last_write_or_an_unknown_one() {
    let failed = |outcome| access(2, Call::Write(2), outcome, None);
    finds(&[], &[write(1, 1), failed(Outcome::Unknown(String::new())), read(3, 1), read(4, 2)]);
    finds(&["registers"], &[write(1, 1), failed(Outcome::NotCommitted(String::new())), read(3, 2)]);
    finds(&["registers"], &[write(1, 1), write(2, 2), read(3, 1)]);
    finds(&["registers"], &[write(1, 1), access(2, Call::Swap(None, 2), Outcome::Committed, Some(2))]);
}

#[test]
fn an_unknown_write_keeps_its_condition_and_is_done_once_a_watch_has_it() {
    let unknown = |call| access(2, call, Outcome::Unknown(String::new()), None);
    finds(&["registers"], &[write(1, 1), unknown(Call::Swap(None, 2)), read(3, 2)]);
    let watched = Entry::Watched { store: Store::Keys, after: 1, changes: vec![(2, 2)], at: at(3) };
    finds(&["registers"], &[write(1, 1), unknown(Call::Write(2)), watched, read(4, 1)]);
}

#[test]
fn a_restore_keeps_a_prefix_of_the_writes_and_the_rest_stays_lost() {
    let restored = || Entry::Restored { backup_began: at(0), at: at(4) };
    let of_other_key =
        |entry| if let Entry::Access(it) = entry { Entry::Access(Access { key: 1, ..it }) } else { entry };
    finds(&[], &[write(1, 1), access(2, Call::Swap(Some(1), 2), Outcome::Committed, Some(2)), restored(), read(5, 2)]);
    let [written, kept] = [write(3, 3), read(6, 3)].map(of_other_key);
    finds(&["registers"], &[write(1, 1), write(2, 2), written, restored(), read(5, 1), kept]);
    finds(&["registers"], &[write(1, 1), restored(), write(5, 2), read(6, 1)]);
}

#[test]
fn a_restore_loses_only_writes_after_its_backup_and_repeats_no_revision() {
    let restored = |second| Entry::Restored { backup_began: at(second), at: at(4) + at(1) / 2 };
    finds(&[], &[write(1, 1), write(3, 3), restored(2), read(5, 1)]);
    finds(&["registers"], &[write(1, 1), write(3, 3), restored(4), read(5, 1)]);
    finds(&["registers"], &[write(1, 1), write(3, 3), read(4, 1), restored(2), read(5, 1)]);
    finds(&["revisions"], &[write(1, 1), write(3, 3), restored(2), write(5, 2)]);
}

#[test]
fn a_watch_skips_repeats_and_invents_nothing() {
    let history =
        |changes| [write(1, 1), write(2, 2), Entry::Watched { store: Store::Keys, after: 0, changes, at: at(3) }];
    finds(&[], &history(vec![(1, 1), (2, 2)]));
    for changes in [vec![(2, 2)], vec![(1, 1), (1, 1)], vec![(1, 2)], vec![(1, 1), (2, 2), (3, 3)]] {
        finds(&["watches"], &history(changes));
    }
}

#[test]
fn holders_follow_each_other() {
    let held =
        |second, holder: &str, token| Entry::Held { subject: "a".into(), holder: holder.into(), token, at: at(second) };
    let fenced = |revision, token| Entry::Fenced { node: 0, subject: "a".into(), token, revision };
    finds(&[], &[held(3, "y", 2), held(1, "x", 1), held(2, "x", 1), fenced(8, 2), fenced(7, 1)]);
    finds(&["holds"], &[held(1, "x", 1), held(2, "y", 2), held(3, "x", 1)]);
    finds(&["holds"], &[held(1, "x", 1), held(2, "y", 1)]);
    finds(&["fences"], &[fenced(7, 2), fenced(8, 1)]);
}

#[test]
fn exactly_the_accepted_jobs_run_in_order() {
    let pushed = |outcome| Entry::Pushed { node: 0, job: 1, outcome, at: at(0) };
    let ran = |second, job: u32| Entry::Ran { job, id: job.into(), key: "k".into(), at: at(second) };
    finds(&[], &[pushed(Outcome::Committed), ran(1, 1), ran(2, 1), ran(3, 2)]);
    finds(&["jobs"], &[pushed(Outcome::Committed), ran(1, 2)]);
    finds(&["jobs"], &[pushed(Outcome::NotCommitted(String::new())), ran(1, 1)]);
    finds(&["jobs"], &(0..21).map(|job| Entry::Dead { job }).collect::<Vec<_>>());
    finds(&["order of jobs"], &[ran(1, 2), ran(2, 1)]);
}

#[test]
fn silence_and_strange_answers_are_failures() {
    finds(&["answers"], &[Entry::Unexpected("500".into())]);
    let missing = super::progress(&[write(1, 1)], &[], &[2]).unwrap_err().to_string();
    assert!(missing.contains("{Write(Keys, 1), Write(Keys, 3)"), "{missing}");
    let old = Entry::Watched { store: Store::Keys, after: 0, changes: vec![(1, 1)], at: at(1) };
    let missing = super::progress(&[old], &[], &[]).unwrap_err().to_string();
    assert!(["Watch(Keys)", "Read(Etcd, 4)", "lock-b", "shard-7"].iter().all(|it| missing.contains(it)), "{missing}");
}
