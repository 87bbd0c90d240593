//! The versions of the application's state machines, for operators who watch a deployment.
//!
//! A node "with an application" has announced at least one state machine besides the library's built-in one.

use crate::NodeId;
use crate::base::sorted::VecSet;
use crate::machine::host::replicated::{BUILT_IN, MachineInfo, Replicated};

/// The versions of one state machine, as the applied log states them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versions {
    pub name: String,
    /// The lowest version of all nodes.
    pub in_force: u32,
    /// Whether a command was applied to the machine.
    pub is_used: bool,
    /// The version of each node with an application. `None` if its build lacks the machine, or is too old for it.
    pub nodes: Vec<(NodeId, Option<u32>)>,
    /// The variants of the command enum that each node has announced as readable. For a node with an incompatible
    /// build, the leader may have announced them on its behalf.
    pub variants: Vec<(NodeId, Vec<String>)>,
}

impl Versions {
    /// The nodes with an application whose builds lack the machine, or do not list `variant`.
    pub fn nodes_without(&self, variant: &str) -> Vec<NodeId> {
        let names_of = |node: NodeId| self.variants.iter().filter(move |(of, _)| *of == node).flat_map(|(_, all)| all);
        self.nodes.iter().map(|(node, _)| *node).filter(|node| names_of(*node).all(|name| name != variant)).collect()
    }
}

impl Replicated {
    /// Leaves out the built-in machine, and those that no node has any more.
    pub(in crate::machine) fn versions(&self) -> Vec<Versions> {
        let versions = |info: &MachineInfo| {
            let nodes: VecSet<NodeId> = self.nodes.keys().chain(info.readable_by.keys()).copied().collect();
            let version = |node: &NodeId| (*node, info.build_of(*node).map(|readable| readable.version));
            let nodes = nodes.iter().map(version).collect();
            let is_used = info.is_used();
            let variants = info.readable_by.iter().map(|(node, build)| (*node, build.variants.clone())).collect();
            Versions { name: info.name.clone(), in_force: info.version, is_used, nodes, variants }
        };
        let is_shown = |info: &&MachineInfo| info.name != BUILT_IN && !info.readable_by.is_empty();
        self.machines.values().filter(is_shown).map(versions).collect()
    }
}
