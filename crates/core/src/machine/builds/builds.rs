//! Tracks which build each node runs, and keeps a node with an incompatible build from blocking the others (rule 57).
//!
//! Each node *announces* in the log which commands of a state machine it can read. A command is refused while some node
//! cannot read it. That is right during a rolling upgrade, which ends. But two kinds of nodes would block commands
//! forever: a node that runs a different program, and a node that was downgraded although the log already has commands
//! that it cannot read. Such a node is called *incompatible*. In detail, that is a node that:
//!
//! * lacks a state machine that is in use, which means that one of its commands has been applied;
//! * cannot read commands that are already in the log;
//! * has no state machine in common with most voting nodes, such as a standalone `slimcluster agent` that was given the
//!   addresses of the wrong cluster;
//! * joined the cluster without a state machine that all voting nodes have; or
//! * took part in the cluster's first start (bootstrap) without a state machine that most of the initial nodes had.
//!
//! The leader writes a *stand-in* for an incompatible node: an announcement on its behalf, copied from another node.
//! The incompatible node then appears able to read the commands, so the nodes of every release accept them. Only the
//! incompatible node stops applying.
//!
//! [`Builds`] also answers two related questions: whether the first command of a state machine must wait for a node,
//! and whether all nodes can read a higher format version of the log.

use super::entry::MachineEntry;
use super::readable::MARK_CATALOG;
use super::readable::{MARK_RAISED, ReadableCommands};
use super::usage::CommandUsage;
use super::versions::Versions;
use crate::base::sorted::VecMap;
use crate::log::format::FORMAT_CATALOG;
use crate::log::format::{Era, FORMAT_COMPACTED, FORMAT_HUMAN_READABLE, FORMAT_SECRETS};
use crate::machine::encoding::codec::CODEC_HUMAN_READABLE;
use crate::machine::host::replicated::{BUILT_IN, MachineInfo, REGISTERS_WITHIN};
use crate::{LogTime, MachineId, NodeId};

/// The names of the library's own state machines begin with this.
pub const LIBRARY: &str = "slimcluster/";

/// The join time of the nodes that formed the cluster.
pub(in crate::machine) const FOUNDERS_JOIN_TIME: LogTime = LogTime(0);

/// The builds of all nodes, as the applied log states them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Builds {
    /// The versions of the application's state machines on each node.
    pub versions: Vec<Versions>,
    /// The nodes that cannot apply fenced commands, which are those that are submitted through a hold.
    pub without_fences: Vec<NodeId>,
    /// This node has an on-disk state machine, which must know how far the log is durable.
    pub has_disks: bool,
    /// The format version and the recovery base of the log.
    pub era: Era,
    /// No node has announced anything since the founding or the last recovery.
    pub(crate) is_empty: bool,
    pub(in crate::machine) nodes: Vec<KnownNode>,
    /// The built-in state machine, which every node has.
    pub(in crate::machine) built_in: MachineInfo,
    /// All other machines.
    pub(in crate::machine) machines: Vec<MachineBuilds>,
}

/// A voter or a learner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::machine) struct KnownNode {
    pub(in crate::machine) id: NodeId,
    pub(in crate::machine) name: String,
    pub(in crate::machine) is_voter: bool,
    /// The node has announced a machine of its application, so the check of each command includes its build.
    pub(in crate::machine) is_counted: bool,
    /// The log time at which the node joined. It is `None` if this process has not applied that entry, or if the node
    /// has since withdrawn the announcement of a machine.
    pub(in crate::machine) joined_at: Option<LogTime>,
}

/// One state machine, with the announcements of all nodes and the kinds of commands that it has recently applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::machine) struct MachineBuilds {
    pub(in crate::machine) id: MachineId,
    pub(in crate::machine) info: MachineInfo,
    pub(in crate::machine) usage: CommandUsage,
    /// The application of this node has the machine.
    pub(in crate::machine) is_registered: bool,
}

/// Finding incompatible nodes, and writing their stand-ins.
impl Builds {
    /// The entries that the leader must write, so that each incompatible node has an up-to-date stand-in and no other
    /// node has one.
    pub(crate) fn corrections(&self) -> Vec<MachineEntry> {
        let mut entries = Vec::new();
        for machine in &self.machines {
            for node in self.nodes.iter().filter(|node| node.is_counted).map(|node| node.id) {
                // This is `None` while a stand-in replaces the node's announcement.
                let own_announcement = machine.info.build_of(node);
                let readable = self.stand_in(machine, node, own_announcement).or_else(|| own_announcement.cloned());
                if readable.as_ref() != machine.info.readable_by.get(&node) {
                    entries.push(MachineEntry { name: machine.info.name.clone(), node, readable, format: None });
                }
            }
        }
        entries
    }

    /// The stand-in that the leader writes instead of `entry`, if that announcement would block the other nodes.
    pub(crate) fn replacement(&self, entry: &MachineEntry) -> Option<MachineEntry> {
        let stand_in = self.stand_in(self.machine(&entry.name)?, entry.node, entry.readable.as_ref())?;
        Some(MachineEntry { readable: Some(stand_in), ..entry.clone() })
    }

    /// The announcement or stand-in that `entry` would replace.
    pub(crate) fn before(&self, entry: &MachineEntry) -> Option<&ReadableCommands> {
        self.machine(&entry.name)?.info.readable_by.get(&entry.node)
    }

    /// The name of each node with a stand-in, and that of the machine.
    pub(crate) fn stand_ins(&self) -> impl Iterator<Item = (&str, &str)> {
        self.nodes.iter().filter_map(|node| {
            let machine = self.machines.iter().find(|machine| machine.has_stand_in(node.id))?;
            Some((node.name.as_str(), machine.info.name.as_str()))
        })
    }

    /// The stand-in for `node`, whose own announcement for `machine` is `build`. Returns `None` if the node is not
    /// incompatible, or if no other node has a suitable announcement to copy.
    fn stand_in(
        &self,
        machine: &MachineBuilds,
        node: NodeId,
        build: Option<&ReadableCommands>,
    ) -> Option<ReadableCommands> {
        let is_odd = match build {
            // The node was downgraded: it cannot read some kind of command that the log still has.
            Some(build) => !machine.usage.is_read_by(build),
            // If this node lacks the machine too, the program may have dropped it.
            None if machine.info.is_used() => machine.is_registered || machine.has_stand_in(node),
            None => self.lacks_unused_machine(machine, node),
        };
        if !is_odd {
            return None;
        }
        // Copy the highest version that can read all recently applied commands.
        let others = self.nodes().filter(|other| *other != node);
        let candidates = others.filter_map(|other| machine.info.build_of(other));
        let model = candidates.filter(|model| machine.usage.is_read_by(model)).max_by_key(|model| model.version)?;
        Some(model.to_stand_in())
    }

    /// Whether `node` is incompatible because it lacks a machine that has had no command yet. Most voters must have the
    /// machine, and a rolling upgrade must not explain the difference.
    fn lacks_unused_machine(&self, machine: &MachineBuilds, node: NodeId) -> bool {
        let has_it = |other: NodeId| other != node && machine.is_on(other);
        let joined_at = self.nodes.iter().find(|known| known.id == node).and_then(|known| known.joined_at);
        // The node joined after the machine was first announced, or only shortly before.
        let is_new = joined_at.zip(machine.usage.known_since).is_some_and(|(at, since)| at + REGISTERS_WITHIN >= since);
        // The founders of a cluster all start with one build, so a founder without the machine is incompatible. A later
        // node is incompatible only if all voters have the machine, because an old build may join during a rolling
        // upgrade.
        let is_founder = joined_at == Some(FOUNDERS_JOIN_TIME) && self.has_machines(node);
        let came_without_it = is_new && !machine.is_on(node) && (is_founder || self.voters().all(has_it));
        // A node that has a stand-in already stays incompatible for as long as most voters have the machine.
        self.is_majority(has_it) && (machine.has_stand_in(node) || came_without_it || self.runs_another_program(node))
    }

    /// Whether `node` cannot apply the log, according to its announcements: it lacks a machine that is in use, cannot
    /// read the format, or runs a different program. This is also true of a new node until it has caught up and
    /// announced its build.
    pub(crate) fn cannot_follow(&self, node: NodeId) -> bool {
        let is_needed = |machine: &&MachineBuilds| machine.is_registered && machine.info.is_used();
        let lacks_machine = self.machines.iter().filter(is_needed).any(|machine| !machine.is_on(node));
        // The format says nothing about a node while no node has announced its build, as right after a recovery.
        // The log is raised if it has format version 6 or later.
        let needs_new_format = self.era.is_raised() && !self.built_in.readable_by.is_empty();
        let lacks_format = needs_new_format && !self.reads_format(node, self.era.raised_to);
        lacks_machine || lacks_format || self.runs_another_program(node)
    }

    /// Whether the program of `node` is still unknown, although most voters have announced theirs.
    pub(crate) fn is_unannounced(&self, node: NodeId) -> bool {
        self.built_in.build_of(node).is_none()
            && !self.has_machines(node)
            && self.is_majority(|voter| self.has_machines(voter))
    }

    /// Whether `node` has announced any machine besides the built-in one.
    fn has_machines(&self, node: NodeId) -> bool {
        self.machines.iter().any(|machine| machine.is_on(node))
    }

    /// Whether `node` has state machines, and most voters have only other ones.
    fn runs_another_program(&self, node: NodeId) -> bool {
        let shares = |other: NodeId| self.machines.iter().any(|machine| machine.is_on(node) && machine.is_on(other));
        self.has_machines(node) && self.is_majority(|voter| self.has_machines(voter) && !shares(voter))
    }

    fn machine(&self, name: &str) -> Option<&MachineBuilds> {
        self.machines.iter().find(|machine| machine.info.name == name)
    }

    fn is_majority(&self, belongs: impl Fn(NodeId) -> bool) -> bool {
        2 * self.voters().filter(|voter| belongs(*voter)).count() > self.voters().count()
    }

    fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(|node| node.is_voter).map(|node| node.id)
    }

    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().map(|node| node.id)
    }
}

/// The first command of a machine, and the first use of a format version.
impl Builds {
    /// The machines whose first command the node `own` must hold back, each with the nodes that would halt at that
    /// command.
    ///
    /// The check of each command (`admission.rs`) ignores a node that has just started or has no machine, because nodes
    /// attach their machines at different times. The first command of a machine could halt such a node. So it waits if
    /// the machine belongs to the library, if no voter has the machine, or if `own` runs a different program.
    pub(crate) fn awaited_by(&self, own: NodeId) -> VecMap<MachineId, Vec<NodeId>> {
        let is_held_back = |machine: &&MachineBuilds| {
            let is_on_no_voter = !self.voters().any(|voter| machine.is_on(voter));
            !machine.info.is_used()
                && (machine.info.name.starts_with(LIBRARY) || is_on_no_voter || self.runs_another_program(own))
        };
        let awaited = |machine: &MachineBuilds| {
            // A node that is incompatible, or that cannot apply the log anyway, is not waited for.
            let would_stop = |node: &NodeId| {
                !machine.is_on(*node) && !self.lacks_unused_machine(machine, *node) && !self.cannot_follow(*node)
            };
            (machine.id, self.nodes().filter(would_stop).collect())
        };
        self.machines.iter().filter(is_held_back).map(awaited).collect()
    }

    /// Whether `node` is a voter that has announced its build. Such a node may be down only for a restart.
    pub(crate) fn is_known_voter(&self, node: NodeId) -> bool {
        self.voters().any(|voter| voter == node) && self.built_in.build_of(node).is_some()
    }

    /// The nodes that can apply the log now, but cannot read this format version.
    pub fn without_format(&self, version: u32) -> Vec<NodeId> {
        self.nodes().filter(|node| !self.reads_format(*node, version) && !self.cannot_follow(*node)).collect()
    }

    /// Whether `node` has announced that it reads this format version, which is 6 or higher. An announcement has no
    /// field for that. So the codec list of the built-in machine has a marker for version 6 (`MARK_RAISED`), and
    /// others for the versions 8 and 10.
    fn reads_format(&self, node: NodeId, version: u32) -> bool {
        let Some(build) = self.built_in.build_of(node) else { return false };
        // The builds that read version 7 or 9 are those that know its command.
        let knows = |command: &str| build.variants.iter().any(|variant| variant == command);
        build.codecs.contains(&MARK_RAISED)
            && (version < FORMAT_SECRETS || knows("KeepSecret"))
            && (version < FORMAT_HUMAN_READABLE || build.codecs.contains(&CODEC_HUMAN_READABLE))
            && (version < FORMAT_COMPACTED || knows("Compact"))
            && (version < FORMAT_CATALOG || build.codecs.contains(&MARK_CATALOG))
    }

    /// The entry by which `own` raises the log to `version`. Returns `None` if that is needless or too early.
    pub(crate) fn raising_entry(&self, own: NodeId, version: u32) -> Option<MachineEntry> {
        if self.era.raised_to >= version || !self.without_format(version).is_empty() {
            return None;
        }
        // The entry repeats this node's announcement of the built-in machine, and changes only `format`.
        let readable = Some(self.built_in.build_of(own)?.clone());
        Some(MachineEntry { name: BUILT_IN.to_owned(), node: own, readable, format: Some(version) })
    }
}

impl MachineBuilds {
    /// Whether `node` has announced this machine itself. A stand-in does not count.
    fn is_on(&self, node: NodeId) -> bool {
        self.info.build_of(node).is_some()
    }

    fn has_stand_in(&self, node: NodeId) -> bool {
        self.info.readable_by.get(&node).is_some_and(ReadableCommands::is_stand_in)
    }
}

#[cfg(test)]
mod tests;
