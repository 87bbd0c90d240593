//! Works out which losses of voters and zones the cluster survives, by the leader's report (rule 49).
//!
//! A loss is survived if some of the remaining voters each have links to a majority among themselves. The one with the
//! longest log then wins an election. A single voter with links to a majority is not enough. For example, `a`, `b` and
//! `c` remain of five voters, and `b` cannot reach `c`. Only `a` could win, but if `b` has a longer log, `b` refuses
//! its vote forever.

use crate::NodeId;
use crate::log::configuration::Configuration;
use crate::wire::message::Hindrance;

/// The search tries each set of lost voters, which is at most 256 sets for this many voters.
const SEARCHED_VOTERS_MAX: usize = 9;

/// The nodes and links on which the cluster cannot rely now.
#[derive(Debug, PartialEq)]
pub(super) struct HinderedNodes {
    pub(super) nodes: Vec<(NodeId, Hindrance)>,
    /// The list and each pair are sorted.
    pub(super) unlinked: Vec<[NodeId; 2]>,
}

impl HinderedNodes {
    pub(super) fn of(&self, node: NodeId) -> Option<Hindrance> {
        self.nodes.iter().find(|(id, _)| *id == node).map(|(_, hindrance)| *hindrance)
    }

    /// Whether a quorum stores entries. An unfit voter does not count toward `tolerates`, but it still stores them.
    pub(super) fn can_commit(&self, configuration: &Configuration) -> bool {
        configuration.is_quorum(|id| matches!(self.of(id), None | Some(Hindrance::Unfit)))
    }

    /// How many of the sound voters may fail. During a change, the old and the new voters each need a majority.
    pub(super) fn tolerates(&self, configuration: &Configuration) -> usize {
        let halves = [self.spare(configuration.voters()), self.spare(configuration.outgoing_voters())];
        let at_most = halves.into_iter().flatten().min().unwrap_or_default();
        // Without one end of each missing link, all voters reach each other.
        let at_least = at_most.saturating_sub(self.unlinked.len());
        let nodes = configuration.nodes().iter().map(|node| node.id);
        let sound = nodes.filter(|id| configuration.is_voter(*id) && self.of(*id).is_none());
        if at_least == at_most || sound.clone().count() > SEARCHED_VOTERS_MAX {
            return at_least;
        }
        let sound: Vec<NodeId> = sound.collect();
        // Each bit of `lost` stands for one of the sound voters.
        let remaining = |lost: u32| (0..sound.len()).filter(|at| lost & 1 << at == 0).map(|at| sound[at]).collect();
        let survives_any = |count: &usize| {
            let mut losses = (0..1_u32 << sound.len()).filter(|lost| lost.count_ones() as usize == *count);
            losses.all(|lost| self.can_elect(configuration, remaining(lost)))
        };
        (at_least + 1..=at_most).take_while(survives_any).last().unwrap_or(at_least)
    }

    /// The zones without which the sound voters elect no leader, or `None` if no voter has a zone. A voter that is
    /// missing in `zones` may be in any zone.
    pub(super) fn critical_zones(
        &self,
        configuration: &Configuration,
        zones: &[(NodeId, &str)],
    ) -> Option<Vec<String>> {
        let is_critical = |lost: &&str| {
            let remaining = zones.iter().filter(|(id, zone)| zone != lost && self.of(*id).is_none());
            !self.can_elect(configuration, remaining.map(|(id, _)| *id).collect())
        };
        let mut names: Vec<&str> = zones.iter().map(|(_, zone)| *zone).collect();
        names.sort_unstable();
        names.dedup();
        if names.is_empty() { None } else { Some(names.into_iter().filter(is_critical).map(Into::into).collect()) }
    }

    /// Whether these voters elect a leader, whichever of them has the longest log.
    fn can_elect(&self, configuration: &Configuration, mut voters: Vec<NodeId>) -> bool {
        let is_linked =
            |one: NodeId, other: NodeId| self.unlinked.binary_search(&[one.min(other), one.max(other)]).is_err();
        let can_win = |one, voters: &[NodeId]| configuration.is_quorum(|id| voters.contains(&id) && is_linked(one, id));
        // A voter that cannot win may have the longest log, so no other one can count on its vote.
        while let Some(at) = voters.iter().position(|one| !can_win(*one, &voters)) {
            voters.swap_remove(at);
        }
        !voters.is_empty()
    }

    /// How many of these voters may fail before the sound ones are no majority. `None` without voters.
    fn spare(&self, voters: impl Iterator<Item = NodeId>) -> Option<usize> {
        let (all, sound) =
            voters.fold((0, 0), |(all, sound), id| (all + 1, sound + usize::from(self.of(id).is_none())));
        if all == 0 { None } else { Some(sound.saturating_sub(all / 2 + 1)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Durability;
    use crate::log::configuration::{ConfiguredNode, Standing};

    #[test]
    fn missing_links_lower_the_tolerance() {
        // Each letter is the zone of one voter. The voters are numbered from 1.
        for (voters, unlinked, tolerates, critical) in [
            ("a b c", &[][..], 1, ""),
            ("a b c", &[[2, 3]], 0, "a"),
            ("a a b b c", &[], 2, ""),
            ("a a b b c", &[[3, 5]], 1, "a"),
            ("a a b b c", &[[1, 3], [2, 4]], 1, ""),
            ("a a b b c", &[[2, 5], [3, 5], [4, 5]], 1, "a b"),
            ("a a b b c", &[[2, 4], [2, 5], [3, 4], [3, 5]], 0, "a b"),
            ("a a a a b b b b c c c", &[[1, 5], [1, 6]], 3, ""),
        ] {
            let zones: Vec<(NodeId, &str)> = (1..).map(NodeId).zip(voters.split(' ')).collect();
            let (durability, standing) = (Durability::Fsync, Standing::Voter);
            let nodes =
                zones.iter().map(|&(id, _)| ConfiguredNode { id, name: id.0.to_string(), durability, standing });
            let configuration = Configuration::new(nodes.collect()).unwrap();
            let it = HinderedNodes { nodes: Vec::new(), unlinked: unlinked.iter().map(|it| it.map(NodeId)).collect() };
            let found = (it.tolerates(&configuration), it.critical_zones(&configuration, &zones).unwrap().join(" "));
            assert_eq!(found, (tolerates, critical.to_owned()), "{voters} without {unlinked:?}");
        }
    }
}
