//! The queue of a node's outputs for its host (the driver or the simulator). It also limits the rate of warnings, and
//! counts dropped inputs.
//!
//! All disk writes, of the identity and of Raft, share one numbered stream. An acknowledgement covers all earlier
//! writes.

use std::collections::VecDeque;

use super::warnings::{Subject, Warnings};
use crate::base::sorted::VecMap;
use crate::io::{Event, Output};
use crate::log::storage::{Identity, Write};
use crate::{GroupId, Instant, WriteSeq};

#[derive(Default)]
pub(crate) struct Outbox {
    outputs: VecDeque<Output>,
    last_write: WriteSeq,
    /// The writes that are not durable yet.
    writes: VecDeque<(WriteSeq, Writer)>,
    warnings: Warnings,
    /// How many inputs were ignored, by reason.
    drops: VecMap<String, u64>,
}

/// The part that asked for a write.
#[derive(Clone, Copy)]
enum Writer {
    /// The write replaces the identity file, which has the node's id and its cluster.
    Bootstrap,
    /// With the number that Raft gave the write.
    Raft(WriteSeq),
}

/// The writes that one acknowledgement covers.
#[derive(Default)]
pub(crate) struct Written {
    pub(crate) has_identity: bool,
    /// The last write of Raft, by its own number.
    pub(crate) raft: Option<WriteSeq>,
}

impl Outbox {
    pub(crate) fn push(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(crate) fn extend(&mut self, outputs: impl IntoIterator<Item = Output>) {
        self.outputs.extend(outputs);
    }

    /// Moves all `outputs` here. Their queue keeps its memory.
    #[inline]
    pub(crate) fn append(&mut self, outputs: &mut VecDeque<Output>) {
        if !outputs.is_empty() {
            self.outputs.append(outputs);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub(crate) fn len(&self) -> usize {
        self.outputs.len()
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.push(Output::Event(event));
    }

    pub(crate) fn warn(&mut self, text: String) {
        self.event(Event::Warning(text));
    }

    /// Warns about something that other nodes did or said, unless the same text was logged recently. A warning about
    /// two processes with one identity has its own kind of event.
    pub(crate) fn warn_of(&mut self, now: Instant, subject: Subject, text: String) {
        if self.warnings.admit(now, subject, &text) {
            self.event(if subject == Subject::Identity { Event::IdentityClash(text) } else { Event::Warning(text) });
        }
    }

    pub(crate) fn count_drop(&mut self, reason: impl Into<String>) {
        *self.drops.get_or_default(reason.into()) += 1;
    }

    pub(crate) fn drops(&self) -> &VecMap<String, u64> {
        &self.drops
    }

    pub(crate) fn write_identity(&mut self, group: GroupId, identity: Identity) {
        let seq = self.next_write(Writer::Bootstrap);
        let identity = Some(identity);
        self.push(Output::Write(Write {
            seq,
            group,
            identity,
            hard_state: None,
            begins_after: None,
            runs: Vec::new(),
        }));
    }

    /// `write` has the number that Raft gave it. The host sees its number in the stream.
    pub(crate) fn write_for_raft(&mut self, write: Write) {
        let seq = self.next_write(Writer::Raft(write.seq));
        self.push(Output::Write(Write { seq, ..write }));
    }

    /// All writes up to `seq` are durable. Returns the parts that must learn of that.
    pub(crate) fn on_written(&mut self, seq: WriteSeq) -> Written {
        let mut written = Written::default();
        while let Some(&(_, writer)) = self.writes.front().filter(|(pending, _)| *pending <= seq) {
            self.writes.pop_front();
            match writer {
                Writer::Bootstrap => written.has_identity = true,
                Writer::Raft(seq) => written.raft = Some(seq),
            }
        }
        written
    }

    pub(crate) fn is_writing(&self) -> bool {
        !self.writes.is_empty()
    }

    fn next_write(&mut self, writer: Writer) -> WriteSeq {
        self.last_write = self.last_write.next();
        self.writes.push_back((self.last_write, writer));
        self.last_write
    }
}
