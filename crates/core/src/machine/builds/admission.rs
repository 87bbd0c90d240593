//! Admission: the check that every node can read a command, before any node applies it.
//!
//! During a rolling upgrade, a new build may submit a command that an old build cannot decode. The old build would halt
//! at it. So each node announces in the log which commands it can read (see `readable.rs`), and all nodes refuse a
//! command that some node lacks. The check uses only the replicated state, so all nodes decide alike.
//!
//! Within a run (consecutive entries for one state machine), the answer depends only on the codec and the enum variant
//! of the command. So [`Admission`] caches the pairs that it has admitted.
//!
//! An *engine* is the version of a library that executes commands, such as SQLite. All nodes must have the same one,
//! unless the command is *engine-free*: it has the same effect with every engine (rule 56).

use smallvec::SmallVec;

use super::readable::{ReadableCommands, is_engine_free, variant_bytes_of, variant_of};
use crate::base::mutants::mutant;
use crate::base::sorted::{VecMap, VecSet};
use crate::log::format::LogFormat;
use crate::machine::host::replicated::{MachineInfo, REGISTERS_WITHIN};
use crate::machine::typed::typed::Command;
use crate::{LogTime, NodeId, RunHeader};

/// The most variants that are remembered for one run. The limit keeps the search short.
const ADMITTED_MAX: usize = 8;

/// The encoded name of a command's enum variant. It is `None` if the encoding shows no variant.
pub(in crate::machine) type Variant<'a> = Option<&'a [u8]>;

/// Admits the commands of one run.
pub(in crate::machine) struct Admission<'a> {
    header: &'a RunHeader,
    /// The state machine of the run. It is `None` if no log entry has given that machine its id.
    info: Option<&'a MachineInfo>,
    /// The log time at which each node announced the first state machine of its application.
    nodes: &'a VecMap<NodeId, LogTime>,
    /// `Postcard` means a log of release 0.1.0, which has no announcements.
    format: LogFormat,
    /// Some build has announced the names of its variants. Otherwise all commands of the run get the same answer.
    has_variants: bool,
    /// The codecs and variants that were admitted in this run.
    pub(in crate::machine) admitted: SmallVec<(u8, Variant<'a>), ADMITTED_MAX>,
    /// One of the admitted commands is engine-free.
    pub(in crate::machine) has_engine_free: bool,
}

impl<'a> Admission<'a> {
    /// `nodes` says when each node announced the first state machine of its application.
    pub(in crate::machine) fn new(
        header: &'a RunHeader,
        info: Option<&'a MachineInfo>,
        nodes: &'a VecMap<NodeId, LogTime>,
        format: LogFormat,
    ) -> Self {
        let has_variants = info.is_some_and(|info| info.readable_by.values().any(|it| !it.variants.is_empty()));
        Admission { header, info, nodes, format, has_variants, admitted: SmallVec::new(), has_engine_free: false }
    }

    /// The version of the state machine under which the admitted commands are applied: the lowest one that a node has
    /// announced. Release 0.1.0 announced none, so its commands keep the version of their sender.
    pub(in crate::machine) fn version(&self) -> u32 {
        match self.info {
            Some(info) if self.format != LogFormat::Postcard => info.version,
            _ => self.header.command_version,
        }
    }

    /// Fails with the nodes that cannot read `command`.
    #[inline]
    pub(in crate::machine) fn admit(&mut self, command: Command<'a>) -> Result<(), Vec<NodeId>> {
        let variant = if self.has_variants { variant_bytes_of(command.codec, command.bytes) } else { None };
        if !self.admitted.contains(&(command.codec, variant)) {
            self.check_builds(command)?;
            // Such a command raises the format version of later snapshots, so the host must learn of it.
            self.has_engine_free |= self.info.is_some_and(|info| ignores_engines(info, command));
            if self.admitted.len() < ADMITTED_MAX {
                self.admitted.push((command.codec, variant));
            }
        }
        Ok(())
    }

    /// The uncached check. The error lists the nodes that cannot read `command`, and is empty if no node has announced
    /// the machine.
    fn check_builds(&self, command: Command<'_>) -> Result<(), Vec<NodeId>> {
        let info = self.info.ok_or(Vec::new())?;
        // Release 0.1.0 made no announcements, and has applied all commands of its log.
        if self.format == LogFormat::Postcard {
            return Ok(());
        }
        // No node announces the machine any more, so it has no version under which the command could be applied.
        if info.readable_by.is_empty() {
            return Err(Vec::new());
        }
        let unable = self.nodes_unable_to_read(info, command);
        if unable.is_empty() { Ok(()) } else { Err(unable) }
    }

    /// The nodes whose builds cannot read `command`.
    fn nodes_unable_to_read(&self, info: &MachineInfo, command: Command<'_>) -> Vec<NodeId> {
        mutant!(UnreadableApplied => return Vec::new());
        let header = self.header;
        let variant = variant_of(command.codec, command.bytes);
        // Two engines could decide differently. The nodes with the older one are named as unable.
        let engine = info.readable_by.values().map(ReadableCommands::engine).max().flatten();
        let is_free = ignores_engines(info, command);
        let reads = |readable: &ReadableCommands| {
            readable.reads(command.codec, header.command_version, variant) && (is_free || readable.engine() == engine)
        };
        // This is the usual case, and it needs no allocation.
        if info.is_on_all_nodes && info.readable_by.values().all(reads) {
            return Vec::new();
        }
        // A node is unable if its announcement does not cover the command, or if it has never announced the machine.
        let is_unable = |node: &NodeId| match info.readable_by.get(node) {
            Some(readable) => !reads(readable),
            // A node that has just started may still register the machine, so it counts only after a grace period.
            None => self.nodes.get(node).is_some_and(|since| header.log_time > *since + REGISTERS_WITHIN),
        };
        let nodes: VecSet<NodeId> = self.nodes.keys().chain(info.readable_by.keys()).copied().collect();
        nodes.iter().copied().skip(usize::from(mutant!(NodeForgotten))).filter(is_unable).collect()
    }
}

/// Whether `command` is admitted even if the nodes have different engines.
///
/// Every build must have listed its variants. A build without a list appears to read every variant, although it may not
/// know the engine-free one. Release 0.1.2 always compares the engines. It still decides alike, because it lists no
/// engine-free variant.
fn ignores_engines(info: &MachineInfo, command: Command<'_>) -> bool {
    is_engine_free(command.codec, command.bytes) && info.readable_by.values().all(ReadableCommands::names_variants)
}
