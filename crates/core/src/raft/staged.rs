//! Joins the commands that the leader accepts between two polls into one run: consecutive entries of one term. No timer
//! delays them.

use crate::log::run::JOINED_BYTES_MAX;
use crate::{Run, RunHeader, RunKind};

/// A run under construction. The ids of its entries are fixed, but their bytes are joined only at the append.
#[derive(Debug)]
pub(super) struct StagedRun {
    header: RunHeader,
    parts: Vec<Run>,
    count: u64,
    bytes: usize,
}

impl StagedRun {
    /// All entries of the run get the times in `header`.
    pub(super) fn new(header: RunHeader, first: Run) -> Self {
        let mut staged = StagedRun { header, parts: Vec::new(), count: 0, bytes: 0 };
        staged.push(first);
        staged
    }

    pub(super) fn push(&mut self, part: Run) {
        self.count += part.count();
        self.bytes += part.payload_bytes();
        self.parts.push(part);
    }

    /// Whether `part` can be added. A run has one state machine, codec and version, and fits into one message. Large
    /// parts stay separate, because joining copies them.
    pub(super) fn takes(&self, part: &Run, bytes_max: usize) -> bool {
        let of = |header: &RunHeader| (header.kind, header.machine, header.codec, header.command_version);
        part.kind() == RunKind::Command
            && of(&self.header) == of(part.header())
            && self.bytes + part.payload_bytes() <= bytes_max.min(JOINED_BYTES_MAX)
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// `chain` is the hash of the log before this run.
    pub(super) fn into_run(self, chain: u64) -> Run {
        Run::join(RunHeader { chain, ..self.header }, &self.parts)
    }
}
