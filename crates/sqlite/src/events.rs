//! Brings the events of a typed command to all nodes, in the note of its commit.
//!
//! A `StateEvent` need not be `Deserialize`. For such a type, each node runs the code of the command again, without
//! SQL: the note has the results of its statements. Subscribers hear of an event that does not come out the same.

use std::any::{Any, TypeId};
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use slimcluster::disk::event_name;
use slimcluster::{ApplyContext, Codec as _, Index, MessagePack, StateEvent, WallTime, log};
use xxhash_rust::xxh3::xxh3_64;

use crate::build::Build;
use crate::command::Backend;
use crate::{Executed, SqlError, Transaction, Value};

/// The events of one command. The note of a commit must fit into an entry of the log.
pub(crate) const EVENTS_BYTES_MAX: usize = 1 << 20;

/// An event without its type.
pub(crate) trait Event: Any {
    fn name(&self) -> String;
    fn encode(&self) -> Vec<u8>;
    fn emit(self: Box<Self>, cx: &ApplyContext);
}

impl<E: StateEvent> Event for E {
    fn name(&self) -> String {
        event_name::<E>()
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        // No node can decode the part before an error, so the event then counts as lost.
        let _ = self.serialize(&mut rmp_serde::Serializer::new(&mut bytes).with_struct_map().with_human_readable());
        bytes
    }

    fn emit(self: Box<Self>, cx: &ApplyContext) {
        cx.emit(*self);
    }
}

pub(crate) type Decode = fn(&[u8]) -> Option<Box<dyn Event>>;

pub(crate) fn decode<E: StateEvent + DeserializeOwned>(bytes: &[u8]) -> Option<Box<dyn Event>> {
    Some(Box::new(E::deserialize(&mut rmp_serde::Deserializer::from_read_ref(bytes).with_human_readable()).ok()?))
}

/// The events of one command, each with the name of its type.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Events {
    events: Vec<(String, Content)>,
    recording: Option<Recording>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Content {
    Encoded(Bytes),
    /// The event comes from the recording, and has this fingerprint.
    Repeated(u64),
    TooLarge,
}

/// Everything that the code of a command has got.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Recording {
    pub name: String,
    pub version: u32,
    pub command: Bytes,
    pub index: u64,
    pub now: u64,
    pub results: VecDeque<Result<Executed, SqlError>>,
}

impl Events {
    /// Also returns their size.
    pub fn new(build: &Build, emitted: &[Box<dyn Event>], recording: Recording) -> (Self, usize) {
        let describe = |event: &dyn Event| {
            let name = event.name();
            let bytes = event.encode();
            let type_id: TypeId = (event as &dyn Any).type_id();
            let is_named = build.events.get(&name).is_some_and(|(named, _)| *named == type_id);
            (name, if is_named { Content::Encoded(bytes.into()) } else { Content::Repeated(fingerprint(&bytes)) })
        };
        let events: Vec<_> = emitted.iter().map(|event| describe(&**event)).collect();
        let recording = events.iter().any(|(_, content)| matches!(content, Content::Repeated(_))).then_some(recording);
        let mut all = Events { events, recording };
        let mut bytes = all.bytes();
        if bytes > EVENTS_BYTES_MAX {
            all.events.sort_by(|one, other| one.0.cmp(&other.0));
            all.events.dedup_by(|one, other| one.0 == other.0);
            all.events.iter_mut().for_each(|(_, content)| *content = Content::TooLarge);
            all.recording = None;
            bytes = all.bytes();
        }
        (all, bytes)
    }

    fn bytes(&self) -> usize {
        MessagePack.encode(self).map_or(usize::MAX, |bytes| bytes.len())
    }

    /// Emits as many events on every node, so that their positions agree. No code of the user can halt the machine.
    pub fn emit(self, build: &Build, cx: &ApplyContext) {
        let mut repeated = guarded(|| self.recording?.repeat(build)).unwrap_or_default().into_iter();
        for (name, content) in self.events {
            let repeated = repeated.next();
            let emitted = guarded(|| {
                let event = match &content {
                    Content::Encoded(bytes) => build.events.get(&name)?.1(bytes),
                    Content::Repeated(sum) => {
                        repeated.filter(|it| it.name() == name && fingerprint(&it.encode()) == *sum)
                    }
                    Content::TooLarge => None,
                };
                event.map(|event| event.emit(cx))
            });
            if emitted.is_none() {
                let reason = match content {
                    Content::Encoded(_) => "this build cannot decode it",
                    Content::Repeated(_) => "its command gives another one here: name it in DatabaseBuilder::event",
                    Content::TooLarge => "it takes more than 1 MiB: emit less, and name it in DatabaseBuilder::event",
                };
                log!(WARN, "the subscribers of {name} miss an event of entry {}, because {reason}", cx.index());
                cx.emit_lost(name);
            }
        }
    }
}

impl Recording {
    fn repeat(mut self, build: &Build) -> Option<Vec<Box<dyn Event>>> {
        let handler = build.commands.get(self.name.as_str())?;
        let command = self.command.clone();
        let version = self.version;
        let now = WallTime(self.now);
        let mut tx = Transaction::new(&mut self, version, now);
        // The fingerprints decide, whatever the code returns.
        guarded(|| (handler.apply)(&command, &mut tx).ok());
        Some(tx.events)
    }
}

impl Backend for Recording {
    /// Unwinds at the end of the recording, because the code may try again after each error.
    fn execute(&mut self, _: &str, _: &[Value]) -> Result<Executed, SqlError> {
        match self.results.pop_front() {
            Some(result) => result,
            None if cfg!(panic = "unwind") => std::panic::resume_unwind(Box::new(())),
            None => Err(SqlError::invalid("the command has not run this statement")),
        }
    }

    fn index(&self) -> Index {
        Index(self.index)
    }
}

fn guarded<T>(user_code: impl FnOnce() -> Option<T>) -> Option<T> {
    catch_unwind(AssertUnwindSafe(user_code)).ok()?
}

/// The order of the bytes does not count, because that of a `HashMap` differs between the nodes.
fn fingerprint(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |sum, byte| sum.wrapping_add(xxh3_64(&[*byte])))
}
