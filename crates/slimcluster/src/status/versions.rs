//! Tracks the versions of the state machines on all nodes, so that the status can say whether a rolling upgrade can
//! still be rolled back.
//!
//! Each node announces the `VERSION` of its state machines in the log. The lowest one is *in force*: all nodes apply
//! commands under it. A rollback is safe until a higher version has written data, in a command or in a snapshot.
//!
//! The core's `Versions` describes one machine as the log knows it: the version on each node, the variants of the
//! commands that each node can read, and whether a command was ever applied to it (`is_used`).

use std::collections::{HashMap, HashSet};
use std::fmt;

use slimcluster_core::NodeId;
use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::machine::Versions;

/// The [versions](crate::StateMachine::VERSION) of one state machine on all nodes. `Display` says in one sentence
/// whether you can go back to the old build.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MachineVersions {
    /// The name of the state machine.
    pub name: String,
    /// The version under which commands are applied: the lowest one of all nodes.
    pub in_force: u32,
    /// A build with a lower version cannot run the machine. This is above `in_force` if a node went back too late, or
    /// if this node had to save its state during the deployment.
    pub lowest_usable: u32,
    /// Whether the nodes differ, and all of them may still return to the version in force, or to a build without this
    /// machine.
    pub can_go_back: bool,
    /// The voters and learners, sorted by name. A stopped node counts until it is removed.
    pub nodes: Vec<NodeVersion>,
}

/// The version of a state machine in the build of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeVersion {
    /// The id of the node.
    pub id: NodeId,
    /// The name of the node.
    pub name: String,
    /// The version. `None` if the node has not attached this machine.
    pub version: Option<u32>,
}

impl fmt::Display for MachineVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MachineVersions { in_force, lowest_usable, .. } = *self;
        let newest = self.nodes.iter().filter_map(|node| node.version).max().unwrap_or(in_force);
        let below = |version: u32| {
            let nodes = self.nodes.iter().filter(|node| node.version.is_none_or(|own| own < version));
            nodes.map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
        };
        // No version is below 0, so these are the nodes without the machine.
        let lacking = below(0);
        write!(f, "version {in_force} is in force")?;
        if lowest_usable > in_force {
            let old = below(lowest_usable);
            write!(f, ", but version {lowest_usable} has written data: you cannot go back, so upgrade {old}")
        } else if !lacking.is_empty() && self.can_go_back {
            write!(f, ", and the machine is missing on {lacking}: you can still go back, until it is used")
        } else if !lacking.is_empty() {
            write!(f, ", and the machine is in use: you cannot go back, so upgrade {lacking}")
        } else if self.can_go_back {
            write!(
                f,
                ": you can still go back, until version {newest} also runs on {}",
                below(in_force.saturating_add(1))
            )
        } else if in_force > 1 {
            write!(f, " on all nodes: you cannot go back to a lower version")
        } else {
            write!(f, " on all nodes")
        }
    }
}

/// The versions as this node knows them, from its applied log and from its snapshots.
#[derive(Default)]
pub(crate) struct KnownVersions {
    /// The versions in the log, each with the highest version that this node has seen write data.
    in_log: Vec<(Versions, u32)>,
    /// The machines in the loaded snapshot. The node cannot use the snapshot before they are attached. After a
    /// recovery, the log does not name them.
    pub in_snapshot: Vec<Versions>,
    /// This node's version of each machine in the snapshot that it loaded at its start. That version may have written
    /// the snapshot.
    saved: HashMap<String, u32>,
}

impl KnownVersions {
    /// Takes the versions from the applied log. Returns whether anything has changed.
    pub fn update(&mut self, machines: Vec<Versions>) -> bool {
        let in_log: HashMap<&str, u32> =
            self.in_log.iter().map(|(before, written)| (before.name.as_str(), before.in_force.max(*written))).collect();
        let with_written = |now: Versions| {
            // The version in force falls if a node goes back too late. The data of the higher version stays.
            let written = if now.is_used { in_log.get(now.name.as_str()).copied().unwrap_or(0) } else { 0 };
            let saved = self.saved.get(&now.name).copied().unwrap_or(0);
            (now, written.max(saved))
        };
        let known: Vec<_> = machines.into_iter().map(with_written).collect();
        std::mem::replace(&mut self.in_log, known) != self.in_log
    }

    /// Notes the machines of a snapshot that the node `own` has loaded or received. Returns whether they are new.
    pub fn note_loaded(&mut self, own: NodeId, machines: Vec<Versions>) -> bool {
        // A later snapshot comes from the leader. An earlier process of this node has probably written the first one.
        if self.in_log.is_empty() {
            let saved = |machine: &Versions| Some((machine.name.clone(), version_on(machine, own)?));
            self.saved = machines.iter().filter(|machine| machine.is_used).filter_map(saved).collect();
        }
        std::mem::replace(&mut self.in_snapshot, machines) != self.in_snapshot
    }

    /// Notes that the build of the node `own` saves its state. Returns whether anything has changed.
    pub fn note_snapshot(&mut self, own: NodeId) -> bool {
        let mut has_changed = false;
        for (versions, written) in self.in_log.iter_mut().filter(|(versions, _)| versions.is_used) {
            let version = version_on(versions, own);
            // Record this build's version if it is higher than any that has written data so far.
            if let Some(version) = version.filter(|version| *version > versions.in_force.max(*written)) {
                *written = version;
                has_changed = true;
            }
        }
        has_changed
    }

    pub fn of(&self, machine: &str) -> Option<&Versions> {
        self.in_log.iter().map(|(versions, _)| versions).find(|versions| versions.name == machine)
    }

    /// Whether the log or the snapshot has this machine.
    pub fn has_machine(&self, machine: &str) -> bool {
        self.of(machine).is_some() || self.in_snapshot.iter().any(|known| known.name == machine)
    }

    /// The names of the machines for which some node lists this command variant.
    pub fn names_with(&self, variant: &str) -> Vec<String> {
        let has_it = |machine: &&Versions| machine.variants.iter().flat_map(|(_, all)| all).any(|it| it == variant);
        // Add the machines that only the snapshot knows.
        let in_log: HashSet<&String> = self.in_log.iter().map(|(machine, _)| &machine.name).collect();
        let stored = self.in_snapshot.iter().filter(|machine| machine.is_used && !in_log.contains(&machine.name));
        self.in_log.iter().map(|(machine, _)| machine).chain(stored).filter(has_it).map(|it| it.name.clone()).collect()
    }

    /// The machines, sorted by name.
    pub fn show(&self, configuration: &Configuration) -> Vec<MachineVersions> {
        let node = |(id, version): (NodeId, Option<u32>)| {
            let name = configuration.get(id).map_or_else(|| id.to_string(), |node| node.name.clone());
            NodeVersion { id, name, version }
        };
        let machine = |(Versions { name, in_force, is_used, nodes, .. }, written): &(Versions, u32)| {
            // The log lists only the nodes that have attached some machine.
            let is_listed = |id: NodeId| nodes.iter().any(|(listed, _)| *listed == id);
            let others = configuration.nodes().iter().filter(|node| !is_listed(node.id)).map(|node| (node.id, None));
            let mut nodes: Vec<NodeVersion> = nodes.iter().copied().chain(others).map(node).collect();
            nodes.sort_by(|a, b| a.name.cmp(&b.name));
            // If some node lacks the machine, a rollback removes it, which is safe only while it is unused. Otherwise
            // there must be a newer build to roll back, and it must not have written data.
            let can_go_back = match nodes.iter().any(|node| node.version.is_none()) {
                true => !is_used,
                false => written <= in_force && nodes.iter().any(|node| node.version > Some(*in_force)),
            };
            let lowest_usable = *in_force.max(written);
            MachineVersions { name: name.clone(), in_force: *in_force, lowest_usable, can_go_back, nodes }
        };
        let mut machines: Vec<MachineVersions> = self.in_log.iter().map(machine).collect();
        machines.sort_by(|a, b| a.name.cmp(&b.name));
        machines
    }
}

fn version_on(machine: &Versions, node: NodeId) -> Option<u32> {
    machine.nodes.iter().find(|(id, _)| *id == node).and_then(|(_, version)| *version)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The log states these versions of the nodes 1 and 2. A 0 stands for a build without the machine.
    fn update(known: &mut KnownVersions, is_used: bool, versions: [u32; 2]) {
        known.update(machines(is_used, versions));
    }

    fn machines(is_used: bool, versions: [u32; 2]) -> Vec<Versions> {
        let nodes: Vec<_> = (1..).map(NodeId).zip(versions.map(|version| (version > 0).then_some(version))).collect();
        let in_force = nodes.iter().filter_map(|(_, version)| *version).min().unwrap();
        vec![Versions { name: "m".to_owned(), in_force, is_used, nodes, variants: Vec::new() }]
    }

    fn verdict(known: &KnownVersions) -> (bool, String) {
        let machine = known.show(&Configuration::default()).remove(0);
        (machine.can_go_back, machine.to_string().replace(&NodeId(2).to_string(), "n2"))
    }

    #[test]
    fn one_can_go_back_until_the_last_node_has_the_new_version() {
        let mut known = KnownVersions::default();
        for (versions, can_go_back, text) in [
            ([1, 1], false, "version 1 is in force on all nodes"),
            ([2, 1], true, "version 1 is in force: you can still go back, until version 2 also runs on n2"),
            ([2, 2], false, "version 2 is in force on all nodes: you cannot go back to a lower version"),
            ([2, 1], false, "version 1 is in force, but version 2 has written data: you cannot go back, so upgrade n2"),
        ] {
            update(&mut known, true, versions);
            assert_eq!(verdict(&known), (can_go_back, text.to_owned()));
        }
    }

    #[test]
    fn a_state_that_the_new_build_has_saved_ends_the_way_back() {
        let mut known = KnownVersions::default();
        update(&mut known, true, [2, 1]);
        assert!(!known.note_snapshot(NodeId(2)) && verdict(&known).0);
        assert!(known.note_snapshot(NodeId(1)));
        update(&mut known, true, [2, 1]);
        assert!(!verdict(&known).0);
    }

    #[test]
    fn a_restart_does_not_bring_the_way_back_again() {
        for (in_snapshot, can_go_back) in [([1, 1], true), ([1, 2], true), ([2, 1], false), ([2, 2], false)] {
            let mut known = KnownVersions::default();
            known.note_loaded(NodeId(1), machines(true, in_snapshot));
            update(&mut known, true, [2, 1]);
            assert_eq!(verdict(&known).0, can_go_back, "{in_snapshot:?}");
        }
    }

    #[test]
    fn a_new_machine_may_go_until_it_is_used() {
        let mut known = KnownVersions::default();
        update(&mut known, false, [1, 0]);
        let text = "version 1 is in force, and the machine is missing on n2: you can still go back, until it is used";
        assert_eq!(verdict(&known), (true, text.to_owned()));
        update(&mut known, true, [1, 0]);
        let text = "version 1 is in force, and the machine is in use: you cannot go back, so upgrade n2";
        assert_eq!(verdict(&known), (false, text.to_owned()));
    }
}
