//! The simulated clients, and a wrapper that observes the user's state machine. The clients submit commands that the
//! user's closure draws, and read the whole state.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use slimcluster_core::base::random::Random;
use slimcluster_core::io::Refused;
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::{
    ApplyContext, CodecError, Command, EncodedState, Encoding, Machine, MachineError, ReadableCommands, StateMachine,
    Typed, failure_of_reply,
};
use slimcluster_core::{Index, LogTime};
use xxhash_rust::xxh3::xxh3_128;

use super::journal::{Applied, Asked, Journal, Promise, Promises, name};
use super::replica::Replica;
use super::{replays, show};
use crate::checkers::{Verdict, Violation};
use crate::cluster::network::Endpoint;
use crate::load::workload::{Build, OperationId, Request, Wanted, Workload};
use crate::run::panics;

pub(super) type Draw<S> = Arc<dyn Fn(&mut Random) -> <S as StateMachine>::Command + Send + Sync>;

/// A command as bytes, and the lowest version that can read it.
pub(super) type Encoded = (Result<Bytes, CodecError>, u32);

/// The build from which the nodes are upgraded to `S`.
pub(super) struct Older<S> {
    pub(super) replica: Box<dyn Fn() -> Arc<dyn Replica<S>> + Send + Sync>,
    pub(super) draw: Box<dyn Fn(&mut Random) -> Encoded + Send + Sync>,
}

pub(super) struct MachineLoad<S: StateMachine> {
    pub(super) draw: Draw<S>,
    pub(super) always: Promises<S>,
    pub(super) eventually: Promises<S>,
    pub(super) journal: SharedJournal,
    /// Makes the random choices of the checks at the end.
    pub(super) rng: Random,
    pub(super) replicas: BTreeMap<Endpoint, Arc<dyn Replica<S>>>,
    /// `None` without an upgrade.
    pub(super) older: Option<Arc<Older<S>>>,
}

impl<S: StateMachine> MachineLoad<S> {
    fn snapshot(&self, endpoint: Endpoint) -> Result<Bytes, Violation> {
        let replica = self.replicas.get(&endpoint).ok_or(MachineError::Malformed("the process has ended"));
        replica
            .and_then(|replica| checked_state(&**replica, &self.journal))
            .map_err(|error| Violation::of("apply goes on", error.to_string()))
    }
}

impl<S: StateMachine> Workload for MachineLoad<S> {
    fn machine_name(&self) -> &str {
        "the machine under test"
    }

    fn start(&mut self, endpoint: Endpoint, build: Build) -> Box<dyn Machine> {
        let machine: Arc<dyn Replica<S>> = match &self.older {
            Some(older) if build == Build::Old => (older.replica)(),
            _ => Arc::new(Typed::<S>::new()),
        };
        self.replicas.insert(endpoint, Arc::clone(&machine));
        Box::new(Journaled::new(machine, endpoint, Arc::clone(&self.journal), Arc::clone(&self.always)))
    }

    fn end(&mut self, endpoint: Endpoint) {
        self.replicas.remove(&endpoint);
        lock(&self.journal).on_ended(endpoint);
    }

    fn begin(&mut self, at: u64, client: usize, wanted: Wanted, rng: &mut Random) -> (OperationId, Request) {
        let mut journal = lock(&self.journal);
        if wanted.draws_read(rng) {
            return (OperationId(journal.begin(client as u64, at, Asked::Read)), Request::Read);
        }
        let older = self.older.as_ref().filter(|_| wanted == Wanted::Anything && rng.chance(1, 2));
        let (bytes, version) = match older {
            Some(older) => (older.draw)(rng),
            None => encoded::<S>(&(self.draw)(rng)),
        };
        let bytes = bytes.unwrap_or_else(|error| {
            journal.note(Violation::of("apply goes on", format!("a command cannot be written: {error}")));
            Bytes::new()
        });
        let number = journal.begin(client as u64, at, Asked::Command(bytes.clone()));
        let bytes = numbered(number, &bytes);
        (OperationId(number), Request::Command { codec: Encoding::<S>::CODEC, version, bytes })
    }

    fn on_committed(&mut self, at: u64, operation: OperationId, index: Index, reply: &Reply) -> Verdict {
        lock(&self.journal).on_committed::<S>(at, operation.0, index, reply)
    }

    fn on_refused(&mut self, operation: OperationId, refused: Refused) -> Verdict {
        if let Refused::TooLarge { bytes, bytes_max } = refused {
            let detail = format!(
                "a command is {bytes} bytes, and {bytes_max} is the most: send what is larger in several commands"
            );
            return Err(Violation::of("a load", detail));
        }
        lock(&self.journal).on_refused(operation.0)
    }

    fn on_read(&mut self, at: u64, operation: OperationId, endpoint: Endpoint) -> Verdict {
        let state = self.snapshot(endpoint)?;
        lock(&self.journal).on_read(at, operation.0, endpoint, state)
    }

    fn on_applied(&mut self, _endpoint: Endpoint) -> Verdict {
        lock(&self.journal).verdict()
    }

    fn audit(&mut self, endpoint: Endpoint) -> Verdict {
        lock(&self.journal).audit(endpoint)?;
        let Some(replica) = self.replicas.get(&endpoint) else { return Ok(()) };
        for promise in self.eventually.iter() {
            let broken = broken(&**replica, promise);
            if let Some(broken) = broken.map_err(|error| Violation::of("apply goes on", error.to_string()))? {
                let state = show::state::<S>(&self.snapshot(endpoint)?);
                let detail = format!("{}: {broken} at the end", name(endpoint));
                return Err(Violation::of("eventually", format!("{detail}\nthe state is {state}")));
            }
        }
        Ok(())
    }

    fn finish(&mut self) -> Verdict {
        let journal = lock(&self.journal);
        journal.verdict()?;
        if journal.records.is_empty() {
            let detail = "no command was applied, so nothing was tested: let the run last longer, or with fewer faults";
            return Err(Violation::of("a load", detail));
        }
        replays::determinism::<S>(&journal.records)?;
        replays::round_trips::<S>(&journal.records, &mut self.rng)?;
        replays::judge::<S>(&journal)
    }

    fn applied(&self) -> u64 {
        lock(&self.journal).records.len() as u64
    }
}

pub(super) fn encoded<S: StateMachine>(command: &S::Command) -> Encoded {
    ((S::ENCODING.encode_command)(Encoding::<S>::CODEC, command), S::since(command))
}

/// Encodes the state, and checks that it can be read back. That check takes most of the time of a run. All replicas and
/// readers meet the same states, so equal bytes are checked only once.
fn checked_state<S: StateMachine>(replica: &dyn Replica<S>, journal: &SharedJournal) -> Result<Bytes, MachineError> {
    let mut bytes = Vec::new();
    let mut is_written = false;
    replica
        .read(&mut |state| is_written = (S::ENCODING.write_state)(Encoding::<S>::CODEC, state, &mut bytes).is_ok())?;
    if is_written && lock(journal).readable_states.contains(&xxh3_128(&bytes)) {
        return Ok(bytes.into());
    }
    let checked = replica.snapshot()?;
    lock(journal).readable_states.insert(xxh3_128(&checked));
    Ok(checked)
}

fn broken<S: StateMachine>(replica: &dyn Replica<S>, promise: &Promise<S>) -> Result<Option<String>, MachineError> {
    let mut broken = None;
    replica.read(&mut |state| broken = promise.broken(state))?;
    Ok(broken)
}

/// Each command ends with the number of its operation, in this many bytes.
const NUMBER_BYTES: usize = 8;

const UNREADABLE: &str = "\n\n\
    MessagePack writes this type and cannot read it back. The usual cause is a Vec<u8> within #[serde(untagged)], \
    #[serde(tag = ..)] or #[serde(flatten)]. Add `const HUMAN_READABLE: bool = true;` to the state machine. A cluster \
    refuses such a command at submit.";

const PANICKED: &str = "\n\n\
    a command that cannot be applied halts every replica, for good. Answer what is wrong as a value of Reply instead.";

pub(super) type SharedJournal = Arc<Mutex<Journal>>;

/// Ignores a poisoned lock. The journal is consistent between calls, even after a panic of the user's code.
pub(super) fn lock(journal: &SharedJournal) -> MutexGuard<'_, Journal> {
    journal.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn numbered(operation: u64, command: &[u8]) -> Bytes {
    [command, &operation.to_le_bytes()].concat().into()
}

/// Wraps the state machine of one replica. The journal records every command and compares all replicas.
pub(super) struct Journaled<S: StateMachine> {
    machine: Arc<dyn Replica<S>>,
    endpoint: Endpoint,
    journal: SharedJournal,
    always: Promises<S>,
}

impl<S: StateMachine> Journaled<S> {
    fn new(machine: Arc<dyn Replica<S>>, endpoint: Endpoint, journal: SharedJournal, always: Promises<S>) -> Self {
        Journaled { machine, endpoint, journal, always }
    }

    fn note(&self, property: &'static str, detail: String) {
        lock(&self.journal).note(Violation::of(property, format!("{}: {detail}", name(self.endpoint))));
    }

    /// Applies a command, or lets a deadline pass.
    fn attempt(&self, cx: &ApplyContext, applied: Option<Applied<'_>>) -> Result<Reply, MachineError> {
        let command = applied.map(|(.., bytes)| bytes);
        let at = || format!("{} at {} of the log", show::command::<S>(command), cx.index());
        let apply = || match applied {
            Some((_, codec, bytes)) => self.machine.apply(cx, Command { codec, bytes }),
            None => self.machine.on_deadline(cx).map(|()| Reply::new()),
        };
        // Catch the panic only to add the command to the report. Then pass the panic on to the host, which halts apply.
        match catch_unwind(AssertUnwindSafe(apply)) {
            Ok(Ok(reply)) => {
                if let Some(error) = failure_of_reply(&reply) {
                    self.note("apply goes on", format!("the reply to {}: {error}", at()));
                }
                self.observe(cx, applied, &reply)?;
                Ok(reply)
            }
            Ok(Err(error)) => {
                let remedy = if matches!(error, MachineError::Codec { what: "command", .. }) { UNREADABLE } else { "" };
                self.note("apply goes on", format!("{}: {error}{remedy}", at()));
                Err(error)
            }
            Err(panic) => {
                let text = panics::text(&*panic);
                self.note("apply goes on", format!("apply panicked on {}: {text}{PANICKED}", at()));
                resume_unwind(panic)
            }
        }
    }

    fn observe(&self, cx: &ApplyContext, applied: Option<Applied<'_>>, reply: &Reply) -> Result<(), MachineError> {
        let mut state = None;
        if lock(&self.journal).wants_state((cx.index(), applied.is_some())) {
            let checked = checked_state(&*self.machine, &self.journal);
            state = Some(checked.inspect_err(|error| self.note("apply goes on", error.to_string()))?);
        }
        lock(&self.journal).on_applied::<S>(self.endpoint, cx, applied, reply, state);
        for promise in self.always.iter() {
            if let Some(broken) = broken(&*self.machine, promise)? {
                let state = show::state::<S>(&self.machine.snapshot()?);
                let command = show::command::<S>(applied.map(|(.., bytes)| bytes));
                let after = format!("after {command} at {} of the log", cx.index());
                self.note("always", format!("{broken} {after}\nthe state is {state}"));
            }
        }
        Ok(())
    }
}

impl<S: StateMachine> Machine for Journaled<S> {
    fn readable(&self) -> ReadableCommands {
        self.machine.readable()
    }

    fn inline(&self) -> bool {
        S::INLINE
    }

    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError> {
        let Some((bytes, number)) = command.bytes.split_last_chunk::<NUMBER_BYTES>() else {
            return Err(MachineError::Malformed("a command without the number of its operation"));
        };
        let operation = u64::from_le_bytes(*number);
        self.attempt(cx, Some((operation, command.codec, bytes)))
    }

    fn deadline(&self, cx: &ApplyContext) -> Result<Option<LogTime>, MachineError> {
        self.machine.deadline(cx)
    }

    fn on_deadline(&self, cx: &ApplyContext) -> Result<(), MachineError> {
        self.attempt(cx, None).map(drop)
    }

    fn frozen(&self) -> Result<Option<Arc<dyn Machine>>, MachineError> {
        self.machine.frozen()
    }

    fn write_state(&self, out: &mut dyn io::Write) -> Result<(), MachineError> {
        self.machine.write_state(out)
    }

    fn restore(&self, state: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        self.machine.restore(state)
    }
}
