//! The nodes 1 to 3 vote, and the others are learners.

use super::*;
use crate::Index;
use crate::log::format::FORMAT_RAISED;
use crate::machine::CODEC_MESSAGE_PACK;

const LONG_AGO: LogTime = LogTime(0);
const NOW: LogTime = LogTime(60_000_000);

fn build(version: u32, variants: &[&str]) -> ReadableCommands {
    ReadableCommands { version, variants: variants.iter().map(|name| (*name).to_owned()).collect(), codecs: Vec::new() }
}

/// Each letter of a program is a machine that was named just now. `q` belongs to the library.
fn cluster(programs: &[&str]) -> Builds {
    let nodes = || (1..).map(NodeId).zip(programs);
    let known = nodes().map(|(id, program)| KnownNode {
        id,
        name: format!("n{}", id.0),
        is_voter: id.0 <= 3,
        is_counted: !program.is_empty(),
        joined_at: Some(LONG_AGO),
    });
    let machines = (0..).zip(["a", "b", "slimcluster/q"]).map(|(id, name)| {
        let holders = nodes().filter(|(_, program)| program.contains(&name[name.len() - 1..]));
        let readable_by = holders.map(|(node, _)| (node, build(2, &["New", "Old"]))).collect();
        let info = MachineInfo { name: name.to_owned(), readable_by, ..MachineInfo::default() };
        let mut usage = CommandUsage::default();
        usage.known_since = Some(NOW);
        MachineBuilds { id: MachineId(id), info, usage, is_registered: true }
    });
    Builds { nodes: known.collect(), machines: machines.collect(), ..Builds::default() }
}

/// Applies the corrections, and returns the stand-ins.
fn corrected(builds: &mut Builds) -> Vec<(&str, &str)> {
    for entry in builds.corrections() {
        let machine = builds.machines.iter_mut().find(|machine| machine.info.name == entry.name).unwrap();
        match entry.readable {
            Some(readable) => machine.info.readable_by.insert(entry.node, readable),
            None => machine.info.readable_by.remove(&entry.node),
        };
    }
    assert_eq!(builds.corrections(), []);
    builds.stand_ins().collect()
}

#[test]
fn a_deployment_is_awaited_but_another_program_is_not() {
    assert_eq!(corrected(&mut cluster(&["ab", "ab", "a"])), []);
    assert_eq!(corrected(&mut cluster(&["ab", "ab", "ab", "a"])), []);
    assert_eq!(corrected(&mut cluster(&["a", "a", "q"])), [("n3", "a")]);
    assert_eq!(corrected(&mut cluster(&["q", "q", "q", "a"])), [("n4", "slimcluster/q")]);
}

#[test]
fn a_new_learner_is_odd_if_it_lacks_what_all_voters_have() {
    for (third, expected) in [("aq", &[("n4", "a")][..]), ("q", &[])] {
        let mut builds = cluster(&["aq", "aq", third, "q"]);
        builds.nodes[3].joined_at = Some(NOW);
        assert_eq!(corrected(&mut builds), expected);
    }
}

#[test]
fn a_stand_in_follows_the_other_nodes_up_and_back() {
    let mut builds = cluster(&["ab", "ab", "ab", "q"]);
    corrected(&mut builds);
    builds.machines[0].info.readable_by.insert(NodeId(1), build(3, &[]));
    corrected(&mut builds);
    assert_eq!(builds.machines[0].info.readable_by.get(&NodeId(4)), Some(&build(3, &[]).to_stand_in()));
    builds.machines[0].info.readable_by.retain(|node, _| node.0 > 2);
    assert_eq!(corrected(&mut builds), [("n4", "b")]);
}

#[test]
fn a_build_is_odd_only_if_it_cannot_read_commands_that_the_log_has() {
    let mut builds = cluster(&["a", "a", "a"]);
    let replaced = |builds: &Builds| {
        [None, Some(build(1, &["New", "Old"])), Some(build(2, &["Old"])), Some(build(3, &["New"]))].map(|readable| {
            builds
                .replacement(&MachineEntry { name: "a".to_owned(), node: NodeId(3), readable, format: None })
                .is_some()
        })
    };
    assert_eq!(replaced(&builds), [false; 4]);
    builds.machines[0].info.has_state = true;
    builds.machines[0].usage.note(Index(9), CODEC_MESSAGE_PACK, 2, Some(b"New"));
    assert_eq!(replaced(&builds), [true, true, true, false]);
    builds.machines[0].usage.forget_through(Index(9));
    assert_eq!(replaced(&builds), [true, false, false, false]);
}

#[test]
fn a_first_command_waits_for_the_nodes_that_it_would_stop() {
    let awaited = |programs: &[&str], own, machine| {
        let all = cluster(programs).awaited_by(NodeId(own));
        all.get(&MachineId(machine)).into_iter().flatten().map(|node| node.0).collect::<Vec<_>>()
    };
    assert_eq!(awaited(&["q", "q", ""], 1, 2), [3]);
    assert_eq!(awaited(&["q", "q", "q", "a"], 1, 2), [0; 0]);
    assert_eq!(awaited(&["", "", "", "a"], 4, 0), [1, 2, 3]);
    assert_eq!(awaited(&["q", "q", "a"], 3, 0), [1, 2]);
    assert_eq!(awaited(&["a", "", ""], 1, 0), [0; 0], "the other copies attach it later");
}

#[test]
fn a_founder_is_odd_if_it_lacks_what_the_others_have_begun_with() {
    let mut builds = cluster(&["aq", "aq", "q"]);
    builds.machines[0].usage.known_since = Some(FOUNDERS_JOIN_TIME);
    assert_eq!(corrected(&mut builds), [("n3", "a")]);
}

#[test]
fn a_node_that_cannot_follow_delays_no_first_use() {
    let mut builds = cluster(&["aq", "aq", ""]);
    let current = ReadableCommands { codecs: vec![MARK_RAISED], ..ReadableCommands::default() };
    builds.built_in.readable_by = [1, 2].map(|node| (NodeId(node), current.clone())).into_iter().collect();
    let awaited = |builds: &Builds| {
        [builds.without_format(FORMAT_RAISED).len(), builds.awaited_by(NodeId(1)).get(&MachineId(2)).unwrap().len()]
    };
    assert_eq!(awaited(&builds), [1, 1]);
    assert_eq!(awaited(&Builds { era: Era { raised_to: FORMAT_RAISED, base: 0 }, ..builds.clone() }), [0, 0]);
    builds.machines[0].info.has_state = true;
    assert_eq!(awaited(&builds), [0, 0]);
}

#[test]
fn a_learner_is_unannounced_until_the_log_has_any_of_its_machines() {
    let mut builds = cluster(&["a", "a", "a", "", "b"]);
    assert_eq!([4, 5].map(|node| builds.is_unannounced(NodeId(node))), [true, false]);
    builds.built_in.readable_by.insert(NodeId(4), build(1, &[]));
    assert!(!builds.is_unannounced(NodeId(4)), "a build without machines may be the way back");
    assert!(!cluster(&["", "", "", ""]).is_unannounced(NodeId(4)));
}
