//! Detects diverged state machines. It compares the [samples](super::sample) of this node with those of its peers. A
//! sample has a digest (a hash) of each state. It is valid for the entries `first` through `last`, during which no
//! state changed.
//!
//! A node sends each new sample to its peers, which answer with their own samples of the same log index. So the node
//! that comes last starts the comparison, and both learn the result. No node keeps the samples of another one.
//!
//! Different digests of a small state count only if both nodes can [reproduce](super::reproduction) their own.

use std::collections::VecDeque;

use super::reproduction::{Doubt, Doubts};
use super::sample::{Sample, StateDigest};
use crate::base::sorted::VecMap;
use crate::{Index, NodeId};

/// A peer that is this many samples behind finds no match. Its next sample gets another chance.
const SAMPLES_KEPT: usize = 16;

/// The samples of this node, and the latest verdict on each peer.
#[derive(Debug, Default)]
pub struct StateComparison {
    /// The latest samples of this node. The newest is last.
    own: VecDeque<Sample>,
    /// The number of samples that were ever added.
    added: u64,
    /// The latest comparison, by the name of the machine and by peer.
    verdicts: VecMap<String, VecMap<NodeId, LatestVerdict>>,
}

#[derive(Clone, Copy, Debug)]
struct LatestVerdict {
    verdict: Verdict,
    /// The entry at which the compared state of this node had last changed.
    at: Index,
    /// The ordered digests of this node and of the peer.
    digests: [Option<u64>; 2],
    doubt: Option<Doubt>,
    /// The beginning of a difference. It outlasts [`Verdict::Untested`], which neither proves nor ends one.
    differs_since: Option<Index>,
}

/// The result of comparing one state machine with one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Equal,
    Differs,
    /// The digests differ, but so do the builds. That is normal during a deployment.
    OtherBuild,
    /// The digests differ, and a node has yet to reproduce its own.
    Untested,
    /// The digests differ, but a node cannot reproduce its own.
    Incomparable,
}

/// The peers on either side of a difference.
#[derive(Debug, PartialEq, Eq)]
pub struct Difference<'a> {
    pub machine: &'a str,
    pub differing: Vec<NodeId>,
    pub equal: Vec<NodeId>,
}

impl StateComparison {
    pub fn add(&mut self, sample: Sample) {
        if self.own.len() == SAMPLES_KEPT {
            self.own.pop_front();
        }
        self.own.push_back(sample);
        self.added += 1;
    }

    /// How many samples were added so far.
    pub fn count(&self) -> u64 {
        self.added
    }

    /// The samples that were added after [`StateComparison::count`] was `count`, as far as they are kept.
    pub fn after(&self, count: u64) -> Vec<Sample> {
        // The new samples are at the end.
        let new_count = (self.added - count) as usize;
        let first_new = self.own.len().saturating_sub(new_count);
        self.own.range(first_new..).cloned().collect()
    }

    /// Extends the latest samples up to `applied`, because no sampled state has changed after the entry `changed_at`.
    /// So an idle node needs no new sample for a peer that has restarted from a later snapshot.
    pub fn extend(&mut self, changed_at: Index, applied: Index) {
        for sample in self.own.iter_mut().filter(|sample| sample.first == changed_at) {
            sample.last = sample.last.max(applied);
        }
    }

    /// Compares `theirs` with each sample of this node that covers a common entry, and records the verdicts. Returns
    /// those samples, as the answer to the peer.
    pub fn compare(&mut self, peer: NodeId, theirs: &Sample) -> Vec<Sample> {
        let shares_an_entry = |own: &&Sample| own.first.max(theirs.first) <= own.last.min(theirs.last);
        let matching: Vec<Sample> = self.own.iter().filter(shares_an_entry).cloned().collect();
        for (at, own) in matching.iter().flat_map(|sample| sample.states.iter().map(|own| (sample.first, own))) {
            let Some(other) = theirs.states.iter().find(|other| other.machine == own.machine) else { continue };
            let verdicts = self.verdicts.get_or_default(own.machine.clone());
            let latest = verdicts.get(&peer).copied();
            let (mut verdict, doubt) = judge(own, other);
            let digests = [own.ordered, other.ordered];
            match latest {
                // A late sample must not replace the verdict on a newer state.
                Some(latest) if latest.at > at => continue,
                // Other samples of the same two states may have had the tests.
                Some(latest) if verdict == Verdict::Untested && latest.digests == digests && latest.doubt == doubt => {
                    verdict = latest.verdict;
                }
                _ => {}
            }
            let differed_since = latest.and_then(|latest| latest.differs_since);
            let differs_since = match verdict {
                Verdict::Differs => differed_since.or(Some(at)),
                Verdict::Untested => differed_since,
                Verdict::Equal | Verdict::OtherBuild | Verdict::Incomparable => None,
            };
            verdicts.insert(peer, LatestVerdict { verdict, at, digests, doubt, differs_since });
        }
        matching
    }

    /// The verdict on a peer, if it concerns a state from the entry `since` on.
    pub fn verdict(&self, machine: &str, peer: NodeId, since: Index) -> Option<Verdict> {
        let LatestVerdict { verdict, at, .. } = self.verdicts.get(machine)?.get(&peer)?;
        if *at >= since { Some(*verdict) } else { None }
    }

    /// The digests that the next samples must try to reproduce, because they differ from those of some peer.
    pub fn doubts(&self) -> Doubts {
        let strongest = |verdicts: &VecMap<_, LatestVerdict>| verdicts.values().filter_map(|latest| latest.doubt).max();
        self.verdicts.iter().filter_map(|(name, verdicts)| strongest(verdicts).map(|it| (name.clone(), it))).collect()
    }

    pub fn keep_peers(&mut self, is_kept: impl Fn(NodeId) -> bool) {
        self.verdicts.values_mut().for_each(|verdicts| verdicts.retain(|peer, _| is_kept(*peer)));
    }

    /// The machines whose state differs from that of some peer. A peer that was equal only before the difference began
    /// is on neither side. Counting it as equal could make a wrong state look like that of the majority.
    pub fn differences(&self) -> impl Iterator<Item = Difference<'_>> {
        self.verdicts.iter().filter_map(|(machine, verdicts)| {
            let began = verdicts.values().filter_map(|latest| latest.differs_since).max()?;
            let mut difference = Difference { machine, differing: Vec::new(), equal: Vec::new() };
            for (peer, latest) in verdicts.iter() {
                if latest.differs_since.is_some() {
                    difference.differing.push(*peer);
                } else if latest.verdict == Verdict::Equal && latest.at >= began {
                    difference.equal.push(*peer);
                }
            }
            Some(difference)
        })
    }
}

fn judge(own: &StateDigest, other: &StateDigest) -> (Verdict, Option<Doubt>) {
    let have_same_items = own.digest == other.digest;
    if own.build != other.build {
        return (if have_same_items { Verdict::Equal } else { Verdict::OtherBuild }, None);
    }
    // A large state is never loaded for a test.
    if own.ordered.is_none() || other.ordered.is_none() {
        return (if have_same_items { Verdict::Equal } else { Verdict::Differs }, None);
    }
    if own.ordered == other.ordered {
        return (Verdict::Equal, None);
    }
    let (doubt, tests, if_not_reproduced) = if have_same_items {
        (Doubt::Ordered, [own.reproduced.ordered, other.reproduced.ordered], Verdict::Equal)
    } else {
        (Doubt::Both, [own.reproduced.unordered, other.reproduced.unordered], Verdict::Incomparable)
    };
    let verdict = match tests {
        [Some(true), Some(true)] => Verdict::Differs,
        [Some(false), _] | [_, Some(false)] => if_not_reproduced,
        _ => Verdict::Untested,
    };
    (verdict, Some(doubt))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample([first, last]: [u64; 2], build: u64, digest: u64) -> Sample {
        let states = vec![StateDigest { machine: "m".to_owned(), build, digest, ..StateDigest::default() }];
        Sample { first: Index(first), last: Index(last), states, ..Sample::default() }
    }

    #[test]
    fn only_the_same_place_and_the_same_build_prove_a_difference() {
        let differs = Some(Verdict::Differs);
        for (entries, build, digest, expected) in [
            ([10, 12], 1, 7, Some(Verdict::Equal)),
            ([10, 12], 2, 7, Some(Verdict::Equal)),
            ([10, 12], 1, 8, differs),
            ([10, 12], 2, 8, Some(Verdict::OtherBuild)),
            ([5, 9], 1, 8, None),
            ([20, 30], 1, 8, differs),
            ([21, 30], 1, 8, None),
        ] {
            let mut comparison = StateComparison::default();
            comparison.add(sample([10, 12], 1, 7));
            comparison.extend(Index(10), Index(20));
            comparison.extend(Index(21), Index(30));
            let matching = comparison.compare(NodeId(2), &sample(entries, build, digest));
            assert_eq!(comparison.verdict("m", NodeId(2), Index(0)), expected, "{entries:?}");
            assert_eq!(matching.len(), usize::from(expected.is_some()));
        }
    }

    #[test]
    fn the_latest_comparison_of_each_peer_counts() {
        let mut comparison = StateComparison::default();
        [1, 2, 3].into_iter().for_each(|at| comparison.add(sample([at; 2], 1, at)));
        let mut hear = |peer, at, digest| {
            comparison.compare(NodeId(peer), &sample([at; 2], 1, digest));
            comparison.differences().map(|it| (it.differing.len(), it.equal.len())).next()
        };
        assert_eq!(hear(2, 1, 1), None);
        assert_eq!(hear(3, 2, 99), Some((1, 0)), "the other peer has not reached the difference");
        assert_eq!(hear(2, 2, 2), Some((1, 1)));
        assert_eq!(hear(3, 1, 1), Some((1, 1)), "this message is late");
        assert_eq!(hear(3, 3, 99), Some((1, 1)));
        assert_eq!(hear(3, 3, 3), None, "it has restarted with the right state");
    }
}
