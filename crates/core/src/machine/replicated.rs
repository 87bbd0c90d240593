//! The state that the log gives every replica: sessions, the names of machines, and what each build can read.

use std::time::Duration;

use super::disk::Needs;
use super::entry::MachineEntry;
use super::fenced::CODEC_FENCED;
use super::readable::ReadableCommands;
use super::session::Sessions;
use crate::format::{Era, FORMAT_CONVERTED, FORMAT_DISK, FORMAT_ENGINE_FREE, LogFormat};
use crate::mutants::mutant;
use crate::recovery::next_base;
use crate::sorted::VecMap;
use crate::{Index, LogId, LogTime, MachineId, NodeId, WallTime};

/// An application registers its state machines one by one. A machine that is missing after this time is not part of its
/// build.
pub const REGISTERS_WITHIN: Duration = Duration::from_secs(10);

/// The name of the state machine that every node registers at its start, before the application registers any.
pub const BUILT_IN: &str = "slimcluster/coordination";

/// The state that is equal on all replicas after the same entries, without the machines' own states.
#[derive(Clone, Debug, Default)]
pub(super) struct Replicated {
    pub(super) applied: Index,
    pub(super) sessions: Sessions,
    pub(super) machines: VecMap<MachineId, Named>,
    /// When each node announced the first state machine of its application.
    pub(super) nodes: VecMap<NodeId, LogTime>,
    /// The longest tenure of the leaders since the last one that ended its tenure in order.
    pub(super) tenure: Duration,
    pub(super) format: LogFormat,
    pub(super) era: Era,
    /// An engine-free command was admitted, so release 0.1.2 cannot use the states on disk any more.
    pub(super) has_engine_free: bool,
}

impl Replicated {
    /// The entry at `index` gives the machine its id, unless it has one.
    fn name(&mut self, name: String, index: Index) -> &mut Named {
        let known = self.machines.iter().find(|(_, named)| named.name == name).map(|(id, _)| *id);
        self.machines.get_or_insert_with(known.unwrap_or(MachineId(index.0)), || Named { name, ..Named::default() })
    }

    /// Applies a machine entry of release 0.1.0. Commands are Postcard until a later build converts the log.
    pub(super) fn name_postcard_machine(&mut self, name: String, index: Index) {
        self.name(name, index);
        self.format = LogFormat::Postcard;
        // Each node must announce its build again, because only such an entry converts the log.
        self.nodes.clear();
        self.machines.values_mut().for_each(|named| named.readable_by.clear());
        self.compare_builds();
    }

    pub(super) fn announce(&mut self, entry: MachineEntry, index: Index, log_time: LogTime) {
        let MachineEntry { name, node, readable, format } = entry;
        if self.format == LogFormat::Postcard {
            if format != Some(FORMAT_CONVERTED) {
                // Release 0.1.1 wrote this while it was halted, and 0.1.0 may have continued after it. That
                // release reads only the name.
                self.name(name, index);
                return;
            }
            self.format = LogFormat::Converted { at: index };
        }
        // A process may crash before it attaches the state machines of its application. It must not stop the others.
        if name != BUILT_IN {
            self.nodes.get_or_insert_with(node, || log_time);
        }
        let named = self.name(name, index);
        match readable {
            Some(readable) => named.readable_by.insert(node, readable),
            None => named.readable_by.remove(&node),
        };
        self.compare_builds();
    }

    /// Whether the log knows no build. That is so at first, and after a recovery, which replaces all nodes.
    pub(super) fn has_no_builds(&self) -> bool {
        self.machines.values().all(|named| named.readable_by.is_empty())
    }

    /// Call this before the announcement that asks for `version`. The first one after a recovery also sets the base.
    pub(super) fn raise_format(&mut self, version: u32, now: WallTime) {
        self.era.raised_to = self.era.raised_to.max(version);
        if self.has_no_builds() && !mutant!(NumbersRepeated) {
            self.era.base = next_base(self.era.base, now);
        }
    }

    pub(super) fn keep_nodes(&mut self, is_kept: impl Fn(NodeId) -> bool) {
        self.sessions.keep_nodes(&is_kept);
        self.nodes.retain(|node, _| is_kept(*node));
        self.machines.values_mut().for_each(|named| named.readable_by.retain(|node, _| is_kept(*node)));
        self.compare_builds();
    }

    /// Finds out what all nodes have in common. Call this after each announcement, and each change of `nodes`.
    pub(super) fn compare_builds(&mut self) {
        for named in self.machines.values_mut() {
            named.version = named.readable_by.values().map(|readable| readable.version).min().unwrap_or_default();
            let has_all = self.nodes.keys().all(|node| named.readable_by.contains_key(node));
            named.is_everywhere = has_all && !named.readable_by.is_empty();
        }
    }

    /// The nodes whose builds do not apply fenced commands. A node renews the announcement of the built-in machine at
    /// each start, so that one decides. The others may be left over from a later build.
    pub(super) fn nodes_without_fences(&self) -> Vec<NodeId> {
        let (built_in, others): (Vec<_>, Vec<_>) = self.machines.values().partition(|named| named.name == BUILT_IN);
        let builds = others.into_iter().chain(built_in).flat_map(|named| named.readable_by.iter());
        let mut is_able = VecMap::new();
        for (node, readable) in builds {
            is_able.insert(*node, readable.codecs.contains(&CODEC_FENCED));
        }
        is_able.iter().filter(|(_, is_able)| !**is_able).map(|(node, _)| *node).collect()
    }

    /// The lowest format version that can hold a snapshot of this state.
    pub(super) fn snapshot_version(&self) -> u32 {
        if self.era.is_raised() {
            self.era.raised_to
        } else if self.has_engine_free {
            FORMAT_ENGINE_FREE
        } else if self.needs_on_disk().is_empty() {
            self.format.version()
        } else {
            FORMAT_DISK
        }
    }

    pub(super) fn needs_on_disk(&self) -> Needs {
        self.machines.values().filter_map(|named| Some((named.name.clone(), named.last_on_disk?))).collect()
    }

    /// The machines with a deadline. It does not pass while a node has not announced the machine, because that node
    /// could not follow.
    pub(super) fn with_deadline(&self) -> impl Iterator<Item = (MachineId, &Named, LogTime)> {
        let machines = self.machines.iter().filter(|(_, named)| named.is_everywhere);
        machines.filter_map(|(id, named)| Some((*id, named, named.deadline()?)))
    }

    /// The machines whose deadlines come before an entry of this time.
    pub(super) fn due_at(&self, log_time: LogTime) -> impl Iterator<Item = (MachineId, &Named)> {
        self.with_deadline().filter(move |(.., deadline)| *deadline <= log_time).map(|(id, named, _)| (id, named))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Named {
    pub(super) name: String,
    /// Whether a command was applied to this machine. Until then, snapshots omit the machine's state, because a node
    /// that has not registered the machine cannot write this state.
    pub(super) touched: bool,
    /// The last command of a machine on disk. Snapshots hold this instead of the state.
    pub(super) last_on_disk: Option<LogId>,
    /// The commands that each node can read.
    pub(super) readable_by: VecMap<NodeId, ReadableCommands>,
    /// The machine's deadline after its last entry, and the version that was then in force.
    pub(super) deadline: Option<LogTime>,
    pub(super) asked_by: u32,
    /// The version that is in force: all nodes know it.
    pub(super) version: u32,
    /// Every node with an application has announced this machine.
    pub(super) is_everywhere: bool,
}

impl Named {
    pub(super) fn is_used(&self) -> bool {
        self.touched || self.last_on_disk.is_some()
    }

    /// The announcement that `node` has made itself.
    pub(super) fn build_of(&self, node: NodeId) -> Option<&ReadableCommands> {
        self.readable_by.get(&node).filter(|readable| !readable.is_stand_in())
    }

    /// Notes that the machine has changed under `version`, and has this deadline now.
    pub(super) fn note_change(&mut self, version: u32, deadline: Option<LogTime>) {
        self.touched = true;
        self.deadline = deadline;
        self.asked_by = version;
    }

    /// Another version may have another deadline, so the machine must be asked again immediately.
    fn deadline(&self) -> Option<LogTime> {
        if self.touched && self.asked_by != self.version { Some(LogTime(0)) } else { self.deadline }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_built_in_machine_tells_which_nodes_cannot_apply_fenced_commands() {
        let mut replicated = Replicated::default();
        let mut announce = |index, node, name: &str, codecs: &[u8]| {
            let readable = Some(ReadableCommands { codecs: codecs.to_vec(), ..ReadableCommands::default() });
            let entry = MachineEntry { name: name.to_owned(), node: NodeId(node), readable, format: None };
            replicated.announce(entry, Index(index), LogTime(0));
            replicated.nodes_without_fences()
        };
        assert_eq!(announce(2, 1, BUILT_IN, &[]), [NodeId(1)]);
        assert_eq!(announce(3, 2, "orders", &[CODEC_FENCED]), [NodeId(1)]);
        assert_eq!(announce(4, 1, BUILT_IN, &[CODEC_FENCED]), []);
        assert_eq!(announce(5, 2, BUILT_IN, &[]), [NodeId(2)], "it has gone back to an old build");
    }
}
