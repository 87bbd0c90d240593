//! Looks for violations of strict serializability, in the manner of Jepsen's Elle.
//!
//! Lists only grow, so the longest read of a list shows the order of its appends. That order gives the dependencies
//! between transactions. A cycle of dependencies means that no serial order explains the history.

use std::collections::{BTreeMap, BTreeSet};

use torture_node::{Element, Key, Outcome, Step, Transaction};

use super::graph::{Edge, Graph};

/// Readers and writers are positions in the history.
#[derive(Debug, PartialEq, Eq)]
pub enum Anomaly {
    /// A list has an element that no transaction has appended to it.
    Invented { reader: usize },
    /// A transaction does not see exactly its own earlier appends at the end of a list.
    Internal { reader: usize },
    /// Neither of two reads of a list is a prefix of the other.
    Diverged { reader: usize, other: usize },
    /// A list has an element twice.
    Doubled { reader: usize, writer: usize },
    /// A list has the appends of one transaction in the wrong order.
    Reordered { reader: usize, writer: usize },
    /// A list has an element of a transaction that was "certainly not committed".
    AbortedRead { reader: usize, writer: usize },
    /// A read ends between two appends of another transaction.
    IntermediateRead { reader: usize, writer: usize },
    /// No read has an acknowledged element, although one began after the acknowledgement.
    Lost { reader: usize, writer: usize },
    /// Each transaction must come before the next one, and the last before the first. Only one cycle is reported.
    Cycle(Vec<(usize, Edge)>),
}

impl Anomaly {
    pub fn transactions(&self) -> Vec<usize> {
        match *self {
            Anomaly::Invented { reader } | Anomaly::Internal { reader } => vec![reader],
            Anomaly::Diverged { reader, other } => vec![reader, other],
            Anomaly::Doubled { reader, writer }
            | Anomaly::Reordered { reader, writer }
            | Anomaly::AbortedRead { reader, writer }
            | Anomaly::IntermediateRead { reader, writer }
            | Anomaly::Lost { reader, writer } => vec![reader, writer],
            Anomaly::Cycle(ref cycle) => cycle.iter().map(|&(transaction, _)| transaction).collect(),
        }
    }
}

pub fn check(history: &[Transaction]) -> Vec<Anomaly> {
    let lists = lists(history);
    let mut checker = Checker {
        history,
        has_effect: history.iter().map(|transaction| transaction.outcome == Outcome::Committed).collect(),
        graph: Graph::new(2 * history.len()),
        anomalies: Vec::new(),
    };
    lists.values().for_each(|list| checker.check_order(list));
    for list in lists.values() {
        checker.check_reads(list);
        checker.check_unread_appends(list);
    }
    checker.add_real_time();
    if let Some(mut cycle) = checker.graph.cycle() {
        cycle.retain(|&(vertex, _)| vertex < history.len());
        checker.anomalies.push(Anomaly::Cycle(cycle));
    }
    checker.anomalies
}

/// All appends to one list, and its reads by committed transactions.
#[derive(Default)]
struct List<'a> {
    appends: BTreeMap<Element, Append>,
    reads: Vec<Read<'a>>,
}

struct Append {
    writer: usize,
    /// The element that the same transaction has appended to the list before.
    previous: Option<Element>,
    is_last: bool,
}

struct Read<'a> {
    reader: usize,
    elements: &'a [Element],
    /// The elements that the reader has appended to the list before.
    own: Vec<Element>,
}

impl List<'_> {
    fn longest(&self) -> Option<&Read<'_>> {
        self.reads.iter().max_by_key(|read| read.elements.len())
    }

    fn append(&self, element: Option<&Element>) -> Option<&Append> {
        self.appends.get(element?)
    }
}

fn lists(history: &[Transaction]) -> BTreeMap<Key, List<'_>> {
    let mut lists = BTreeMap::<Key, List<'_>>::new();
    for (at, Transaction { steps, outcome, .. }) in history.iter().enumerate() {
        for (position, step) in steps.iter().enumerate() {
            let (Step::Append(key, _) | Step::Read(key, _)) = *step;
            let (list, own) = (lists.entry(key).or_default(), appended(&steps[..position], key));
            match step {
                Step::Append(_, element) => {
                    let is_last = appended(&steps[position + 1..], key).is_empty();
                    list.appends.insert(*element, Append { writer: at, previous: own.last().copied(), is_last });
                }
                Step::Read(_, elements) if *outcome == Outcome::Committed => {
                    list.reads.push(Read { reader: at, elements, own });
                }
                Step::Read(..) => {}
            }
        }
    }
    lists
}

fn appended(steps: &[Step], list: Key) -> Vec<Element> {
    let element = |step: &Step| match *step {
        Step::Append(key, element) if key == list => Some(element),
        _ => None,
    };
    steps.iter().filter_map(element).collect()
}

struct Checker<'a> {
    history: &'a [Transaction],
    /// For each transaction: it was acknowledged, or a read has one of its elements.
    has_effect: Vec<bool>,
    /// The first half of the vertices are the transactions, and the others are moments.
    graph: Graph,
    anomalies: Vec<Anomaly>,
}

impl Checker<'_> {
    fn check_order(&mut self, list: &List<'_>) {
        let Some(&Read { reader, elements, .. }) = list.longest() else { return };
        for (position, element) in elements.iter().enumerate() {
            let Some(&Append { writer, previous, .. }) = list.appends.get(element) else {
                self.anomalies.push(Anomaly::Invented { reader });
                continue;
            };
            let before = &elements[..position];
            if before.contains(element) {
                self.anomalies.push(Anomaly::Doubled { reader, writer });
            }
            if previous.is_some_and(|previous| !before.contains(&previous)) {
                self.anomalies.push(Anomaly::Reordered { reader, writer });
            }
            if matches!(self.history[writer].outcome, Outcome::NotCommitted(_)) {
                self.anomalies.push(Anomaly::AbortedRead { reader, writer });
            }
            if let Some(earlier) = list.append(before.last()) {
                self.graph.add(earlier.writer, Edge::WriteWrite, writer);
            }
            self.has_effect[writer] = true;
        }
    }

    fn check_reads(&mut self, list: &List<'_>) {
        let Some(longest) = list.longest() else { return };
        for &Read { reader, elements, ref own } in &list.reads {
            if !longest.elements.starts_with(elements) {
                self.anomalies.push(Anomaly::Diverged { reader, other: longest.reader });
                continue;
            }
            let is_own = |element| list.appends.get(element).is_some_and(|append| append.writer == reader);
            let Some(foreign) = elements.strip_suffix(own.as_slice()).filter(|rest| !rest.iter().any(is_own)) else {
                self.anomalies.push(Anomaly::Internal { reader });
                continue;
            };
            if let Some(&Append { writer, is_last, .. }) = list.append(foreign.last()) {
                self.graph.add(writer, Edge::WriteRead, reader);
                if !is_last {
                    self.anomalies.push(Anomaly::IntermediateRead { reader, writer });
                }
            }
            if let Some(next) = list.append(longest.elements.get(foreign.len())) {
                self.graph.add(reader, Edge::ReadWrite, next.writer);
            }
        }
    }

    /// An append that has taken effect, and that no read has, must come after all reads of its list.
    fn check_unread_appends(&mut self, list: &List<'_>) {
        let seen: BTreeSet<&Element> = list.reads.iter().flat_map(|read| read.elements).collect();
        let readers = || list.reads.iter().map(|read| read.reader);
        for (element, &Append { writer, .. }) in &list.appends {
            if seen.contains(element) || !self.has_effect[writer] {
                continue;
            }
            let Transaction { outcome, time, .. } = &self.history[writer];
            match readers().find(|&reader| time.end < self.history[reader].time.start) {
                Some(reader) if *outcome == Outcome::Committed => self.anomalies.push(Anomaly::Lost { reader, writer }),
                _ => readers().for_each(|reader| self.graph.add(reader, Edge::ReadWrite, writer)),
            }
        }
    }

    /// The moments of the acknowledgements form a chain. Direct edges would need memory for each pair of transactions.
    fn add_real_time(&mut self) {
        let history = self.history;
        let mut ended: Vec<usize> =
            (0..history.len()).filter(|&at| history[at].outcome == Outcome::Committed).collect();
        ended.sort_by_key(|&at| history[at].time.end);
        let moment = |rank: usize| history.len() + rank;
        for (rank, &at) in ended.iter().enumerate() {
            self.graph.add(at, Edge::RealTime, moment(rank));
            self.graph.add(moment(rank.saturating_sub(1)), Edge::RealTime, moment(rank));
        }
        for (at, transaction) in history.iter().enumerate() {
            let earlier = ended.partition_point(|&other| history[other].time.end < transaction.time.start);
            if earlier > 0 {
                self.graph.add(moment(earlier - 1), Edge::RealTime, at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Anomaly::*;
    use super::Edge::*;
    use super::*;
    use torture_node::Begin;

    /// `x+1` appends, and `x=12` reads the list [1, 2]. Transactions around `|` overlap, and `;` waits for their end.
    fn anomalies(script: &str) -> Vec<Anomaly> {
        let mut history = Vec::new();
        for (second, phase) in (0..).step_by(2).zip(script.split(';')) {
            for words in phase.split('|') {
                let (mut steps, mut outcome) = (Vec::new(), Outcome::Committed);
                let element = |digit: &u8| Element::from(digit - b'0');
                for word in words.split_whitespace() {
                    match word.as_bytes() {
                        b"failed" => outcome = Outcome::NotCommitted(String::new()),
                        b"unknown" => outcome = Outcome::Unknown(String::new()),
                        [key, b'+', digit] => steps.push(Step::Append((*key).into(), element(digit))),
                        [key, b'=', list @ ..] => {
                            steps.push(Step::Read((*key).into(), list.iter().map(element).collect()))
                        }
                        _ => panic!("{word} is no step"),
                    }
                }
                let time = Duration::from_secs(second)..Duration::from_secs(second + 1);
                history.push(Transaction { node: 0, begin: Begin::Plain, steps, outcome, time });
            }
        }
        check(&history)
    }

    #[track_caller]
    fn assert_cycle(script: &str, expected: &[(usize, Edge)]) {
        let mut found = anomalies(script);
        let [Cycle(cycle)] = found.as_mut_slice() else { panic!("{found:?}") };
        cycle.sort();
        assert_eq!(cycle, expected);
    }

    #[test]
    fn correct_histories_pass() {
        for script in ["", "x= x+1 x=1 x+2; x=12 y+3; y=3 x=12", "x+1 | x+2 | x=2 | x=; x=21", "x=; x+1"] {
            assert_eq!(anomalies(script), [], "{script}");
        }
    }

    #[test]
    fn an_unknown_transaction_may_commit_late_or_never() {
        assert_eq!(anomalies("x+1 unknown; x=; x=1"), []);
        assert_eq!(anomalies("x+1 unknown; x+2; x=2"), []);
    }

    #[test]
    fn reads_count_only_after_a_commit() {
        assert_eq!(anomalies("x+1 failed; x=1 failed | x=17 unknown; x="), []);
    }

    #[test]
    fn an_invented_element() {
        assert_eq!(anomalies("y+1; x=1"), [Invented { reader: 1 }]);
    }

    #[test]
    fn a_wrong_view_of_own_appends() {
        assert_eq!(anomalies("x+1 x="), [Internal { reader: 0 }]);
        assert_eq!(anomalies("x=1 x+1"), [Internal { reader: 0 }]);
    }

    #[test]
    fn diverged_lists() {
        assert_eq!(anomalies("x+1 | x+2 | x=2 | x=12"), [Diverged { reader: 2, other: 3 }]);
    }

    #[test]
    fn a_doubled_append() {
        assert_eq!(anomalies("x+1; x=11"), [Doubled { reader: 1, writer: 0 }]);
    }

    #[test]
    fn reordered_appends() {
        assert_eq!(anomalies("x+1 x+2 x+3; x=213"), [Reordered { reader: 1, writer: 0 }]);
    }

    #[test]
    fn an_aborted_read() {
        assert_eq!(anomalies("x+1 failed; x+2; x=12"), [AbortedRead { reader: 2, writer: 0 }]);
    }

    #[test]
    fn an_intermediate_read() {
        assert_eq!(anomalies("x+1 x+2 | x=1")[0], IntermediateRead { reader: 1, writer: 0 });
    }

    #[test]
    fn a_lost_append() {
        assert_eq!(anomalies("x+1; x+2; x=2"), [Lost { reader: 2, writer: 0 }]);
    }

    #[test]
    fn a_cycle_of_writes() {
        assert_cycle("x+1 y+2 | x+3 y+4; x=13 y=42", &[(0, WriteWrite), (1, WriteWrite)]);
    }

    #[test]
    fn a_circular_flow_of_information() {
        assert_cycle("x+1 y=2 | y+2 x=1", &[(0, WriteRead), (1, WriteRead)]);
    }

    #[test]
    fn a_lost_update() {
        assert_cycle("x= x+1 | x= x+2; x=12", &[(0, WriteWrite), (1, ReadWrite)]);
    }

    #[test]
    fn read_skew() {
        assert_cycle("x+1 y+2 | x= y=2; x=1", &[(0, WriteRead), (1, ReadWrite)]);
    }

    #[test]
    fn write_skew() {
        assert_cycle("x= y+1 | y= x+2", &[(0, ReadWrite), (1, ReadWrite)]);
    }

    #[test]
    fn a_long_fork() {
        assert_cycle("x+1 | y+2 | x=1 y= | x= y=2", &[(0, WriteRead), (1, WriteRead), (2, ReadWrite), (3, ReadWrite)]);
    }

    #[test]
    fn half_of_an_unknown_transaction() {
        assert_cycle("x+1 y+2 unknown; x= y=2", &[(0, WriteRead), (1, ReadWrite)]);
    }

    #[test]
    fn a_stale_read() {
        assert_cycle("x+1 | y+2; x=; x=1", &[(0, RealTime), (2, ReadWrite)]);
    }

    #[test]
    fn a_read_from_the_future() {
        assert_cycle("x=1; x+1 unknown", &[(0, RealTime), (1, WriteRead)]);
    }
}
