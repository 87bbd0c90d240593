//! Two checks of linearizability on append registers (lists that only grow): by their lengths, and by a search.

use std::collections::{BTreeMap, BTreeSet};

use super::linearizability::{Failure, History, Model, OperationId, check};
use super::{Verdict, Violation};
use crate::load::register_machine::Appended;

#[derive(Clone, Copy, Debug, Default)]
struct Known {
    position: Option<u64>,
    acknowledged: bool,
    refused: bool,
}

/// Checks linearizability by the lengths of the registers. This needs constant work per operation and no search.
///
/// All replicas apply the appends in one order, which is compared entry by entry. So every append has one position, and
/// every read has seen a prefix of its register. Only the real-time order is left to check. Each register has a
/// *floor*: the length that finished operations have seen. An operation that begins now must not see less.
#[derive(Debug, Default)]
pub struct RegisterHistory {
    order: Vec<Appended>,
    lengths: BTreeMap<u64, u64>,
    /// By append number, which starts at 0.
    appends: Vec<Known>,
    /// By register: an operation that begins now must see at least this length.
    floors: BTreeMap<u64, u64>,
    acknowledged: BTreeSet<u64>,
}

impl RegisterHistory {
    pub fn begin_append(&mut self) -> u64 {
        self.appends.push(Known::default());
        self.appends.len() as u64 - 1
    }

    pub fn floor(&self, key: u64) -> u64 {
        self.floors.get(&key).copied().unwrap_or_default()
    }

    /// A replica that had applied `applied` appends has now applied `new` as well.
    pub fn on_applied(&mut self, applied: usize, new: &[Appended]) -> Verdict {
        for (at, appended) in (applied..).zip(new) {
            match self.order.get(at) {
                Some(first) if first == appended => {}
                Some(first) => {
                    let detail = format!("append {at} is {appended:?} here and {first:?} elsewhere");
                    return Err(Violation::of("equal replicas", detail));
                }
                None => self.on_first(*appended)?,
            }
        }
        Ok(())
    }

    fn on_first(&mut self, appended: Appended) -> Verdict {
        let Appended { key, id } = appended;
        let Some(known) = usize::try_from(id).ok().and_then(|id| self.appends.get_mut(id)) else {
            return Err(Violation::of("no phantom", format!("append {id} was applied, nobody submitted it")));
        };
        if known.position.is_some() {
            return Err(Violation::of("exactly once", format!("append {id} was applied twice")));
        }
        if known.refused {
            return Err(Violation::of("not committed", format!("append {id} was applied after it was refused")));
        }
        let length = self.lengths.entry(key).or_default();
        known.position = Some(*length);
        *length += 1;
        self.order.push(appended);
        Ok(())
    }

    /// Append `id` to `key` was acknowledged with this position. The register had this `floor` when the append began.
    pub fn on_appended(&mut self, key: u64, id: u64, floor: u64, position: u64) -> Verdict {
        let known = self.known(id)?;
        if known.position != Some(position) {
            let detail = format!("append {id} was answered with {position}, its place is {:?}", known.position);
            return Err(Violation::of("true replies", detail));
        }
        if position < floor {
            let detail = format!("append {id} began after the register had {floor} entries and got place {position}");
            return Err(Violation::of("linearizability", detail));
        }
        known.acknowledged = true;
        self.acknowledged.insert(id);
        self.raise_floor(key, position + 1);
        Ok(())
    }

    pub fn on_refused(&mut self, id: u64) -> Verdict {
        let known = self.known(id)?;
        if let Some(position) = known.position {
            let detail = format!("append {id} was refused although it was applied at {position}");
            return Err(Violation::of("not committed", detail));
        }
        known.refused = true;
        Ok(())
    }

    pub fn on_read(&mut self, key: u64, floor: u64, length: u64) -> Verdict {
        if length < floor {
            let detail = format!("a read of register {key} saw {length} entries, {floor} were there before it began");
            return Err(Violation::of("linearizability", detail));
        }
        self.raise_floor(key, length);
        Ok(())
    }

    pub fn audit(&self, applied: usize) -> Verdict {
        let held: BTreeSet<u64> = self.order.iter().take(applied).map(|appended| appended.id).collect();
        match self.acknowledged.difference(&held).next() {
            Some(id) => Err(Violation::of("durability", format!("append {id} was acknowledged and is not there"))),
            None => Ok(()),
        }
    }

    pub fn order(&self, key: u64) -> impl Iterator<Item = u64> + '_ {
        self.order.iter().filter(move |appended| appended.key == key).map(|appended| appended.id)
    }

    pub fn applied(&self) -> usize {
        self.order.len()
    }

    fn known(&mut self, id: u64) -> Result<&mut Known, Violation> {
        let known = usize::try_from(id).ok().and_then(|id| self.appends.get_mut(id));
        known.ok_or_else(|| Violation::of("no phantom", format!("append {id} ended, nobody began it")))
    }

    fn raise_floor(&mut self, key: u64, to: u64) {
        let floor = self.floors.entry(key).or_default();
        *floor = (*floor).max(to);
    }
}

/// At most this many operations of a run are checked by search. A run of a minute has far fewer.
const OPERATIONS_MAX: usize = 5_000;
/// The maximum number of steps of the search. A correct history of this many operations needs a few thousand.
const WORK_MAX: u64 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    /// Returns the position of the new entry. Its content does not matter, so all appends are interchangeable.
    Append,
    Length,
}

/// The model of a register. Its state is the length.
struct Register;

impl Model for Register {
    type State = u64;
    type Input = Asked;
    type Output = u64;

    fn initial(&self) -> u64 {
        0
    }

    fn step(&self, length: &u64, asked: &Asked, answer: Option<&u64>) -> Option<u64> {
        let is_true = answer.is_none_or(|answer| answer == length);
        is_true.then_some(if matches!(asked, Asked::Append) { length + 1 } else { *length })
    }

    fn is_read(&self, asked: &Asked) -> bool {
        matches!(asked, Asked::Length)
    }
}

/// A second, independent check of linearizability: a search over the operations of one register, as its clients saw
/// them. It uses no floors and no replicas. The log decides the unknown outcomes, but must not contradict the history.
#[derive(Debug, Default)]
pub struct Sample {
    history: History<Asked, u64>,
    /// By the operation number of the workload.
    operations: BTreeMap<u64, OperationId>,
    appends: BTreeMap<u64, OperationId>,
    /// The time at which the sample became full. Later answers may depend on missing operations and count as unknown.
    full: Option<u64>,
}

impl Sample {
    pub fn begin(&mut self, at: u64, client: usize, operation: u64, append: Option<u64>) {
        if self.operations.len() >= OPERATIONS_MAX {
            self.full.get_or_insert(at);
            return;
        }
        let asked = if append.is_some() { Asked::Append } else { Asked::Length };
        let id = self.history.invoke(client as u64, asked, at);
        self.operations.insert(operation, id);
        self.appends.extend(append.map(|append| (append, id)));
    }

    pub fn answered(&mut self, at: u64, operation: u64, answer: u64) {
        if let Some(id) = self.operations.get(&operation).filter(|_| self.full.is_none()) {
            self.history.returned(*id, answer, at);
        }
    }

    pub fn refused(&mut self, operation: u64) {
        if let Some(id) = self.operations.get(&operation) {
            self.history.refused(*id);
        }
    }

    /// `applied` lists the appends of the register in the order in which they were applied.
    pub fn judge(&self, applied: impl Iterator<Item = u64>) -> Verdict {
        let committed: Vec<OperationId> = applied.filter_map(|append| self.appends.get(&append).copied()).collect();
        match check(&Register, &mut self.history.clone(), &committed, WORK_MAX) {
            Ok(_) => Ok(()),
            Err(failure @ Failure::Inconclusive { .. }) => {
                Err(Violation::of("a search that ends", failure.to_string()))
            }
            Err(failure) => Err(Violation::of("linearizability, by search", failure.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(appends: u64) -> RegisterHistory {
        let mut history = RegisterHistory::default();
        for _ in 0..appends {
            history.begin_append();
        }
        history
    }

    const fn append(id: u64) -> Appended {
        Appended { key: 0, id }
    }

    #[test]
    fn a_good_history_passes() {
        let mut history = history(2);
        history.on_applied(0, &[append(1), append(0)]).unwrap();
        history.on_applied(0, &[append(1)]).unwrap();
        history.on_appended(0, 1, 0, 0).unwrap();
        assert_eq!(history.floor(0), 1);
        history.on_read(0, 1, 2).unwrap();
        history.on_appended(0, 0, 0, 1).unwrap();
        history.audit(2).unwrap();
    }

    #[test]
    fn every_lie_is_found() {
        let mut found = Vec::new();
        let mut find = |verdict: Verdict| found.push(verdict.unwrap_err().property);
        let mut h = history(3);
        h.on_applied(0, &[append(0), append(1)]).unwrap();
        find(h.on_applied(0, &[append(1)]));
        find(h.on_applied(2, &[append(1)]));
        find(h.on_applied(2, &[append(9)]));
        find(h.on_refused(0));
        h.on_refused(2).unwrap();
        find(h.on_applied(2, &[append(2)]));
        find(h.on_appended(0, 0, 0, 1));
        find(h.on_appended(0, 0, 1, 0));
        h.on_appended(0, 1, 0, 1).unwrap();
        find(h.on_read(0, h.floor(0), 1));
        find(h.audit(1));
        let expected = [
            "equal replicas",
            "exactly once",
            "no phantom",
            "not committed",
            "not committed",
            "true replies",
            "linearizability",
            "linearizability",
            "durability",
        ];
        assert_eq!(found, expected);
    }

    fn sample() -> Sample {
        let mut sample = Sample::default();
        sample.begin(0, 0, 0, Some(0));
        sample.answered(10, 0, 0);
        sample.begin(5, 1, 1, Some(1));
        sample.begin(20, 2, 2, None);
        sample
    }

    #[test]
    fn what_real_time_allows_passes() {
        let mut good = sample();
        good.answered(30, 2, 1);
        good.judge([0, 1].into_iter()).unwrap();
        good.judge([0].into_iter()).unwrap();
    }

    #[test]
    fn appends_whose_answers_were_lost_are_interchangeable() {
        // Forty appends without an answer are in flight while others are answered, and the last answer is wrong. The
        // search must not try all orders of the forty.
        let mut sample = Sample::default();
        (0..40).for_each(|append| sample.begin(append, append as usize, append, Some(append)));
        for step in 0..20 {
            let (operation, at) = (100 + step, 1_000 + 10 * step);
            sample.begin(at, 50, operation, Some(operation));
            sample.answered(at + 5, operation, 2 * step + u64::from(step == 19) * 100);
        }
        let applied = (0..20).flat_map(|step| [100 + step, step]).chain(20..40);
        assert_eq!(sample.judge(applied).unwrap_err().property, "linearizability, by search");
    }

    #[test]
    fn reads_that_were_answered_long_after_they_were_begun_are_placed_where_they_fit() {
        // Twelve reads wait for slow replicas. A search that does not place them early tries every subset of them.
        let mut sample = Sample::default();
        (0..12).for_each(|client| sample.begin(1, client, client as u64, None));
        for round in 0..400 {
            let at = 100 * (1 + round);
            (0..10).for_each(|client| sample.begin(at, 20 + client as usize, 100 + 20 * round + client, None));
            sample.begin(at, 40, 119 + 20 * round, Some(round));
            (0..10).for_each(|client| sample.answered(at + 50, 100 + 20 * round + client, round + client % 2));
            sample.answered(at + 50, 119 + 20 * round, round);
        }
        (0..12).for_each(|client| sample.answered(1_000_000, client, client % 3));
        sample.judge(0..400).unwrap();
    }

    #[test]
    fn a_stale_read_and_a_wrong_position_are_found() {
        let mut stale = sample();
        stale.answered(30, 2, 0);
        assert_eq!(stale.judge([0].into_iter()).unwrap_err().property, "linearizability, by search");
        let mut twice = sample();
        twice.answered(30, 1, 0);
        assert!(twice.judge([0, 1].into_iter()).is_err());
        let mut refused = sample();
        refused.refused(1);
        assert!(refused.judge([0, 1].into_iter()).is_err(), "it was refused and is there");
    }
}
