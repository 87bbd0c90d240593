//! Assigns shards to processes, without a coordinator. Each shard is a lock, and its holder owns the shard's keys.
//!
//! Each process that wants shards, a *candidate*, holds a permit of one further semaphore. So the log lists all
//! candidates, and each of them computes the same *quotas*: how many shards each one should own. A process asks only
//! for free shards, and gives up only those beyond its quota.
//!
//! The names of all these locks contain the shard count. So processes that disagree about the count hold different
//! locks, and could own the same key. A second rule prevents that: a shard is usable only if its fencing token is lower
//! than those of all held shards of other counts (rule 52).

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

use super::presence::Owner;
use super::state::{Coordination, Held};
use crate::Index;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};

/// The most shards of one set. The limit is low because every process reads all shards of the set after each change.
pub const SHARDS_MAX: u32 = 4_096;
/// The names of the locks of all sets begin with this.
pub(super) const PREFIX: &str = "slimcluster/shards/";

/// The shards of one name, as one process counts them.
#[derive(Clone, Debug)]
pub struct ShardSet {
    prefix: String,
    count: u32,
}

/// The meaning of one lock of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Shard(u32),
    /// The holders of this semaphore want shards.
    Candidates,
    /// The holders of this semaphore are drained nodes, which get shards only if there is no candidate.
    Reserves,
}

/// The owners of a set of shards, as one node's applied log has them. The shard count in force is that of the shard
/// that was granted first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owners {
    /// The holder and the token of each shard.
    holders: Vec<Option<(Owner, Index)>>,
    /// The lowest fencing token among the held shards of other shard counts.
    lowest_conflicting_token: Option<Index>,
    /// The processes that share the shards, the oldest first.
    candidates: Vec<Owner>,
}

/// The shard of a key. All releases must agree on this function. It scales the 64-bit hash to the range `0..count`.
#[inline]
pub fn shard_of(key: &[u8], count: u32) -> u32 {
    ((u128::from(xxh3_64(key)) * u128::from(count)) >> 64) as u32
}

impl ShardSet {
    pub fn new(name: &str, count: u32) -> Self {
        ShardSet { prefix: format!("{PREFIX}{name}/"), count }
    }

    pub fn count(&self) -> u32 {
        self.count
    }

    pub fn lock(&self, part: Part) -> String {
        let ShardSet { prefix, count } = self;
        match part {
            Part::Shard(shard) => format!("{prefix}{count}/{shard}"),
            Part::Candidates => format!("{prefix}{count}/candidates"),
            Part::Reserves => format!("{prefix}{count}/reserves"),
        }
    }

    /// Reads the owners of this set from the locks in the replicated state.
    pub fn owners(&self, state: &Coordination) -> Owners {
        let parse =
            |Held { lock, owner, token, .. }| self.parse(&lock).map(|(count, part)| (token, count, part, owner));
        let mut held: Vec<_> = state.held_with_prefix(&self.prefix).filter_map(parse).collect();
        held.sort_unstable_by_key(|(token, count, _, owner)| (*token, *count, *owner));
        // The oldest shard decides the count in force. Without any shard, the oldest candidate or reserve does.
        let mut shards = held.iter().filter(|(_, _, part, _)| matches!(part, Part::Shard(_)));
        let in_force = shards.next().or(held.first()).map_or(self.count, |(_, count, ..)| *count);
        let mut owners = Owners::none(in_force);
        // The iterator continues after the oldest shard, so this finds the oldest one of another count.
        owners.lowest_conflicting_token = shards.find(|(_, count, ..)| *count != in_force).map(|(token, ..)| *token);
        if owners.lowest_conflicting_token.is_some() {
            sometimes(Situation::ShardsOfTwoNumbers);
        }
        let mut reserves = Vec::new();
        for (token, _, part, owner) in held.into_iter().filter(|(_, count, ..)| *count == in_force) {
            match part {
                Part::Shard(shard) => owners.holders[shard as usize] = Some((owner, token)),
                // A process holds two permits for a moment after it has lost the first one.
                Part::Candidates if owners.candidates.contains(&owner) => {}
                Part::Candidates => owners.candidates.push(owner),
                Part::Reserves if reserves.contains(&owner) => {}
                Part::Reserves => reserves.push(owner),
            }
        }
        if owners.candidates.is_empty() {
            owners.candidates = reserves;
        }
        owners
    }

    /// Whether the grant with this token makes its holder the owner of the shard. Later grants have higher tokens, so
    /// it then stays the owner until its lock ends.
    pub fn may_use(&self, owners: &Owners, shard: u32, token: Index) -> bool {
        owners.count() == self.count && owners.of(shard).is_some_and(|(_, held)| held == token)
    }

    /// The shards that `own` should hold or ask for now. `before` are those that it holds or has asked for.
    pub fn wanted(&self, owners: &Owners, own: Owner, before: &BTreeSet<u32>) -> BTreeSet<u32> {
        let rank = owners.candidates.iter().position(|candidate| *candidate == own);
        let Some(rank) = rank else { return BTreeSet::new() };
        // Another shard count is in force, so this process must not take shards.
        if owners.count() != self.count {
            return BTreeSet::new();
        }
        // A filter for the shards of one holder. With `None`, it selects the free shards.
        let held_by =
            |holder: Option<Owner>| move |shard: &u32| owners.holders[*shard as usize].map(|it| it.0) == holder;
        let held = before.iter().copied().filter(held_by(Some(own)));
        let asked = before.iter().copied().filter(held_by(None));
        // The older candidates take the first free shards, so two processes rarely ask for the same one.
        let free =
            (0..self.count).filter(held_by(None)).skip((0..rank).map(|older| owners.missing_shards(older)).sum());
        // The quota cuts off the end, so held shards are kept first, then the requests, and new ones come last.
        held.chain(asked).chain(free.filter(|shard| !before.contains(shard))).take(owners.quota(rank)).collect()
    }

    /// The shard count and the meaning of a lock, or `None` if the lock is not of this set. The prefix alone does not
    /// prove that: an application can take a lock of any name, and the name of another set may have a slash.
    fn parse(&self, lock: &str) -> Option<(u32, Part)> {
        let (count, part) = lock.strip_prefix(&self.prefix)?.split_once('/')?;
        let count = count.parse().ok().filter(|count| (1..=SHARDS_MAX).contains(count))?;
        let part = match part {
            "candidates" => Part::Candidates,
            "reserves" => Part::Reserves,
            shard => Part::Shard(shard.parse().ok().filter(|shard| *shard < count)?),
        };
        Some((count, part))
    }
}

impl Owners {
    /// A set of `count` shards without owners.
    pub fn none(count: u32) -> Self {
        Owners { holders: vec![None; count as usize], lowest_conflicting_token: None, candidates: Vec::new() }
    }

    /// The number of shards that is in force.
    pub fn count(&self) -> u32 {
        self.holders.len() as u32
    }

    /// The owner of a shard, and its token.
    pub fn of(&self, shard: u32) -> Option<(Owner, Index)> {
        let counts = |token: Index| {
            self.lowest_conflicting_token.is_none_or(|lowest_conflicting_token| token < lowest_conflicting_token)
                || mutant!(RivalShardsIgnored)
        };
        self.holders.get(shard as usize)?.filter(|(_, token)| counts(*token))
    }

    pub fn is_empty(&self) -> bool {
        self.holders.iter().all(Option::is_none)
    }

    /// Whether each candidate owns its quota. Then each shard has an owner, and none is about to move.
    pub fn is_settled(&self) -> bool {
        let ranks = 0..self.candidates.len();
        self.lowest_conflicting_token.is_none()
            && !ranks.is_empty()
            && ranks.into_iter().all(|rank| self.missing_shards(rank) == 0)
    }

    pub fn is_candidate(&self, process: Owner) -> bool {
        self.candidates.contains(&process)
    }

    /// How many shards the candidate at position `rank` should own. The oldest candidates take the remainder.
    fn quota(&self, rank: usize) -> usize {
        let shards = self.holders.len();
        let candidates = self.candidates.len();
        shards / candidates + usize::from(rank < shards % candidates)
    }

    /// How many shards that candidate lacks for its quota.
    fn missing_shards(&self, rank: usize) -> usize {
        let held = self.holders.iter().flatten().filter(|(holder, _)| *holder == self.candidates[rank]);
        self.quota(rank).saturating_sub(held.count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;
    use crate::{Generation, NodeId};

    #[test]
    fn the_shard_of_a_key_is_pinned_and_keys_spread_evenly() {
        // XXH3 of these keys begins with 0x2d06 and 0xe6c6.
        assert_eq!(["", "a"].map(|key| shard_of(key.as_bytes(), 1_024)), [0x2d06 >> 6, 0xe6c6 >> 6]);
        let mut keys = [0; 7];
        (0..7_000).for_each(|key| keys[shard_of(format!("customer-{key}").as_bytes(), 7) as usize] += 1);
        assert!(keys.iter().all(|count| (900..1_100).contains(count)), "{keys:?}");
    }

    #[test]
    fn only_the_locks_of_the_set_belong_to_it() {
        let (set, other) = (ShardSet::new("a", 4), ShardSet::new("a/4", 8));
        for part in [Part::Shard(3), Part::Candidates, Part::Reserves] {
            assert_eq!(set.parse(&set.lock(part)), Some((4, part)));
            assert_eq!((set.parse(&other.lock(part)), other.parse(&set.lock(part))), (None, None));
        }
        for rest in ["4/4", "0/0", "0/candidates", "4000000000/1", "4/x", ""] {
            assert_eq!(set.parse(&format!("slimcluster/shards/a/{rest}")), None, "{rest}");
        }
    }

    /// Processes plan on old views, and their requests arrive in any order. Returns how many shards were granted.
    fn settle(set: &ShardSet, owners: &mut Owners, rng: &mut Random) -> usize {
        let held_by = |owners: &Owners, own| -> BTreeSet<u32> {
            (0..set.count).filter(|shard| owners.of(*shard).is_some_and(|(holder, _)| holder == own)).collect()
        };
        let mut processes: Vec<_> =
            owners.candidates.iter().map(|own| (*own, held_by(owners, *own), owners.clone())).collect();
        let mut grants = 0;
        for _ in 0..100_000 {
            if owners.is_settled() {
                return grants;
            }
            let (own, wanted, view) = &mut processes[rng.below(owners.candidates.len() as u64) as usize];
            if rng.chance(1, 3) {
                view.clone_from(owners);
            }
            *wanted = set.wanted(view, *own, wanted);
            for (shard, holder) in (0..).zip(&mut owners.holders).filter(|_| rng.chance(1, 2)) {
                match holder {
                    None if wanted.contains(&shard) => (*holder, grants) = (Some((*own, Index(1))), grants + 1),
                    Some((process, _)) if process == own && !wanted.contains(&shard) => *holder = None,
                    _ => {}
                }
            }
        }
        panic!("the shards do not settle: {owners:?}");
    }

    #[test]
    fn only_the_shards_of_a_process_that_comes_or_goes_move() {
        for seed in 0..200 {
            let mut rng = Random::new(seed);
            let set = ShardSet::new("a", 1 + rng.below(70) as u32);
            let mut owners = Owners::none(set.count);
            for step in 0..12 {
                let needed = if owners.candidates.len() > 1 && rng.chance(1, 3) {
                    let gone = owners.candidates.remove(rng.below(owners.candidates.len() as u64) as usize);
                    owners.holders.iter_mut().filter_map(|holder| holder.take_if(|(own, _)| *own == gone)).count()
                } else {
                    owners.candidates.push(Owner { node: NodeId(step), generation: Generation(1) });
                    owners.quota(owners.candidates.len() - 1)
                };
                assert_eq!(settle(&set, &mut owners, &mut rng), needed, "seed {seed}, step {step}");
                assert!(owners.holders.iter().all(Option::is_some));
            }
        }
    }
}
