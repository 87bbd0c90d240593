//! Formats the state of a rolling upgrade for `slimcluster status` and `members`: the build and release of each node,
//! and the versions of their state machines.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::text::printable;

/// Above this many nodes with one build, a line shows their number instead of their names.
const NAMED_MAX: usize = 5;

/// The versions of one state machine, from `GET /cluster`.
#[derive(Debug, Deserialize)]
pub struct MachineView {
    name: String,
    /// The version that the cluster uses.
    in_force: u32,
    /// The lowest version that can still read the data.
    lowest_usable: u32,
    /// A sentence that says whether a downgrade is possible.
    text: String,
    nodes: Vec<NodeVersion>,
}

#[derive(Debug, Deserialize)]
struct NodeVersion {
    id: String,
    version: Option<u32>,
}

impl MachineView {
    /// Returns the view of this state machine with the highest `lowest_usable`. The nodes' views differ, because only a
    /// node itself knows that it has saved a state of the new version.
    pub fn strictest<'a>(&'a self, others: impl Iterator<Item = &'a MachineView>) -> &'a MachineView {
        let same = others.filter(|other| other.name == self.name);
        same.fold(self, |known, other| if other.lowest_usable > known.lowest_usable { other } else { known })
    }
}

/// One line with the members of each build. It is empty if no member names its build.
pub fn builds<'a>(members: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> String {
    grouped("builds", "unnamed", members)
}

/// One line with the members of each release of the library. It is empty if no member has said its release.
pub fn releases<'a>(members: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> String {
    grouped("slimcluster", "unknown", members)
}

fn grouped<'a>(title: &str, missing: &str, members: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> String {
    let mut groups: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    // The first part of the key sorts the members without a value last.
    members.for_each(|(name, value)| groups.entry((value.is_none(), value)).or_default().push(name));
    if groups.keys().all(|(is_missing, _)| *is_missing) {
        return String::new();
    }
    let parts = groups.iter().map(|((_, value), names)| {
        let names = if names.len() > NAMED_MAX { format!("{} nodes", names.len()) } else { names.join(", ") };
        format!("{} on {names}", value.unwrap_or(missing))
    });
    printable(&format!("{title}: {}", parts.collect::<Vec<_>>().join(" · "))) + "\n"
}

/// One line for each machine.
pub fn downgrade_lines(machines: &[&MachineView]) -> String {
    machines.iter().map(|MachineView { name, text, .. }| printable(&format!("machine {name}: {text}")) + "\n").collect()
}

/// The version of each machine in the build of the node `id`.
pub fn versions_of(id: &str, machines: &[MachineView]) -> String {
    let version = |MachineView { name, in_force, nodes, .. }: &MachineView| {
        Some(match nodes.iter().find(|node| node.id == id)?.version {
            Some(version) if version == *in_force => format!("{name} {version}"),
            Some(version) => format!("{name} {version} ({in_force} in force)"),
            None => format!("{name} missing"),
        })
    };
    let versions: Vec<String> = machines.iter().filter_map(version).collect();
    if versions.is_empty() { "-".to_owned() } else { versions.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_members_with_one_build_are_counted() {
        let members = [("n1", Some("1.5"))].into_iter().chain([("n", Some("1.4")); 6]);
        assert_eq!(builds(members), "builds: 1.4 on 6 nodes · 1.5 on n1\n");
        assert_eq!(builds([("n1", None)].into_iter()), "");
    }
}
