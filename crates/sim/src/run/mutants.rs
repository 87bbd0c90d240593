//! Tests whether the simulator finds bugs. A *mutant* is a cluster that lacks one safeguard. At least one of a thousand
//! seeds must fail because of the mutant. A mutant that survives shows that a check, a load or a fault is missing.
//!
//! A seed catches a mutant if it fails with the mutant and passes without it. A seed that fails in both cases proves
//! nothing and is reported.
//!
//! Some mutants need a hundred seeds, so `mutant_seeds.txt` keeps the seed that has caught each, and a hunt tries it
//! first. A change of the code may give that seed another run. The hunt then only takes longer.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};

use slimcluster_core::base::mutants::Mutant;

use super::options::RunOptions;
use super::panics;
use super::parameters::Profile;
use super::plan::Plan;
use super::runner::{Outcome, registers, run_each_with, run_once};
use crate::checkers::Violation;

pub const SEEDS_MAX: u64 = 1_000;

/// The tests that must catch a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Home {
    Worlds(Profile),
    /// This command tests another package and catches the mutant. No simulated world reaches the needed situation.
    Test(&'static str),
}

pub fn home(mutant: Mutant) -> Home {
    match mutant {
        // Tests of the log catch these mutants by trying every crash state of one disk.
        _ if mutant.name().starts_with("wal-") => {
            Home::Test("cargo test -p slimcluster-wal --features mutants --test log mutants")
        }
        // This mutant only makes a mistake more likely, so a test counts the mistakes.
        Mutant::OwnFailuresIgnored => {
            Home::Test("cargo test -p slimcluster-core --features mutants --test protocols -- mutant")
        }
        _ if mutant.name().starts_with("swim-") => Home::Worlds(Profile::Gossip),
        _ if mutant.name().starts_with("slow-") => Home::Worlds(Profile::Slow),
        // Few worlds damage a block that is read before it is written again.
        // Few of them lose the outcome of one commit while later ones are under way.
        Mutant::BlockNotVerified | Mutant::LaterCommitNotCommitted => {
            Home::Test("cargo test -p slimcluster-pages --features mutants -- mutant")
        }
        _ if mutant.name().starts_with("pages-") => Home::Worlds(Profile::Pages),
        Mutant::GapUnreported | Mutant::MessageRepeated => Home::Worlds(Profile::Gossip),
        // These mutants show only if a log contains a command twice, and only a log made by hand does.
        // The other nodes never apply a command with a field that one node does not know.
        // No simulated cluster changes so many keys that the state forgets the first changes.
        // The last five need several rare faults at the same time.
        Mutant::SessionDedupSkipped
        | Mutant::NumbersForgottenEarly
        | Mutant::FieldDropped
        | Mutant::QuietWatcherLeftBehind
        | Mutant::PermitsKept
        | Mutant::HeldUntilTheEnd
        | Mutant::RenewalCountedFromCommit
        | Mutant::ExpiredWaiterServed
        | Mutant::ImagesMixed => Home::Test("cargo test -p slimcluster-core --features mutants --lib -- mutant"),
        // The node itself begins no change while another one is under way. The others need rare timings.
        Mutant::ChangeNotAwaited | Mutant::TenureFromAnswer | Mutant::TenureHandedOverAgain | Mutant::TenureRevived => {
            Home::Test("cargo test -p slimcluster-core --features mutants --test protocols -- mutant")
        }
        // These mutants cost time or need a rare order of messages, so scripts look for them.
        Mutant::SuccessorNotAwaited
        | Mutant::CommandsDuringHandover
        | Mutant::HandoverWithoutEnd
        | Mutant::UnfitSuccessor
        | Mutant::VoteForgottenAtStart
        | Mutant::RecoveryIgnored
        | Mutant::LeaseFromAnswer
        | Mutant::LeaseWithoutDrift
        | Mutant::LeaseBeforeOwnCommit
        | Mutant::AskerSufficesWhileJoint
        | Mutant::AskerTermIgnored
        | Mutant::HandoverSkipsRound
        | Mutant::PromiseEndsWithTerm
        | Mutant::PromiseForgottenAtStart
        | Mutant::LostEntriesIgnored
        | Mutant::GenerationsForgotten
        | Mutant::OutdatedIdKept
        | Mutant::DamagedNodeFounds => {
            Home::Test("cargo test -p slimcluster-core --features mutants --test protocols -- mutant")
        }
        // This mutant shows only if a late answer reaches a restarted process that has used the same number again.
        Mutant::NumbersBeginAgain => Home::Worlds(Profile::Churn),
        // A node hardly ever gives up a promise in other worlds.
        Mutant::SecondPromise => Home::Worlds(Profile::Formation),
        Mutant::StoreGivenUpEarly | Mutant::GenerationNotCompared | Mutant::NonceNotCompared => {
            Home::Worlds(Profile::Damage)
        }
        Mutant::SuccessorNotDialled
        | Mutant::NumbersRepeated
        | Mutant::OddNodeAwaited
        | Mutant::EmptyNodeRefused
        | Mutant::ForeignersAdmitted
        | Mutant::SeedsIgnored
        | Mutant::LostClusterKept
        | Mutant::SilenceTakenForLoss
        | Mutant::NeededVoteKept
        | Mutant::GrowthUnreported
        | Mutant::OldFilesNotVerified
        | Mutant::OldDamageFatal
        | Mutant::DamageNotHealed
        | Mutant::WrongDateLeads
        | Mutant::WrongDateWritten
        | Mutant::LagIgnored => Home::Worlds(Profile::Mishaps),
        // This mutant shows only if an operator removes a node just after another one has lost power.
        Mutant::RollCallIgnored => Home::Test("cargo test -p slimcluster-sim --features mutants --lib -- mutant"),
        Mutant::VotesNeverReturn | Mutant::ZonesIgnored => Home::Worlds(Profile::Operator),
        Mutant::StoppedVotersCounted
        | Mutant::PartialAnswerBelieved
        | Mutant::FoundedAtOnce
        | Mutant::SilenceTakenForNoCluster
        | Mutant::RestNotAwaited => Home::Worlds(Profile::Platform),
        _ => Home::Worlds(Profile::General),
    }
}

pub fn of_worlds() -> impl Iterator<Item = (Mutant, Profile)> {
    Mutant::ALL.iter().filter_map(|&mutant| match home(mutant) {
        Home::Worlds(profile) => Some((mutant, profile)),
        Home::Test(_) => None,
    })
}

/// The seed that has caught each mutant, by the mutant's name.
pub fn kept_seeds() -> BTreeMap<&'static str, u64> {
    let lines = include_str!("mutant_seeds.txt").lines().filter_map(|line| line.split_once(' '));
    lines.filter_map(|(name, seed)| Some((name, seed.parse().ok()?))).collect()
}

/// The result of the search for a seed that catches one mutant.
#[derive(Clone, Debug)]
pub struct Hunt {
    pub mutant: Mutant,
    /// The number of seeds that were tried.
    pub seeds: u64,
    /// The seed that fails because of the mutant, and the violation.
    pub caught: Option<(u64, Violation)>,
    /// Seeds that fail with the mutant and without it.
    pub anyway: Vec<u64>,
    pub took: Duration,
}

impl Hunt {
    /// Runs worlds of `profile` with the mutant until a seed fails because of it: first `kept`, then `seeds`.
    pub fn run(mutant: Mutant, profile: Profile, kept: Option<u64>, seeds: Range<u64>, threads: usize) -> Self {
        let began = Instant::now();
        let mut hunt = Hunt { mutant, seeds: 0, caught: None, anyway: Vec::new(), took: Duration::ZERO };
        for mut left in [kept.map_or(0..0, |kept| kept..kept + 1), seeds] {
            while hunt.caught.is_none() && !left.is_empty() {
                let failure = first_failure(mutant, profile, left.clone(), threads);
                let next = failure.as_ref().map_or(left.end, |(seed, _)| seed + 1);
                hunt.seeds += next - std::mem::replace(&mut left.start, next);
                match failure {
                    Some((seed, _)) if run(None, profile, seed).is_err() => hunt.anyway.push(seed),
                    failure => hunt.caught = failure,
                }
            }
        }
        Hunt { took: began.elapsed(), ..hunt }
    }
}

fn first_failure(mutant: Mutant, profile: Profile, seeds: Range<u64>, threads: usize) -> Option<(u64, Violation)> {
    let mut failures = BTreeMap::new();
    let judge = |seed, outcome: Outcome| {
        failures.extend(outcome.err().map(|failure| (seed, failure.violation)));
        if failures.is_empty() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    run_each_with(seeds, threads, |seed| run(Some(mutant), profile, seed), judge);
    failures.pop_first()
}

/// A hunt needs no text of the trace, which would cost ten times as much as the run.
fn run(mutant: Option<Mutant>, profile: Profile, seed: u64) -> Outcome {
    let plan = Plan::draw(seed, Some(profile));
    let options = RunOptions { profile: Some(profile), mutant, ..RunOptions::default() };
    panics::silently(|| run_once(&plan, options, registers(&plan), u64::MAX))
}

impl fmt::Display for Hunt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<32} {:>5} {:>6.1} s  ", self.mutant.name(), self.seeds, self.took.as_secs_f64())?;
        match &self.caught {
            Some((seed, violation)) => write!(f, "caught by seed {seed}: {violation}")?,
            None => write!(f, "SURVIVES")?,
        }
        if !self.anyway.is_empty() {
            write!(f, " (these seeds fail without it as well: {:?})", self.anyway)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kept_seed_of_a_mutant_comes_first() {
        let hunt = |kept| Hunt::run(Mutant::VoteNotPersisted, Profile::Slow, kept, 0..5, 1);
        let found =
            [hunt(None), hunt(Some(3))].map(|hunt| (hunt.seeds, hunt.caught.map(|(seed, why)| (seed, why.property))));
        assert_eq!(found, [0, 3].map(|seed| (1, Some((seed, "answers after the disk")))));
    }

    #[test]
    fn each_kept_seed_belongs_to_a_mutant_of_the_worlds() {
        let is_unknown = |name: &&str| of_worlds().all(|(mutant, _)| mutant.name() != *name);
        assert_eq!(kept_seeds().into_keys().find(is_unknown), None);
    }
}
