//! The state machine of the registers, in its new build and in the old one.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::{
    ApplyContext, Codec as _, Command, EncodedState, Machine, MachineError, MessagePack, ReadableCommands,
    StateMachine, Typed,
};
use slimcluster_core::wire::FRAME_BYTES_MAX;
use slimcluster_core::{Index, LogTime};

pub const MACHINE: &str = "registers";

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
    #[serde(deserialize_with = "at_once")]
    pub padding: Vec<u8>,
    /// The old build does not have this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<u8>,
}

/// Serde reads a `Vec<u8>` byte by byte, which would take a tenth of a run's time.
fn at_once<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    Bytes::deserialize(deserializer).map(Vec::from)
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
pub(super) struct OldBuild(pub(super) Typed<Registers>);

#[derive(Serialize, Deserialize)]
enum OldChange {
    Append(OldAppend),
}

#[derive(Serialize, Deserialize)]
struct OldAppend {
    appended: Appended,
    #[serde(deserialize_with = "at_once")]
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

    fn continue_after(&self, index: Index) {
        self.0.continue_after(index);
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
