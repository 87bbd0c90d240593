//! The host's own replicated state: the sessions that deduplicate commands, the ids of the state machines, and
//! the *announcements* in which each node says which commands its build can read.
//!
//! Only log entries change this state, so it is equal on all nodes, and snapshots store it. The states of the machines
//! themselves are elsewhere.
//!
//! A log that release 0.1.0 began has Postcard commands and no announcements, until a later build *converts* it. See
//! [`crate::log::format`].

use std::time::Duration;

use super::session::Sessions;
use crate::base::mutants::mutant;
use crate::base::sorted::VecMap;
use crate::log::format::{Era, FORMAT_CATALOG, FORMAT_CONVERTED, FORMAT_DISK, FORMAT_ENGINE_FREE, LogFormat};
use crate::log::recovery::next_base;
use crate::machine::builds::entry::MachineEntry;
use crate::machine::builds::readable::ReadableCommands;
use crate::machine::catalog::{CATALOG, Catalog, Listed};
use crate::machine::disk::RequiredCommands;
use crate::machine::typed::fenced::CODEC_FENCED;
use crate::{Index, LogId, LogTime, MachineId, NodeId, WallTime};

/// An application registers its state machines one by one. A machine that is missing after this time is not part of its
/// build.
pub const REGISTERS_WITHIN: Duration = Duration::from_secs(10);

/// The name of the state machine that every node registers at its start, before the application registers any.
pub const BUILT_IN: &str = "slimcluster/coordination";

/// The state that is equal on all replicas after the same entries, without the machines' own states.
#[derive(Clone, Debug, Default)]
pub(in crate::machine) struct Replicated {
    pub(in crate::machine) applied: Index,
    pub(in crate::machine) sessions: Sessions,
    pub(in crate::machine) machines: VecMap<MachineId, MachineInfo>,
    pub(in crate::machine) catalog: Catalog,
    /// When each node announced the first state machine of its application.
    pub(in crate::machine) nodes: VecMap<NodeId, LogTime>,
    /// How long an earlier leader may still run its leader tasks after losing contact. It is the maximum over the
    /// leaders since the last orderly leadership transfer.
    pub(in crate::machine) tenure: Duration,
    pub(in crate::machine) format: LogFormat,
    /// The format version of the log, and the *recovery base*: the offset that keeps ids and fencing tokens rising
    /// after a disaster recovery.
    pub(in crate::machine) era: Era,
    /// An engine-free command was accepted: one whose effect does not depend on the version of SQLite or a similar
    /// library (rule 56). So release 0.1.2 cannot use the states on disk any more.
    pub(in crate::machine) has_engine_free: bool,
}

impl Replicated {
    /// Returns the machine with this name. A new machine gets `index` as its id.
    fn find_or_add_machine(&mut self, name: String, index: Index) -> &mut MachineInfo {
        let known = self.machines.iter().find(|(_, info)| info.name == name).map(|(id, _)| *id);
        self.machines
            .get_or_insert_with(known.unwrap_or(MachineId(index.0)), || MachineInfo { name, ..MachineInfo::default() })
    }

    /// Applies a machine entry of release 0.1.0. Commands are Postcard until a later build converts the log.
    pub(in crate::machine) fn name_postcard_machine(&mut self, name: String, index: Index) {
        self.find_or_add_machine(name, index);
        self.format = LogFormat::Postcard;
        // Each node must announce its build again, because only such an entry converts the log.
        self.nodes.clear();
        self.machines.values_mut().for_each(|info| info.readable_by.clear());
        self.compare_builds();
    }

    /// Applies the announcement at `index`.
    pub(in crate::machine) fn announce(&mut self, entry: MachineEntry, index: Index, log_time: LogTime) {
        let MachineEntry { name, node, readable, format } = entry;
        if self.format == LogFormat::Postcard {
            if format != Some(FORMAT_CONVERTED) {
                // Release 0.1.1 wrote this while it was halted, and 0.1.0 may have continued after it. That
                // release reads only the name.
                self.find_or_add_machine(name, index);
                return;
            }
            self.format = LogFormat::Converted { at: index };
        }
        // The check that all nodes can read a command includes a node only once it announces a machine of its
        // application. A process that crashes before it attaches one must not block the commands of the others.
        if name != BUILT_IN {
            self.nodes.get_or_insert_with(node, || log_time);
        }
        // A late announcement must neither bring a removed machine back, nor give a listed one a second id.
        let is_new = self.machines.values().all(|info| info.name != name);
        if is_new && (self.catalog.has_name(&name) || readable.as_ref().is_some_and(|it| self.is_listable(it))) {
            return self.compare_builds();
        }
        let info = self.find_or_add_machine(name, index);
        match readable {
            Some(readable) => info.readable_by.insert(node, readable),
            None => info.readable_by.remove(&node),
        };
        self.compare_builds();
    }

    /// Brings the catalog into force if it is time, and moves the machines of its kind into it. Returns those.
    pub(in crate::machine) fn adopt_machines(&mut self, salt: u64) -> Vec<(MachineId, Listed)> {
        if self.era.raised_to < FORMAT_CATALOG {
            return Vec::new();
        }
        if let Some((id, info)) = self.machines.iter_mut().find(|(_, it)| it.name == CATALOG && it.is_on_all_nodes) {
            info.is_catalog_in_force = true;
            self.catalog.id = Some(*id);
        }
        let is_adopted = |info: &MachineInfo| {
            let is_of_kind = !info.readable_by.is_empty() && info.readable_by.values().all(|it| self.is_listable(it));
            is_of_kind && !info.has_state && info.name != CATALOG
        };
        let listed = |(id, info): (&MachineId, &MachineInfo)| {
            let name = info.name.as_str().into();
            (*id, Listed { name, created: LogId::default(), salt, last_command: info.last_on_disk })
        };
        let adopted: Vec<_> = self.machines.iter().filter(|(_, info)| is_adopted(info)).map(listed).collect();
        for (id, listed) in &adopted {
            self.machines.remove(id);
            self.catalog.insert(*id, listed.clone());
        }
        adopted
    }

    /// Whether the catalog is in force, and lists the machines with this announcement.
    fn is_listable(&self, readable: &ReadableCommands) -> bool {
        let catalog = self.catalog.id.and_then(|id| self.machines.get(&id));
        catalog.is_some_and(|catalog| catalog.readable_by.values().any(|it| readable.is_listed_by(it)))
    }

    /// Whether the log knows no build. That is so at first, and after a recovery, which replaces all nodes.
    pub(in crate::machine) fn has_no_builds(&self) -> bool {
        self.machines.values().all(|info| info.readable_by.is_empty())
    }

    /// Raises the format version of the log. Call this before applying the announcement that asks for `version`. The
    /// first such entry after a recovery also sets the base of [`crate::log::recovery`].
    pub(in crate::machine) fn raise_format(&mut self, version: u32, now: WallTime) {
        self.era.raised_to = self.era.raised_to.max(version);
        if self.has_no_builds() && !mutant!(NumbersRepeated) {
            // The new base is derived from the date, so that it exceeds the ids that the lost part of the log has given
            // out.
            self.era.base = next_base(self.era.base, now);
        }
    }

    /// Forgets the sessions and announcements of all other nodes.
    pub(in crate::machine) fn keep_nodes(&mut self, is_kept: impl Fn(NodeId) -> bool) {
        self.sessions.keep_nodes(&is_kept);
        self.nodes.retain(|node, _| is_kept(*node));
        self.machines.values_mut().for_each(|info| info.readable_by.retain(|node, _| is_kept(*node)));
        self.compare_builds();
    }

    /// Computes the version in force of each machine, and whether all nodes have it. Call this after each announcement,
    /// and each change of `nodes`.
    pub(in crate::machine) fn compare_builds(&mut self) {
        for info in self.machines.values_mut() {
            info.version = info.readable_by.values().map(|readable| readable.version).min().unwrap_or_default();
            let has_all = self.nodes.keys().all(|node| info.readable_by.contains_key(node));
            info.is_on_all_nodes = has_all && !info.readable_by.is_empty();
        }
    }

    /// The nodes whose builds do not apply fenced commands (those submitted through a hold). A node renews the
    /// announcement of the built-in machine at each start, so that one decides. The others may be left over from a
    /// later build.
    pub(in crate::machine) fn nodes_without_fences(&self) -> Vec<NodeId> {
        let (built_in, others): (Vec<_>, Vec<_>) = self.machines.values().partition(|info| info.name == BUILT_IN);
        // The built-in machine comes last, so its announcement overwrites the others in `is_able`.
        let builds = others.into_iter().chain(built_in).flat_map(|info| info.readable_by.iter());
        let mut is_able = VecMap::new();
        for (node, readable) in builds {
            is_able.insert(*node, readable.codecs.contains(&CODEC_FENCED));
        }
        is_able.iter().filter(|(_, is_able)| !**is_able).map(|(node, _)| *node).collect()
    }

    /// The lowest format version that can hold a snapshot of this state.
    pub(in crate::machine) fn snapshot_version(&self) -> u32 {
        // A raised log has version 6 or later, which includes both features below.
        if self.era.is_raised() {
            self.era.raised_to
        } else if self.has_engine_free {
            FORMAT_ENGINE_FREE
        } else if self.last_on_disk_by_name().is_empty() {
            self.format.version()
        } else {
            FORMAT_DISK
        }
    }

    /// The last command of each machine on disk.
    pub(in crate::machine) fn last_on_disk_by_name(&self) -> RequiredCommands {
        let ordinary = self.machines.values().filter_map(|info| Some((info.name.clone(), info.last_on_disk?)));
        let listed = self.catalog.iter().filter_map(|(_, it)| Some((it.name.to_string(), it.last_command?)));
        ordinary.chain(listed).collect()
    }

    /// The machines with a deadline (a timer in log time). A machine is left out until all nodes have announced it,
    /// because a node without the machine could not run the deadline.
    pub(in crate::machine) fn with_deadline(&self) -> impl Iterator<Item = (MachineId, &MachineInfo, LogTime)> {
        let machines = self.machines.iter().filter(|(_, info)| info.is_on_all_nodes);
        machines.filter_map(|(id, info)| Some((*id, info, info.deadline()?)))
    }

    /// The machines whose deadlines come before an entry of this time.
    pub(in crate::machine) fn due_at(&self, log_time: LogTime) -> impl Iterator<Item = (MachineId, &MachineInfo)> {
        self.with_deadline().filter(move |(.., deadline)| *deadline <= log_time).map(|(id, info, _)| (id, info))
    }
}

/// The replicated facts about one state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::machine) struct MachineInfo {
    pub(in crate::machine) name: String,
    /// Whether a command was applied to this machine. Until then, snapshots omit the machine's state, because a node
    /// that has not registered the machine cannot write this state.
    pub(in crate::machine) has_state: bool,
    /// The last command of a machine on disk. Snapshots hold this instead of the state.
    pub(in crate::machine) last_on_disk: Option<LogId>,
    /// The commands that each node can read.
    pub(in crate::machine) readable_by: VecMap<NodeId, ReadableCommands>,
    /// The machine's deadline after its last command or `on_deadline`.
    pub(in crate::machine) deadline: Option<LogTime>,
    /// The version that was in force when the machine returned `deadline`.
    pub(in crate::machine) deadline_version: u32,
    /// The version in force: the lowest one that a node has announced.
    pub(in crate::machine) version: u32,
    /// Every node with an application has announced this machine.
    pub(in crate::machine) is_on_all_nodes: bool,
    /// This is the machine [`CATALOG`], and no node can follow the log without it any more.
    pub(in crate::machine) is_catalog_in_force: bool,
}

impl MachineInfo {
    /// Whether a command was applied to this machine.
    pub(in crate::machine) fn is_used(&self) -> bool {
        self.has_state || self.last_on_disk.is_some() || self.is_catalog_in_force
    }

    /// The announcement that `node` has made itself. A *stand-in*, which the leader wrote on behalf of a node with an
    /// incompatible build, does not count.
    pub(in crate::machine) fn build_of(&self, node: NodeId) -> Option<&ReadableCommands> {
        self.readable_by.get(&node).filter(|readable| !readable.is_stand_in())
    }

    /// Notes that the machine has changed under `version`, and has this deadline now.
    pub(in crate::machine) fn note_change(&mut self, version: u32, deadline: Option<LogTime>) {
        self.has_state = true;
        self.deadline = deadline;
        self.deadline_version = version;
    }

    /// The deadline to wait for. After a change of the version it is due at once, so that the host asks the machine
    /// again: the new version may have another deadline.
    fn deadline(&self) -> Option<LogTime> {
        if self.has_state && self.deadline_version != self.version { Some(LogTime(0)) } else { self.deadline }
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
