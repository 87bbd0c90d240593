//! Delivers the events of a typed command to the subscribers on all nodes.
//!
//! A command runs on one node only, so its events travel in the *note* of its commit: extra bytes beside the changed
//! pages. An event type that is registered with `DatabaseBuilder::event` is simply serialized.
//!
//! Other event types need not implement `Deserialize`, so they are made by record and replay. The note has a
//! [`Recording`] of the command and of the results of its statements. Each node runs the command's code again with
//! these results, without any SQL. If an event then has another fingerprint than the original, its subscribers are told
//! that they have missed one.

use std::any::{Any, TypeId};
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use slimcluster::internal::event_name;
use slimcluster::{ApplyContext, Codec as _, Index, MessagePack, StateEvent, WallTime, log};
use xxhash_rust::xxh3::xxh3_64;

use crate::build::Build;
use crate::command::Backend;
use crate::{Executed, SqlError, Transaction, Value};

/// The size limit for the events of one command. The note of a commit must fit into one log entry.
pub(crate) const EVENTS_BYTES_MAX: usize = 1 << 20;

/// A type-erased event.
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
        // After an error, the bytes are incomplete. They then fail to decode, and the event counts as lost.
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
    /// The event must be made by replaying the recording, and must then have this fingerprint.
    Repeated(u64),
    /// The events of the command exceeded [`EVENTS_BYTES_MAX`], and were dropped.
    TooLarge,
}

/// All inputs of one run of a command, so that another node can replay it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Recording {
    pub name: String,
    pub version: u32,
    pub command: Bytes,
    /// The results of `Transaction::index` and `Transaction::now`.
    pub index: u64,
    pub now: u64,
    pub results: VecDeque<Result<Executed, SqlError>>,
}

impl Events {
    /// Encodes the events that a command has emitted. Also returns their encoded size.
    pub fn new(build: &Build, emitted: &[Box<dyn Event>], recording: Recording) -> (Self, usize) {
        let describe = |event: &dyn Event| {
            let name = event.name();
            let bytes = event.encode();
            let type_id: TypeId = (event as &dyn Any).type_id();
            let is_registered = build.events.get(&name).is_some_and(|(named, _)| *named == type_id);
            (name, if is_registered { Content::Encoded(bytes.into()) } else { Content::Repeated(fingerprint(&bytes)) })
        };
        let events: Vec<_> = emitted.iter().map(|event| describe(&**event)).collect();
        let recording = events.iter().any(|(_, content)| matches!(content, Content::Repeated(_))).then_some(recording);
        let mut all = Events { events, recording };
        let mut bytes = all.bytes();
        if bytes > EVENTS_BYTES_MAX {
            // Keep only one marker for each event type, which tells its subscribers about the loss.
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

    /// Emits the events, or a loss marker in place of one. Every node thus emits the same number, and their event
    /// positions agree. A panic in user code is caught, so that it cannot halt the state machine.
    pub fn emit(self, build: &Build, cx: &ApplyContext) {
        // The replay makes all events of the command in order, also the registered ones. So take one for each event.
        let mut repeated = catch_panic(|| self.recording?.replay(build)).unwrap_or_default().into_iter();
        for (name, content) in self.events {
            let repeated = repeated.next();
            let emitted = catch_panic(|| {
                let event = match &content {
                    // `.1` is the decoder that was registered for this event type.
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
                    Content::Repeated(_) => {
                        "replaying its command on this node gives a different event: register the event type with \
                         DatabaseBuilder::event"
                    }
                    Content::TooLarge => "it takes more than 1 MiB: emit less, and name it in DatabaseBuilder::event",
                };
                log!(WARN, "the subscribers of {name} miss an event of entry {}, because {reason}", cx.index());
                cx.emit_lost(name);
            }
        }
    }
}

impl Recording {
    fn replay(mut self, build: &Build) -> Option<Vec<Box<dyn Event>>> {
        let handler = build.commands.get(self.name.as_str())?;
        let command = self.command.clone();
        let version = self.version;
        let now = WallTime(self.now);
        let mut tx = Transaction::new(&mut self, version, now);
        // The fingerprints decide, whatever the code returns.
        catch_panic(|| (handler.apply)(&command, &mut tx).ok());
        Some(tx.events)
    }
}

impl Backend for Recording {
    /// Unwinds at the end of the recording. An error would not do, because the command's code may retry forever.
    fn execute(&mut self, _: &str, _: &[Value]) -> Result<Executed, SqlError> {
        match self.results.pop_front() {
            Some(result) => result,
            // `resume_unwind` skips the panic hook, so it prints no message. `replay` catches it.
            None if cfg!(panic = "unwind") => std::panic::resume_unwind(Box::new(())),
            None => Err(SqlError::invalid("the command has not run this statement")),
        }
    }

    fn index(&self) -> Index {
        Index(self.index)
    }
}

fn catch_panic<T>(user_code: impl FnOnce() -> Option<T>) -> Option<T> {
    catch_unwind(AssertUnwindSafe(user_code)).ok()?
}

/// A hash that ignores the order of the bytes, because a `HashMap` serializes in a different order on each node.
fn fingerprint(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |sum, byte| sum.wrapping_add(xxh3_64(&[*byte])))
}
