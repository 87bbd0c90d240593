//! Ranks the nodes, to decide which of them should be voters (rule 61).
//!
//! Every path that moves a vote asks [`best_voters`]: replacing a lost voter, filling a missing vote, shrinking,
//! removing, stopping, and returning to the best set. A path only states each node's [`VoteClaim`], that is, whose vote
//! is in question. For example, a voter that has been silent for 5 s keeps its vote, and one that has been silent for
//! `replace_after` yields it. Nodes that cannot vote are not ranked at all.
//!
//! Among nodes with the same claim, the rule prefers, in this order:
//!
//! 1. **The operator's choice.** The operator may know something that the nodes do not.
//! 2. **A persistent disk.** A platform can take away all ephemeral disks at once, and the majority with them.
//! 3. **The zone with the fewest voters so far,** so that the loss of one zone leaves a majority.
//! 4. **Today's voters, and among them the leader.** So nothing moves between equal nodes.
//! 5. **A node that is not drained** or otherwise reluctant to lead.
//! 6. **The learner with the least trouble,** such as full memory or a missing link. The name breaks the last ties.
//!
//! The first three depend on settings alone. Health comes after today's voters, so a temporary fault changes no voter.
//!
//! dqlite's role management also ranks its nodes, by being online, by failure domain and by a weight, and its leader
//! adjusts the roles all the time. We have the operator's choice in place of weights. And we keep the vote of an absent
//! node for a while, because most absences are restarts. Consul's autopilot keeps one voter in each redundancy zone, so
//! there the zones decide the number of voters. Here that number is a setting, and the zones only spread it. Like the
//! autopilot, we wait until a node has been stable before it gets a vote that nothing forces.

use super::view::Liveness;
use crate::NodeId;
use crate::base::mutants::mutant;

/// How firmly a node holds a vote, or asks for one. The best claim comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum VoteClaim {
    /// The node votes, whatever the preferences say.
    Keeps,
    /// The preferences decide.
    Competes,
    /// The voter keeps its vote only if no other node can have it. The longest absence loses first, because that node
    /// is the least likely to return.
    Yields(Liveness),
}

#[derive(Clone, Debug)]
pub(super) struct Contender<'a> {
    pub(super) id: NodeId,
    pub(super) name: &'a str,
    pub(super) claim: VoteClaim,
    pub(super) is_chosen: bool,
    pub(super) has_persistent_disk: bool,
    pub(super) zone: Option<&'a str>,
    /// A voter has this name. A node that has come back without its data thus counts as the voter that it was.
    pub(super) votes_today: bool,
    pub(super) leads: bool,
    pub(super) is_reluctant: bool,
    /// A count, so that trouble which all learners share hides no other.
    pub(super) troubles: u32,
}

/// The best `count` voters, the very best first. There are more if more nodes keep their votes, and fewer if there are
/// too few contenders. No two have the same name.
pub(super) fn best_voters(contenders: &[Contender<'_>], count: usize) -> Vec<NodeId> {
    let mut voters: Vec<&Contender<'_>> = Vec::new();
    loop {
        let others = contenders.iter().filter(|other| voters.iter().all(|voter| voter.name != other.name));
        match others.min_by_key(|other| other.rank(&voters)) {
            Some(next) if voters.len() < count || next.claim == VoteClaim::Keeps => voters.push(next),
            _ => return voters.iter().map(|voter| voter.id).collect(),
        }
    }
}

impl<'a> Contender<'a> {
    /// The lowest rank gets the next vote.
    fn rank(&self, voters: &[&Contender<'_>]) -> impl Ord + use<'a> {
        let voters_in_zone = match self.zone {
            _ if mutant!(ZonesIgnored) => 0,
            Some(_) => voters.iter().filter(|voter| voter.zone == self.zone).count(),
            // An unknown zone is no reason to move a vote, in either direction.
            None if self.votes_today => 0,
            None => usize::MAX,
        };
        // `false` sorts before `true`, so each negated property is preferred.
        let by_settings = (!self.is_chosen, !self.has_persistent_disk, voters_in_zone);
        (self.claim, by_settings, !self.votes_today, !self.leads, self.is_reluctant, self.troubles, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a node: its name, whose first letter is its zone or `x` for none, and its traits after a colon.
    /// These are `v`oter, `l`eader, `c`hosen, `p`assing disk, `r`eluctant, `t`roubled, `k`eeps and `y`ields.
    fn best(nodes: &str, count: usize) -> String {
        let contenders: Vec<Contender<'_>> = (nodes.split(' ').zip(0..))
            .map(|(word, id)| {
                let (name, traits) = word.split_once(':').unwrap_or((word, ""));
                let claim = match (traits.contains('k'), traits.contains('y')) {
                    (true, _) => VoteClaim::Keeps,
                    (_, true) => VoteClaim::Yields(Liveness::Responsive),
                    _ => VoteClaim::Competes,
                };
                Contender {
                    id: NodeId(id),
                    name,
                    claim,
                    is_chosen: traits.contains('c'),
                    has_persistent_disk: !traits.contains('p'),
                    zone: Some(&name[..1]).filter(|zone| *zone != "x"),
                    votes_today: traits.contains('v'),
                    leads: traits.contains('l'),
                    is_reluctant: traits.contains('r'),
                    troubles: traits.contains('t').into(),
                }
            })
            .collect();
        let names = best_voters(&contenders, count).into_iter().map(|id| contenders[id.0 as usize].name);
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_preference_outweighs_all_later_ones() {
        for (nodes, expected) in [
            ("a1:k a2:ycv b1:pr", "a1 b1"),
            ("a1:k a2:vl a3:cpr", "a1 a3"),
            ("a1:k b1:pvl a2:r", "a1 a2"),
            ("a1:k a2:vl b1:r", "a1 b1"),
            ("a1:k b1 b2:vr", "a1 b2"),
            ("a1:k b1:v b2:vlr", "a1 b2"),
            ("a1:k b1:r b2:t", "a1 b2"),
            ("a1:k b1:t b2", "a1 b2"),
            ("a1:k b2 b1", "a1 b1"),
        ] {
            assert_eq!(best(nodes, 2), expected, "{nodes}");
        }
    }

    #[test]
    fn the_votes_spread_evenly() {
        assert_eq!(best("a1:v a2:v a3:v a4:v b1:v b2 b3 c1 c2", 5), "a1 b1 c1 a2 b2");
        assert_eq!(best("a1:v a2:v a3:v b1", 3), "a1 b1 a2");
    }

    #[test]
    fn no_vote_moves_because_of_an_unknown_zone() {
        assert_eq!(best("a1:v a2:v b1:v x1", 3), "a1 b1 a2");
        assert_eq!(best("x1:v x2:v x3:v a1 b1", 3), "x1 x2 x3");
    }

    #[test]
    fn the_count_gives_way_to_claims_and_names() {
        assert_eq!(best("a1:k a2:k b1", 1), "a1 a2");
        assert_eq!(best("a1:k a2:y", 3), "a1 a2");
        assert_eq!(best("a1:k a1 b1:y", 3), "a1 b1");
    }
}
