//! Decides whether all nodes can read a command. Within a run, the answer depends only on its codec and variant.

use smallvec::SmallVec;

use super::readable::{ReadableCommands, is_engine_free, variant_bytes_of, variant_of};
use super::replicated::{Named, REGISTERS_WITHIN};
use super::typed::Command;
use crate::format::LogFormat;
use crate::mutants::mutant;
use crate::sorted::{VecMap, VecSet};
use crate::{LogTime, NodeId, RunHeader};

/// The most variants that are remembered for one run. The limit keeps the search short.
const ADMITTED_MAX: usize = 8;

/// `None` stands for the commands that show no variant.
pub(super) type Variant<'a> = Option<&'a [u8]>;

/// Admits the commands of one run.
pub(super) struct Admission<'a> {
    header: &'a RunHeader,
    /// `None` if the log has not named the machine of the run.
    named: Option<&'a Named>,
    nodes: &'a VecMap<NodeId, LogTime>,
    format: LogFormat,
    /// Some build has announced the names of its variants. Otherwise all commands of the run get the same answer.
    has_variants: bool,
    /// The codecs and variants that were admitted in this run.
    pub(super) admitted: SmallVec<[(u8, Variant<'a>); ADMITTED_MAX]>,
    /// One of the admitted commands is engine-free.
    pub(super) has_engine_free: bool,
}

impl<'a> Admission<'a> {
    /// `nodes` says when each node announced the first state machine of its application.
    pub(super) fn new(
        header: &'a RunHeader,
        named: Option<&'a Named>,
        nodes: &'a VecMap<NodeId, LogTime>,
        format: LogFormat,
    ) -> Self {
        let has_variants = named.is_some_and(|named| named.readable_by.values().any(|it| !it.variants.is_empty()));
        Admission { header, named, nodes, format, has_variants, admitted: SmallVec::new(), has_engine_free: false }
    }

    /// The version under which the admitted commands are applied.
    pub(super) fn version(&self) -> u32 {
        match self.named {
            Some(named) if self.format != LogFormat::Postcard => named.version,
            _ => self.header.command_version,
        }
    }

    /// Fails with the nodes that cannot read `command`.
    #[inline]
    pub(super) fn admit(&mut self, command: Command<'a>) -> Result<(), Vec<NodeId>> {
        let variant = if self.has_variants { variant_bytes_of(command.codec, command.bytes) } else { None };
        if !self.admitted.contains(&(command.codec, variant)) {
            self.ask_builds(command)?;
            self.has_engine_free |= self.named.is_some_and(|named| ignores_engines(named, command));
            if self.admitted.len() < ADMITTED_MAX {
                self.admitted.push((command.codec, variant));
            }
        }
        Ok(())
    }

    fn ask_builds(&self, command: Command<'_>) -> Result<(), Vec<NodeId>> {
        let named = self.named.ok_or(Vec::new())?;
        if self.format == LogFormat::Postcard {
            return Ok(());
        }
        // Without any build there is no version in force.
        if named.readable_by.is_empty() {
            return Err(Vec::new());
        }
        let unable = self.unable(named, command);
        if unable.is_empty() { Ok(()) } else { Err(unable) }
    }

    fn unable(&self, named: &Named, command: Command<'_>) -> Vec<NodeId> {
        mutant!(UnreadableApplied => return Vec::new());
        let header = self.header;
        let variant = variant_of(command.codec, command.bytes);
        // Two engines could decide differently. The nodes with the older one are named as unable.
        let engine = named.readable_by.values().map(ReadableCommands::engine).max().flatten();
        let is_free = ignores_engines(named, command);
        let reads = |readable: &ReadableCommands| {
            readable.reads(command.codec, header.command_version, variant) && (is_free || readable.engine() == engine)
        };
        // This is the usual case, and it needs no allocation.
        if named.is_everywhere && named.readable_by.values().all(reads) {
            return Vec::new();
        }
        let is_unable = |node: &NodeId| match named.readable_by.get(node) {
            Some(readable) => !reads(readable),
            None => self.nodes.get(node).is_some_and(|since| header.log_time > *since + REGISTERS_WITHIN),
        };
        let nodes: VecSet<NodeId> = self.nodes.keys().chain(named.readable_by.keys()).copied().collect();
        nodes.iter().copied().skip(usize::from(mutant!(NodeForgotten))).filter(is_unable).collect()
    }
}

/// Release 0.1.2 always compares the engines. It still decides alike, because it lists no engine-free variant. But a
/// build that lists no variant at all reads every one, so beside such a build the engines must count.
fn ignores_engines(named: &Named, command: Command<'_>) -> bool {
    is_engine_free(command.codec, command.bytes) && named.readable_by.values().all(ReadableCommands::names_variants)
}
