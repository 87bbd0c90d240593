//! Applies the commands of a run again, to check that the state machine is deterministic and the run linearizable.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use slimcluster_core::base::random::Random;
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::{Command, Machine as _, MachineError, StateMachine, Typed};

use super::journal::{Asked, Ended, Journal, Operation, Record, describe};
use super::show;
use crate::checkers::linearizability::{Failure, History, Model, OperationId, check};
use crate::checkers::{Verdict, Violation};

pub(super) fn apply<S: StateMachine>(machine: &Typed<S>, record: &Record) -> Result<Reply, MachineError> {
    let context = record.context.again();
    match &record.command {
        Some((codec, bytes)) => machine.apply(&context, Command { codec: *codec, bytes }),
        None => machine.on_deadline(&context).map(|()| Reply::new()),
    }
}

/// Checks that the same commands in the same order always give the same answers and states.
pub(super) fn determinism<S: StateMachine>(records: &[Record]) -> Verdict {
    let machine = Typed::<S>::new();
    for (position, record) in records.iter().enumerate() {
        step(&machine, record, position, ("determinism", "applied again"))?;
    }
    Ok(())
}

/// Checks that a machine behaves the same if its state is serialized and read back between commands.
pub(super) fn round_trips<S: StateMachine>(records: &[Record], rng: &mut Random) -> Verdict {
    let mut machine = Typed::<S>::new();
    for (position, record) in records.iter().enumerate() {
        step(&machine, record, position, ("snapshot round trip", "read back before"))?;
        // Read back all early states and some later ones. Small states have most edge cases, such as an empty list.
        if position < 8 || rng.chance(1, 4) {
            machine = round_trip(&machine, record, position)?;
        }
    }
    Ok(())
}

fn round_trip<S: StateMachine>(machine: &Typed<S>, record: &Record, position: usize) -> Result<Typed<S>, Violation> {
    let after = || describe::<S>(record, position);
    let failed = |error: MachineError| Violation::of("snapshot round trip", format!("{error}, after {}", after()));
    let written = machine.snapshot().map_err(failed)?;
    let restored = Typed::<S>::new();
    restored.restore(Some(&written)).map_err(failed)?;
    let again = restored.snapshot().map_err(failed)?;
    if written != again {
        let difference = show::difference::<S>(("written", &written), ("read back, written again", &again));
        let detail = format!("the state is another once it was read back, after {}\n{difference}", after());
        return Err(Violation::of("snapshot round trip", detail));
    }
    Ok(restored)
}

fn step<S: StateMachine>(
    machine: &Typed<S>,
    record: &Record,
    position: usize,
    (property, how): (&'static str, &str),
) -> Verdict {
    let at = || describe::<S>(record, position);
    let reply = apply(machine, record).map_err(|error| Violation::of(property, format!("{error}, at {}", at())))?;
    if reply != record.reply {
        let second = format!("{how} it is");
        let answers = show::replies::<S>(("in the run it was", &record.reply), (&second, &reply));
        let detail = format!("the answers differ since {}\n{answers}", at());
        return Err(Violation::of(property, detail));
    }
    let Some(expected) = &record.state else { return Ok(()) };
    let state = machine.snapshot().map_err(|error| Violation::of(property, format!("{error}, after {}", at())))?;
    if state != *expected {
        let difference = show::difference::<S>(("in the run", expected), (how, &state));
        return Err(Violation::of(property, format!("the states differ since {}\n{difference}", at())));
    }
    Ok(())
}

/// Only the first operations of a run are checked. Four clients need at least ten virtual seconds for this many.
const OPERATIONS_MAX: usize = 1_000;
/// If the search gives up, it starts again with half as many operations, but never with fewer than this.
const OPERATIONS_MIN: usize = 100;
/// The states of all checked operations must fit into this size. So with large states, fewer operations are checked.
const BYTES_MAX: usize = 16 << 20;
/// The search gives up after this many steps. Normally it needs only a few steps per operation.
const WORK_MAX: u64 = 200_000;

/// This property fails if the search gives up, because a run that was not checked must not pass.
const NOT_JUDGED: &str = "linearizability, which could not be judged";

struct Sequential<'a, S> {
    records: &'a [Record],
    machine: PhantomData<fn() -> S>,
}

/// States are compared by their bytes, and shown as JSON.
struct State<S>(Bytes, PhantomData<fn() -> S>);

/// `position` is the index of the command in the journal's records. Reads have none.
struct Input {
    position: Option<usize>,
    text: String,
}

enum Output<S> {
    Reply(Bytes),
    State(State<S>),
}

impl<S: StateMachine> Model for Sequential<'_, S> {
    type State = State<S>;
    type Input = Input;
    type Output = Output<S>;

    fn initial(&self) -> State<S> {
        State(Typed::<S>::new().snapshot().unwrap_or_default(), PhantomData)
    }

    fn step(&self, state: &State<S>, input: &Input, output: Option<&Output<S>>) -> Option<State<S>> {
        let Some(record) = input.position.map(|position| &self.records[position]) else {
            let is_right = !matches!(output, Some(Output::State(seen)) if seen != state);
            return is_right.then(|| state.clone());
        };
        let machine = Typed::<S>::new();
        machine.restore(Some(&state.0)).ok()?;
        let reply = apply(&machine, record).ok()?;
        let is_right = !matches!(output, Some(Output::Reply(told)) if **told != *reply);
        is_right.then(|| machine.snapshot().ok()).flatten().map(|state| State(state, PhantomData))
    }

    fn is_read(&self, input: &Input) -> bool {
        input.position.is_none()
    }
}

/// Checks linearizability: in some order of the operations, the user's state machine must give the same answers. The
/// log shows which operations without an answer took effect, and must not contradict the history.
pub(super) fn judge<S: StateMachine>(journal: &Journal) -> Verdict {
    judge_within::<S>(journal, WORK_MAX)
}

pub(super) fn judge_within<S: StateMachine>(journal: &Journal, work_max: u64) -> Verdict {
    let largest = journal.records.iter().flat_map(|record| &record.state).map(Bytes::len).max().unwrap_or_default();
    let mut operations_max = OPERATIONS_MAX.min(BYTES_MAX / largest.max(1)).min(journal.operations.len());
    if largest > BYTES_MAX {
        let detail = format!(
            "the state grows to {largest} bytes, and states of up to {BYTES_MAX} are judged: let the test keep less in it"
        );
        return Err(Violation::of(NOT_JUDGED, detail));
    }
    loop {
        let verdict = judge_first::<S>(journal, operations_max, work_max);
        // Without a quorum, all operations overlap, and the search may give up. Then check only half as many.
        operations_max /= 2;
        match verdict {
            Err(violation) if violation.property == NOT_JUDGED && operations_max >= OPERATIONS_MIN => {}
            verdict => return verdict,
        }
    }
}

fn judge_first<S: StateMachine>(journal: &Journal, operations_max: usize, work_max: u64) -> Verdict {
    // The first operation that is not checked begins at `until`. Later answers may depend on it, so ignore them.
    let until = journal.operations.get(operations_max).map_or(u64::MAX, |next| next.began);
    let judged = &journal.operations[..journal.operations.len().min(operations_max)];
    let mut history = History::default();
    let mut committed = Vec::new();
    for operation in judged {
        let id = history.invoke(operation.client, input::<S>(operation), operation.began);
        committed.extend(operation.position.map(|position| (position, id)));
        match &operation.ended {
            Some(Ended::Refused) => history.refused(id),
            Some(Ended::Answered { at, answer }) if *at < until => {
                let output = match operation.asked {
                    Asked::Command(_) | Asked::Deadline => Output::Reply(answer.clone()),
                    Asked::Read => Output::State(State(answer.clone(), PhantomData)),
                };
                history.returned(id, output, *at);
            }
            Some(Ended::Answered { .. }) | None => {}
        }
    }
    committed.sort_unstable();
    let committed: Vec<OperationId> = committed.into_iter().map(|(_, id)| id).collect();
    let model = Sequential::<S> { records: &journal.records, machine: PhantomData };
    match check(&model, &mut history, &committed, work_max) {
        Ok(_) => Ok(()),
        Err(Failure::Inconclusive { operations }) => {
            let detail = format!(
                "no order of {operations} operations was found in {work_max} steps, \
                 and none was ruled out: nothing is known to be wrong. Let fewer of them overlap, by fewer .clients(..), or let \
                 there be fewer, by a shorter .duration(..)"
            );
            Err(Violation::of(NOT_JUDGED, detail))
        }
        Err(failure) => Err(Violation::of("linearizability", failure.to_string())),
    }
}

fn input<S: StateMachine>(operation: &Operation) -> Input {
    let text = match &operation.asked {
        Asked::Command(bytes) => show::command::<S>(Some(bytes)),
        Asked::Deadline => show::command::<S>(None),
        Asked::Read => "read".to_owned(),
    };
    Input { position: operation.position, text }
}

impl<S> Clone for State<S> {
    fn clone(&self) -> Self {
        State(self.0.clone(), PhantomData)
    }
}

impl<S> PartialEq for State<S> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<S> Eq for State<S> {}

impl<S> std::hash::Hash for State<S> {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        self.0.hash(hasher);
    }
}

impl<S: StateMachine> fmt::Debug for State<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&show::state::<S>(&self.0))
    }
}

impl PartialEq for Input {
    fn eq(&self, other: &Self) -> bool {
        self.position == other.position
    }
}

impl fmt::Debug for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl<S: StateMachine> fmt::Debug for Output<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Output::Reply(reply) => f.write_str(&show::reply::<S>(reply)),
            Output::State(state) => state.fmt(f),
        }
    }
}
