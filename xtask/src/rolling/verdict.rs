//! The record of what the clients have seen, and the rules that it must keep.

use std::collections::BTreeMap;

/// The prefix of the keys that the clients write.
pub const WRITTEN: &str = "load/";
/// The example `jobs` runs its schedule at each multiple of this many seconds.
pub const PERIOD: u64 = 5;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Write {
    pub revision: u64,
    pub key: String,
    pub value: String,
}

#[derive(Default)]
pub struct History {
    /// Failed requests, and wrong answers that were noticed at once.
    pub failures: Vec<String>,
    pub acknowledged: Vec<Write>,
    /// The writes that the watch has shown.
    pub applied: Vec<Write>,
    /// The invoice numbers, or the replies of the counter.
    pub numbers: Vec<u64>,
    /// The fencing tokens, in the order in which the clients got them.
    pub tokens: Vec<u64>,
    /// The due time of each run of the schedule, in seconds since 1970.
    pub due_times: Vec<u64>,
    holder: Option<u64>,
}

impl History {
    pub fn begin_hold(&mut self, token: u64) {
        if let Some(other) = self.holder.replace(token) {
            self.failures.push(format!("the tokens {other} and {token} hold the lock at the same time"));
        }
        if let Some(last) = self.tokens.last().filter(|last| **last >= token) {
            self.failures.push(format!("the fencing token {token} came after {last}"));
        }
        self.tokens.push(token);
    }

    pub fn end_hold(&mut self) {
        self.holder = None;
    }

    /// The value that each key must have at the end.
    pub fn last_values(&self) -> BTreeMap<&str, &str> {
        self.acknowledged.iter().map(|write| (&*write.key, &*write.value)).collect()
    }

    /// Each acknowledged write was applied once, at the revision of its answer. No other write was applied.
    pub fn judge_writes(&self) -> Vec<String> {
        not_once("the write", &self.acknowledged, &self.applied)
    }

    /// A table has each acknowledged row once, and no other. The revision of a row is its id.
    pub fn judge_rows(&self, rows: &[Write]) -> Vec<String> {
        not_once("the row", &self.acknowledged, rows)
    }

    /// The numbers begin with 1. A lost write or a second holder repeats a number; a repeated command skips one.
    pub fn judge_numbers(&self) -> Vec<String> {
        not_once("the number", 1..=self.numbers.len() as u64, self.numbers.iter().copied())
    }

    /// Each due time after `begin` ran once, until `end`.
    pub fn judge_schedule(&self, begin: u64, end: u64) -> Vec<String> {
        let times = begin + 1..=end;
        let ran = self.due_times.iter().copied().filter(|due| times.contains(due));
        not_once("the run for the time", times.clone().filter(|time| time.is_multiple_of(PERIOD)), ran)
    }
}

/// Names each item that was not seen as often as expected.
fn not_once<T: Ord + std::fmt::Debug>(
    name: &str,
    expected: impl IntoIterator<Item = T>,
    seen: impl IntoIterator<Item = T>,
) -> Vec<String> {
    let mut counts = BTreeMap::<T, (usize, usize)>::new();
    expected.into_iter().for_each(|item| counts.entry(item).or_default().0 += 1);
    seen.into_iter().for_each(|item| counts.entry(item).or_default().1 += 1);
    let wrong = counts.into_iter().filter(|(_, (expected, seen))| expected != seen);
    wrong.map(|(item, (expected, seen))| format!("{name} {item:?} was seen {seen} times, not {expected}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_and_repeated_writes_are_found() {
        let write = |revision: &u64| Write { revision: *revision, key: "k".to_owned(), value: "v".to_owned() };
        let faults = |applied: &[u64]| {
            let (acknowledged, applied) = (vec![write(&7)], applied.iter().map(write).collect());
            History { acknowledged, applied, ..History::default() }.judge_writes().len()
        };
        assert_eq!([faults(&[7]), faults(&[]), faults(&[7, 8]), faults(&[7, 7])], [0, 1, 1, 1]);
    }

    #[test]
    fn skipped_and_repeated_numbers_are_found() {
        let faults =
            |numbers: &[u64]| History { numbers: numbers.to_vec(), ..History::default() }.judge_numbers().len();
        assert_eq!([faults(&[2, 1, 3]), faults(&[1, 1]), faults(&[1, 3])], [0, 2, 2]);
    }

    #[test]
    fn skipped_and_repeated_due_times_are_found() {
        let faults =
            |ran: &[u64]| History { due_times: ran.to_vec(), ..History::default() }.judge_schedule(5, 16).len();
        assert_eq!([faults(&[5, 10, 15, 20]), faults(&[15]), faults(&[10]), faults(&[10, 10, 15])], [0, 1, 1, 1]);
    }

    #[test]
    fn a_second_holder_and_an_old_token_are_found() {
        let mut history = History::default();
        history.begin_hold(3);
        history.end_hold();
        history.begin_hold(4);
        assert_eq!(history.failures.len(), 0);
        history.begin_hold(5);
        assert_eq!(history.failures.len(), 1);
        history.end_hold();
        history.begin_hold(5);
        assert_eq!(history.failures.len(), 2);
    }
}
