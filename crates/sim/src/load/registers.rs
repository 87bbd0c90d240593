//! The workload of the project's own tests: clients append to registers and read them.
//!
//! Each append adds a unique number, and its reply is the position in the register. Every replica keeps the order in
//! which it applied the appends, so replicas are compared entry by entry. A read returns the length of the register.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster_core::machine::{
    ApplyContext, CODEC_MESSAGE_PACK, Codec as _, Command, EncodedState, Machine, MachineError, MessagePack,
    ReadableCommands, StateMachine, Typed, decode_reply,
};
use slimcluster_core::node::io::Refused;
use slimcluster_core::random::Random;
use slimcluster_core::situations::{Situation, sometimes};
use slimcluster_core::storage::Reply;
use slimcluster_core::wire::FRAME_BYTES_MAX;
use slimcluster_core::{Index, LogTime};

use super::workload::{Build, OperationId, Request, Wanted, Workload};
use crate::checkers::registers::{RegisterHistory, Sample};
use crate::checkers::{Verdict, Violation};
use crate::world::network::Endpoint;

pub const MACHINE: &str = "registers";
/// The search for a linearizable order checks only this register.
const SAMPLED: u64 = 0;
const MILLION: u64 = 1_000_000;
/// A long command exceeds a frame by up to this many bytes, so it takes up to four frames.
const LONG_BYTES: u64 = 192 * 1024;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Registers {
    pub order: Vec<Appended>,
    pub lengths: BTreeMap<u64, u64>,
    /// A text for each of the latest long commands, as long as its padding. So a snapshot may need several pieces.
    pub texts: VecDeque<String>,
    /// Some appends set an alarm.
    pub alarm: Option<LogTime>,
    /// How many alarms have come.
    pub alarms: u64,
}

/// An alarm comes after up to 63 times this time.
const ALARM_STEP: Duration = Duration::from_millis(30);
/// With this many texts, a snapshot has about 2 MiB.
const TEXTS_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Appended {
    pub key: u64,
    pub id: u64,
}

/// The commands of the new build.
#[derive(Serialize, Deserialize)]
pub enum Change {
    /// The same as `Append`, but the old build does not have it.
    Add(Append),
    Append(Append),
}

#[derive(Serialize, Deserialize)]
pub struct Append {
    pub appended: Appended,
    /// Meaningless bytes, so that commands differ in size.
    pub padding: Vec<u8>,
    /// The old build does not have this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<u8>,
}

impl StateMachine for Registers {
    type Command = Change;
    type Reply = u64;

    const VERSION: u32 = 2;

    fn since((Change::Add(append) | Change::Append(append)): &Change) -> u32 {
        if append.note.is_some() { 2 } else { 1 }
    }

    /// Half of the states offer a copy, so that snapshots are written in both ways.
    fn frozen(&self) -> Option<Self> {
        self.order.len().is_multiple_of(2).then(|| self.clone())
    }

    fn apply(&mut self, cx: &ApplyContext, command: Change) -> u64 {
        if matches!(command, Change::Add(_)) {
            sometimes(Situation::CommandOfTheNewBuild);
        }
        let (Change::Add(command) | Change::Append(command)) = command;
        if command.padding.len() >= FRAME_BYTES_MAX {
            sometimes(Situation::CommandOfSeveralFrames);
            let id = format!("{:016x}", command.appended.id);
            self.texts.push_back(id.repeat(command.padding.len() / id.len()));
            if self.texts.len() > TEXTS_MAX {
                self.texts.pop_front();
            }
        }
        let id = command.appended.id;
        if self.alarm.is_none() && id.is_multiple_of(4) {
            self.alarm = Some(cx.log_time() + ALARM_STEP * (id % 64) as u32);
        }
        self.order.push(command.appended);
        let length = self.lengths.entry(command.appended.key).or_default();
        *length += 1;
        *length - 1
    }

    /// The new build has other deadlines than the old one, once its version is in force.
    fn deadline(&self, cx: &ApplyContext) -> Option<LogTime> {
        if cx.version() < 2 { self.alarm } else { self.alarm.map(|alarm| alarm + ALARM_STEP) }
    }

    fn on_deadline(&mut self, _: &ApplyContext) {
        self.alarm = None;
        self.alarms += 1;
    }
}

/// The old build. It has the same effects, but cannot read what is new.
struct OldBuild(Typed<Registers>);

#[derive(Serialize, Deserialize)]
enum OldChange {
    Append(OldAppend),
}

#[derive(Serialize, Deserialize)]
struct OldAppend {
    appended: Appended,
    padding: Vec<u8>,
}

impl Machine for OldBuild {
    fn readable(&self) -> ReadableCommands {
        ReadableCommands::of::<OldChange>(1)
    }

    fn inline(&self) -> bool {
        self.0.inline()
    }

    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError> {
        let known: Result<OldChange, _> = MessagePack.decode(command.bytes);
        known.map_err(|error| MachineError::Codec { what: "command", done: "read", error })?;
        check_old(cx)?;
        self.0.apply(cx, command)
    }

    fn deadline(&self, cx: &ApplyContext) -> Result<Option<LogTime>, MachineError> {
        self.0.deadline(cx)
    }

    fn on_deadline(&self, cx: &ApplyContext) -> Result<(), MachineError> {
        check_old(cx)?;
        self.0.on_deadline(cx)
    }

    fn frozen(&self) -> Result<Option<Arc<dyn Machine>>, MachineError> {
        self.0.frozen()
    }

    fn write_state(&self, out: &mut dyn io::Write) -> Result<(), MachineError> {
        self.0.write_state(out)
    }

    fn restore(&self, state: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        self.0.restore(state)
    }
}

fn check_old(cx: &ApplyContext) -> Result<(), MachineError> {
    match cx.version() {
        1 => Ok(()),
        found => Err(MachineError::Version { found, known: 1 }),
    }
}

impl Registers {
    pub fn length(&self, key: u64) -> u64 {
        self.lengths.get(&key).copied().unwrap_or_default()
    }
}

/// An operation. It must see at least `floor` entries in its register.
#[derive(Clone, Copy, Debug)]
struct Operation {
    kind: Kind,
    floor: u64,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Append(Appended),
    Read { key: u64 },
}

/// Three of four operations are appends, the others are reads.
pub struct RegisterLoad {
    keys: u64,
    padding: u64,
    long_command: u64,
    history: RegisterHistory,
    sample: Sample,
    /// Indexed by operation number.
    operations: Vec<Operation>,
    /// The replicas, each with the number of its appends that `history` has checked.
    replicas: BTreeMap<Endpoint, (Typed<Registers>, usize)>,
}

impl RegisterLoad {
    /// Of a million commands, `long_command` are longer than a frame.
    pub fn new(keys: u64, padding: u64, long_command: u64) -> Self {
        let history = RegisterHistory::default();
        let (sample, operations, replicas) = (Sample::default(), Vec::new(), BTreeMap::new());
        RegisterLoad { keys, padding, long_command, history, sample, operations, replicas }
    }

    fn operation(&self, id: OperationId) -> Result<Operation, Violation> {
        let known = usize::try_from(id.0).ok().and_then(|id| self.operations.get(id));
        known.copied().ok_or_else(|| Violation::of("no phantom", format!("{id:?} ended, nobody began it")))
    }
}

impl Workload for RegisterLoad {
    fn machine_name(&self) -> &str {
        MACHINE
    }

    fn start(&mut self, endpoint: Endpoint, build: Build) -> Box<dyn Machine> {
        let replica = Typed::new();
        self.replicas.insert(endpoint, (replica.clone(), 0));
        match build {
            Build::Old => Box::new(OldBuild(replica)),
            Build::New => Box::new(replica),
        }
    }

    fn end(&mut self, endpoint: Endpoint) {
        self.replicas.remove(&endpoint);
    }

    fn begin(&mut self, at: u64, client: usize, wanted: Wanted, rng: &mut Random) -> (OperationId, Request) {
        let key = rng.below(self.keys);
        let floor = self.history.floor(key);
        let (kind, request) = if !wanted.draws_read(rng) {
            let appended = Appended { key, id: self.history.begin_append() };
            let is_long = wanted == Wanted::Anything && self.long_command > 0 && rng.chance(self.long_command, MILLION);
            let (least, more) = if is_long { (FRAME_BYTES_MAX, LONG_BYTES) } else { (0, self.padding) };
            let is_novel = wanted == Wanted::Anything && rng.chance(1, 16);
            let note = (is_novel && rng.chance(1, 2)).then_some(7);
            let append = Append { appended, padding: vec![0x5a; least + rng.below(more + 1) as usize], note };
            let change = if is_novel && note.is_none() { Change::Add(append) } else { Change::Append(append) };
            // MessagePack cannot fail on this type. If it did, the empty command would halt every replica.
            let bytes = MessagePack.encode(&change).unwrap_or_default();
            let version = Registers::since(&change);
            (Kind::Append(appended), Request::Command { codec: CODEC_MESSAGE_PACK, version, bytes })
        } else {
            (Kind::Read { key }, Request::Read)
        };
        let number = self.operations.len() as u64;
        self.operations.push(Operation { kind, floor });
        if key == SAMPLED {
            let append = if let Kind::Append(Appended { id, .. }) = kind { Some(id) } else { None };
            self.sample.begin(at, client, number, append);
        }
        (OperationId(number), request)
    }

    fn on_committed(&mut self, at: u64, operation: OperationId, _index: Index, reply: &Reply) -> Verdict {
        let Operation { kind: Kind::Append(Appended { key, id }), floor } = self.operation(operation)? else {
            return Err(Violation::of("one outcome", "a read got the outcome of a command"));
        };
        let position = decode_reply::<u64>(reply)
            .map_err(|error| Violation::of("true replies", format!("append {id}: {error}")))?;
        self.sample.answered(at, operation.0, position);
        self.history.on_appended(key, id, floor, position)
    }

    fn on_refused(&mut self, id: OperationId, _: Refused) -> Verdict {
        match self.operation(id)?.kind {
            Kind::Append(appended) => {
                self.sample.refused(id.0);
                self.history.on_refused(appended.id)
            }
            Kind::Read { .. } => Err(Violation::of("one outcome", "a read got the outcome of a command")),
        }
    }

    fn on_read(&mut self, at: u64, id: OperationId, endpoint: Endpoint) -> Verdict {
        let Operation { kind: Kind::Read { key }, floor } = self.operation(id)? else {
            return Err(Violation::of("one outcome", "an append got a read index"));
        };
        let Some((replica, _)) = self.replicas.get(&endpoint) else { return Ok(()) };
        let length = replica.read(|replica| replica.length(key)).map_err(halted)?;
        self.sample.answered(at, id.0, length);
        self.history.on_read(key, floor, length)
    }

    fn on_read_refused(&mut self, id: OperationId) {
        self.sample.refused(id.0);
    }

    fn on_applied(&mut self, endpoint: Endpoint) -> Verdict {
        let Some((replica, checked)) = self.replicas.get_mut(&endpoint) else { return Ok(()) };
        let (history, seen) = (&mut self.history, *checked);
        *checked = replica
            .read(|replica| {
                history.on_applied(seen, replica.order.get(seen..).unwrap_or_default())?;
                Ok(replica.order.len())
            })
            .map_err(halted)??;
        Ok(())
    }

    fn audit(&mut self, endpoint: Endpoint) -> Verdict {
        match self.replicas.get(&endpoint) {
            Some((_, checked)) => self.history.audit(*checked),
            None => Ok(()),
        }
    }

    fn finish(&mut self) -> Verdict {
        self.sample.judge(self.history.order(SAMPLED))
    }

    fn applied(&self) -> u64 {
        self.history.applied() as u64
    }
}

fn halted(error: MachineError) -> Violation {
    Violation::of("apply goes on", error.to_string())
}
