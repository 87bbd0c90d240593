//! Records every command of a run, with its answer and the new state. The first replica that applies a command defines
//! its effect, and all others must agree.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use slimcluster_core::Index;
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::{ApplyContext, Codec as _, MessagePack, StateMachine};

use super::show;
use crate::checkers::{Verdict, Violation};
use crate::cluster::network::Endpoint;
use crate::run::panics;

/// The journal keeps every state up to a total of 4 MiB, then every second state up to 8 MiB, then every third, and so
/// on. So small states are compared after every command, and large ones do not fill the memory.
const KEPT_BYTES: usize = 4 << 20;

/// A condition of the user, from `Sim::always` or `Sim::eventually`.
pub(super) struct Promise<S> {
    pub(super) name: String,
    pub(super) holds: Box<dyn Fn(&S) -> bool + Send + Sync>,
    /// The condition is checked only at the end. Then there is time to verify that it does not change the state.
    pub(super) at_end: bool,
}

impl<S: StateMachine> Promise<S> {
    /// Returns the reason if the condition does not hold for `state`. A panic counts as `false`.
    pub(super) fn broken(&self, state: &S) -> Option<String> {
        let before = self.at_end.then(|| MessagePack.encode(state));
        let holds = catch_unwind(AssertUnwindSafe(|| (self.holds)(state)));
        // The state may contain a lock or a cell, through which the condition can change it.
        if before.is_some_and(|before| before != MessagePack.encode(state)) {
            return Some(format!("{:?} changes the state, where it may only look,", self.name));
        }
        match holds {
            Ok(true) => None,
            Ok(false) => Some(format!("{:?} does not hold", self.name)),
            Err(panic) => Some(format!("{:?} does not hold ({})", self.name, panics::text(&*panic))),
        }
    }
}

pub(super) type Promises<S> = Arc<Vec<Promise<S>>>;

/// A command or a deadline, and its effect on the first replica that applied it.
pub(super) struct Record {
    pub(super) operation: u64,
    pub(super) index: Index,
    /// The context that `apply` got, before any random numbers were drawn from it.
    pub(super) context: ApplyContext,
    /// The codec and the bytes. `None` for a deadline, which counts as a command that no client has sent.
    pub(super) command: Option<(u8, Bytes)>,
    pub(super) reply: Reply,
    /// The state after the command, if it was kept.
    pub(super) state: Option<Bytes>,
    /// The first replica that applied the command.
    by: Endpoint,
}

pub(super) enum Asked {
    Command(Bytes),
    Read,
    Deadline,
}

/// A command that a replica applies: its operation, its codec and its bytes.
pub(super) type Applied<'a> = (u64, u8, &'a [u8]);

pub(super) enum Ended {
    Answered { at: u64, answer: Bytes },
    Refused,
}

pub(super) struct Operation {
    pub(super) client: u64,
    pub(super) began: u64,
    /// The highest index that any client had seen before the operation began. The operation must not see less.
    floor: Index,
    pub(super) asked: Asked,
    pub(super) ended: Option<Ended>,
    /// The position of the command in [`Journal::records`], if it was applied.
    pub(super) position: Option<usize>,
}

/// The index of an entry, and whether its command is meant, or the deadlines that pass before it.
pub(super) type LogPoint = (Index, bool);

/// The journal needs no limit. A run has a few thousand operations, and above [`KEPT_BYTES`] fewer states are kept.
#[derive(Default)]
pub(super) struct Journal {
    /// The hashes of the encoded states that were read back.
    pub(super) readable_states: BTreeSet<u128>,
    /// The applied commands, in the order of the log.
    pub(super) records: Vec<Record>,
    /// The operations of the clients. The number of an operation is its position here.
    pub(super) operations: Vec<Operation>,
    /// The index of the last command that each running replica has applied.
    applied: BTreeMap<Endpoint, Index>,
    /// Operations that begin now must see everything up to this index.
    floor: Index,
    acknowledged: Index,
    kept_bytes: usize,
    /// The first violation. It is found while a replica applies a command, and [`Journal::verdict`] reports it later.
    violation: Option<Violation>,
    pub(super) reads: u64,
}

impl Journal {
    pub(super) fn verdict(&self) -> Verdict {
        self.violation.clone().map_or(Ok(()), Err)
    }

    pub(super) fn note(&mut self, violation: Violation) {
        self.violation.get_or_insert(violation);
    }

    pub(super) fn begin(&mut self, client: u64, began: u64, asked: Asked) -> u64 {
        let floor = self.floor;
        self.operations.push(Operation { client, began, floor, asked, ended: None, position: None });
        self.operations.len() as u64 - 1
    }

    /// A deadline begins when it is first seen. The journal has no clock, so take the time of the last operation.
    fn begin_deadline(&mut self) -> u64 {
        let number = self.operations.len() as u64;
        let began = self.operations.last().map_or(0, |last| last.began);
        self.begin(u64::MAX - number, began, Asked::Deadline)
    }

    pub(super) fn wants_state(&self, point: LogPoint) -> bool {
        match self.position(point) {
            Some(position) => self.records[position].state.is_some(),
            None => self.records.len().is_multiple_of(1 + self.kept_bytes / KEPT_BYTES),
        }
    }

    pub(super) fn on_applied<S: StateMachine>(
        &mut self,
        by: Endpoint,
        cx: &ApplyContext,
        applied: Option<Applied<'_>>,
        reply: &Reply,
        state: Option<Bytes>,
    ) {
        let operation = applied.map(|(operation, ..)| operation);
        let verdict = match self.position((cx.index(), applied.is_some())) {
            Some(position) => compare::<S>(&self.records[position], by, operation, reply, state.as_deref(), position),
            None => {
                self.kept_bytes += state.as_ref().map_or(0, Bytes::len);
                let operation = operation.unwrap_or_else(|| self.begin_deadline());
                let index = cx.index();
                let context = cx.again();
                let reply = reply.clone();
                let command = applied.map(|(_, codec, bytes)| (codec, Bytes::copy_from_slice(bytes)));
                self.on_first(Record { operation, index, context, command, reply, state, by })
            }
        };
        self.applied.insert(by, cx.index());
        if let Err(violation) = verdict {
            self.note(violation);
        }
    }

    fn on_first(&mut self, record: Record) -> Verdict {
        if let Some(last) = self.records.last().filter(|last| last.index > record.index) {
            let detail = format!("{} applied a command at {}, others went past it", name(record.by), record.index);
            return Err(Violation::of("equal replicas", format!("{detail} to {}", last.index)));
        }
        let position = self.records.len();
        let Some(operation) = self.operation(record.operation) else {
            return Err(Violation::of("no phantom", format!("nobody submitted the command at {}", record.index)));
        };
        if matches!(operation.ended, Some(Ended::Refused)) {
            return Err(refused_and_applied(record.operation, record.index));
        }
        if let Some(first) = operation.position.replace(position) {
            let first = self.records[first].index;
            let detail = format!("the command of operation {} was applied at {first} and at", record.operation);
            return Err(Violation::of("exactly once", format!("{detail} {}", record.index)));
        }
        self.records.push(record);
        Ok(())
    }

    pub(super) fn on_committed<S: StateMachine>(
        &mut self,
        at: u64,
        number: u64,
        index: Index,
        reply: &Reply,
    ) -> Verdict {
        let position = self.position((index, true));
        let Some(operation) = self.operation(number) else { return Err(unasked(number)) };
        if operation.position.is_none() || operation.position != position {
            let detail = format!("operation {number} is said to be applied at {index}, where it is not");
            return Err(Violation::of("exactly once", detail));
        }
        operation.ended = Some(Ended::Answered { at, answer: Bytes::copy_from_slice(reply) });
        if let Some(record) = position.map(|position| &self.records[position])
            && record.reply != *reply
        {
            let told = show::reply::<S>(reply);
            let answered = show::reply::<S>(&record.reply);
            let detail = format!("operation {number} was answered with {told}, its command gave {answered}");
            return Err(Violation::of("exactly once", detail));
        }
        self.acknowledged = self.acknowledged.max(index);
        // `operation.floor` needs no check, because a new command gets a higher index than any that a client has seen.
        self.floor = self.floor.max(index);
        Ok(())
    }

    pub(super) fn on_read(&mut self, at: u64, number: u64, by: Endpoint, state: Bytes) -> Verdict {
        let applied = self.applied.get(&by).copied().unwrap_or_default();
        let Some(operation) = self.operation(number) else { return Err(unasked(number)) };
        operation.ended = Some(Ended::Answered { at, answer: state });
        let floor = operation.floor;
        self.reads += 1;
        if applied < floor {
            let detail = format!("{} was read at {applied}, and {floor} had been seen before the read began", name(by));
            return Err(Violation::of("linearizability", detail));
        }
        self.floor = self.floor.max(applied);
        Ok(())
    }

    pub(super) fn on_refused(&mut self, number: u64) -> Verdict {
        let Some(operation) = self.operation(number) else { return Err(unasked(number)) };
        operation.ended = Some(Ended::Refused);
        match operation.position {
            Some(position) => Err(refused_and_applied(number, self.records[position].index)),
            None => Ok(()),
        }
    }

    pub(super) fn on_ended(&mut self, by: Endpoint) {
        self.applied.remove(&by);
    }

    pub(super) fn audit(&self, by: Endpoint) -> Verdict {
        let applied = self.applied.get(&by).copied().unwrap_or_default();
        if applied < self.acknowledged {
            let detail = format!("{} holds commands up to {applied}, {} was acknowledged", name(by), self.acknowledged);
            return Err(Violation::of("durability", detail));
        }
        Ok(())
    }

    fn position(&self, point: LogPoint) -> Option<usize> {
        self.records.binary_search_by_key(&point, |record| (record.index, record.command.is_some())).ok()
    }

    fn operation(&mut self, number: u64) -> Option<&mut Operation> {
        self.operations.get_mut(usize::try_from(number).ok()?)
    }
}

fn compare<S: StateMachine>(
    record: &Record,
    by: Endpoint,
    operation: Option<u64>,
    reply: &Reply,
    state: Option<&[u8]>,
    position: usize,
) -> Verdict {
    let at = describe::<S>(record, position);
    let first = name(record.by);
    let second = name(by);
    if operation.is_some_and(|operation| operation != record.operation) {
        let detail = format!("{first} and {second} applied different commands as {at}");
        return Err(Violation::of("equal replicas", detail));
    }
    if record.reply != *reply {
        let first = format!("{first} answered");
        let second = format!("{second} answered");
        let answers = show::replies::<S>((&first, &record.reply), (&second, reply));
        let detail = format!("the answers differ since {at}\n{answers}");
        return Err(Violation::of("equal replicas", detail));
    }
    match (&record.state, state) {
        (Some(ours), Some(theirs)) if ours[..] != *theirs => {
            let difference = show::difference::<S>((&first, ours), (&second, theirs));
            Err(Violation::of("equal replicas", format!("the states differ since {at}\n{difference}")))
        }
        _ => Ok(()),
    }
}

pub(super) fn describe<S: StateMachine>(record: &Record, position: usize) -> String {
    let Record { index, command, .. } = record;
    let command = command.as_ref().map(|(_, bytes)| &bytes[..]);
    format!("command number {}, at {index} of the log: {}", position + 1, show::command::<S>(command))
}

pub(super) fn name(by: Endpoint) -> String {
    match by.start {
        0 | 1 => format!("n{}", by.place + 1),
        start => format!("n{} (start {start})", by.place + 1),
    }
}

fn refused_and_applied(operation: u64, index: Index) -> Violation {
    Violation::of("not committed", format!("operation {operation} was refused, and is applied at {index}"))
}

fn unasked(operation: u64) -> Violation {
    Violation::of("one outcome", format!("operation {operation} ended and never began"))
}
