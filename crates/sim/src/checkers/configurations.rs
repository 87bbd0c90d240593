//! The configuration: voters change only by joint consensus, so any two successive quorums have a node in common.

use slimcluster_core::log::configuration::{Configuration, Standing};
use slimcluster_core::{Index, NodeId, Run, RunKind};

use super::{Verdict, Violation};

/// Checks that `agrees` holds for a majority of the voters. A joint configuration needs a majority of the old voters
/// and one of the new voters.
pub fn check_quorum(
    configuration: &Configuration,
    agrees: impl Fn(NodeId) -> bool,
    violation: impl FnOnce(String) -> Violation,
) -> Verdict {
    let is_joint =
        configuration.nodes().iter().any(|node| !matches!(node.standing, Standing::Voter | Standing::Learner));
    for half in &HALVES[..1 + usize::from(is_joint)] {
        let count = voters(configuration, half).count();
        let agreeing = voters(configuration, half).filter(|voter| agrees(*voter)).count();
        if agreeing * 2 <= count {
            return Err(violation(format!("{agreeing} of {count} voters")));
        }
    }
    Ok(())
}

/// The standings of the new voters and of the old voters. Without a change, both are the same nodes.
const HALVES: [&[Standing]; 2] =
    [&[Standing::Voter, Standing::Incoming], &[Standing::Voter, Standing::Outgoing, Standing::Demoting]];

fn voters(configuration: &Configuration, half: &[Standing]) -> impl Iterator<Item = NodeId> {
    configuration.nodes().iter().filter(|node| half.contains(&node.standing)).map(|node| node.id)
}

/// The new voters, and the old voters if a change is under way.
fn halves(configuration: &Configuration) -> Vec<Vec<NodeId>> {
    let mut halves: Vec<Vec<NodeId>> = HALVES.iter().map(|half| voters(configuration, half).collect()).collect();
    halves.dedup();
    halves
}

/// The configuration without the old half.
fn new_half(joint: &Configuration) -> Option<Configuration> {
    let half = joint.edited(|nodes| {
        nodes.retain(|node| matches!(node.standing, Standing::Voter | Standing::Incoming | Standing::Learner));
        nodes
            .iter_mut()
            .filter(|node| node.standing == Standing::Incoming)
            .for_each(|node| node.standing = Standing::Voter);
    });
    half.ok()
}

/// The committed configurations. Each one has a half in common with the one before it.
#[derive(Debug, Default)]
pub struct Configurations {
    /// Each with the first entry that it decides on.
    deciding: Vec<(Index, Configuration)>,
    changes: u64,
}

impl Configurations {
    /// Begins with the founders, which all nodes of a cluster name alike.
    pub fn begin(&mut self, founders: &Configuration) {
        if self.deciding.is_empty() {
            self.deciding.push((Index(1), founders.clone()));
        }
    }

    /// `run` is committed, and no run after it is yet.
    pub fn on_committed(&mut self, run: &Run) -> Verdict {
        if run.kind() != RunKind::Configuration {
            return Ok(());
        }
        let next = Configuration::decode(&run.payload())
            .map_err(|error| Violation::of("configurations", format!("{run:?}: {error}")))?;
        let before = halves(self.latest());
        if !halves(&next).iter().any(|half| before.contains(half)) {
            let detail = format!("{run:?} puts the voters {:?} in the place of {before:?}", halves(&next));
            return Err(Violation::of("voters change by joint consensus", detail));
        }
        // Both halves decide on a joint configuration. Once it is committed, the new half may decide on what follows.
        let after = new_half(&next).filter(|_| next.is_joint());
        self.deciding.push((run.first(), next));
        self.deciding.extend(after.map(|after| (run.first().next(), after)));
        self.changes += 1;
        Ok(())
    }

    /// The configuration that decides on the entry at `index`. Its quorum holds the entry if it is committed.
    pub fn at(&self, index: Index) -> &Configuration {
        let later = self.deciding.partition_point(|(at, _)| *at <= index);
        &self.deciding[later.saturating_sub(1)].1
    }

    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Whether no node was ever added or removed.
    pub fn has_kept_its_nodes(&self) -> bool {
        let nodes = |at: usize| self.deciding[at].1.nodes().iter().map(|node| node.id);
        (1..self.deciding.len()).all(|at| nodes(at).eq(nodes(0)))
    }

    /// The latest configuration. If a change is under way, this is the one to which it leads.
    pub fn latest(&self) -> &Configuration {
        &self.deciding[self.deciding.len() - 1].1
    }
}

/// Only the log says who votes: a node uses the latest configuration in its log, and gossip changes nothing.
pub fn check_configuration(node: NodeId, used: &Configuration, logged: &Configuration) -> Verdict {
    if used == logged {
        return Ok(());
    }
    let detail = format!("node {node:?} uses {used:?}, and the latest in its log is {logged:?}");
    Err(Violation::of("gossip changes no voters", detail))
}

#[cfg(test)]
mod tests {
    use super::super::sample::{self, configuration};
    use super::*;

    fn entry(index: u64, configuration: &Configuration) -> Run {
        Run::single(sample::header(RunKind::Configuration, index, 1, 0), configuration.encode())
    }

    #[test]
    fn a_joint_configuration_needs_both_majorities() {
        let moving = configuration(&[(1, Standing::Voter), (2, Standing::Outgoing), (3, Standing::Incoming)]);
        let check = |agreeing: &[u128]| {
            let violation = |detail| Violation::of("test", detail);
            check_quorum(&moving, |node| agreeing.contains(&node.0), violation)
        };
        check(&[1, 2, 3]).unwrap();
        assert_eq!(check(&[1, 3]).unwrap_err().detail, "1 of 2 voters");
        assert!(check(&[1, 2]).is_err());
    }

    #[test]
    fn a_change_without_a_joint_configuration_is_found() {
        let before = configuration(&[(1, Standing::Voter), (2, Standing::Voter)]);
        let joint = configuration(&[(1, Standing::Voter), (2, Standing::Demoting), (3, Standing::Incoming)]);
        let after = configuration(&[(1, Standing::Voter), (2, Standing::Learner), (3, Standing::Voter)]);
        let mut configurations = Configurations::default();
        configurations.begin(&before);
        assert!(configurations.on_committed(&entry(2, &after)).is_err());
        configurations.on_committed(&entry(3, &joint)).unwrap();
        configurations.on_committed(&entry(5, &after)).unwrap();
        assert_eq!(configurations.at(Index(2)), &before);
        assert_eq!(configurations.at(Index(3)), &joint);
        assert!(configurations.at(Index(4)).voters().eq(after.voters()));
        assert_eq!(configurations.latest(), &after);
        assert!(check_configuration(NodeId(1), &before, &after).is_err());
    }
}
