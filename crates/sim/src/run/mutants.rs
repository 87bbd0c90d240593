//! Tests whether the simulator finds bugs. A *mutant* is a cluster that lacks one safeguard. At least one of a thousand
//! seeds must fail because of the mutant. A mutant that survives shows that a check, a load or a fault is missing.
//!
//! A seed catches a mutant if it fails with the mutant and passes without it. A seed that fails in both cases proves
//! nothing and is reported.

use std::fmt;
use std::ops::Range;
use std::time::{Duration, Instant};

use slimcluster_core::mutants::Mutant;

use super::options::RunOptions;
use super::parameters::Profile;
use super::runner::{run_seed, run_seeds};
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
        Mutant::BlockNotVerified => Home::Test("cargo test -p slimcluster-pages --features mutants -- mutant"),
        _ if mutant.name().starts_with("pages-") => Home::Worlds(Profile::Pages),
        Mutant::GapUnreported | Mutant::MessageRepeated => Home::Worlds(Profile::Gossip),
        // These mutants show only if a log contains a command twice, and only a log made by hand does.
        // The other nodes never apply a command with a field that one node does not know.
        // No simulated cluster changes so many keys that the state forgets the first changes.
        // The last four need several rare faults at the same time.
        Mutant::SessionDedupSkipped
        | Mutant::NumbersForgottenEarly
        | Mutant::FieldDropped
        | Mutant::QuietWatcherLeftBehind
        | Mutant::PermitsKept
        | Mutant::HeldUntilTheEnd
        | Mutant::RenewalCountedFromCommit
        | Mutant::ExpiredWaiterServed => {
            Home::Test("cargo test -p slimcluster-core --features mutants --lib -- mutant")
        }
        // The node itself begins no change while another one is under way. The others need rare timings.
        Mutant::ChangeNotAwaited | Mutant::TenureFromAnswer | Mutant::TenureHandedOverAgain => {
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
        Mutant::StoppedVotersCounted
        | Mutant::PartialAnswerBelieved
        | Mutant::FoundedAtOnce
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
    /// Runs worlds of `profile` with the mutant until a seed fails because of it.
    pub fn run(mutant: Mutant, profile: Profile, seeds: Range<u64>, threads: usize) -> Self {
        let began = Instant::now();
        let healthy = RunOptions { profile: Some(profile), ..RunOptions::default() };
        let options = RunOptions { mutant: Some(mutant), ..healthy };
        let mut next = seeds.start;
        let mut caught = None;
        let mut anyway = Vec::new();
        while next < seeds.end && caught.is_none() {
            let (_, failures) = run_seeds(next..seeds.end, threads, options, true);
            let Some(failure) = failures.into_iter().next() else { break };
            next = failure.seed + 1;
            match run_seed(failure.seed, healthy) {
                Ok(_) => caught = Some((failure.seed, failure.violation)),
                Err(_) => anyway.push(failure.seed),
            }
        }
        let end = if caught.is_some() { next } else { seeds.end };
        Hunt { mutant, seeds: end - seeds.start, caught, anyway, took: began.elapsed() }
    }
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
