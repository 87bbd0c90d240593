//! Real SQLite on the real VFS of three nodes, with the events in a random order.
//!
//! A seed chooses each step of each connection, and when a waiting connection goes on. It also plays the sender and the
//! clock of each node: it holds commands back, loses or reorders them, and lets the write token expire. It also
//! lets a node lag behind the log, as after a pause. Only one connection runs at a time, and all other nodes apply a
//! command before the next event. So a seed gives the same events on any machine.
//!
//! The checks know nothing of pages. They repeat the steps of a transaction on a plain SQLite database, for each
//! version that the transaction may have read, and compare the results. `docs/begin/guarantees.md` has the
//! rule that they check.
//!
//! ```sh
//! ORDER_SEEDS=500..600 cargo test --workspace --lib interleavings::random_orders -- --nocapture
//! ```
//!
//! A single seed, such as `500..501`, also prints its events.
//!
//! Reading order: `sqlite` (the steps), `client` (the thread of a connection), `program` (chooses a step), `model` (all
//! versions), `checks`, `world` (chooses an event), `scripts`.

mod checks;
mod client;
mod model;
mod program;
mod scripts;
#[allow(unsafe_code)]
mod sqlite;
mod world;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use crate::base::lock;
use crate::mutants::Mutant;

/// Generous: only a hang exceeds it.
const HANG: Duration = Duration::from_secs(120);
/// A seed mostly waits for its nodes.
const THREADS: usize = 3;
/// Any step may fail, so a VFS that fails all of them would pass the checks. Twenty seeds must have these counts, which
/// are about half of the usual ones.
const COUNTS_MIN: [(&str, u64); 8] = [
    ("successful steps", 4_000),
    ("committed versions", 170),
    ("commits on top of a pending commit", 40),
    ("confirmations", 200),
    ("reads beside a pending commit", 600),
    ("rollbacks", 100),
    ("lags", 30),
    ("violations that have awaited a commit", 1),
];
/// Mutants, each with a seed that catches it. `scripts` has the others.
const KEPT_SEEDS: [(Mutant, u64); 4] = [
    (Mutant::RoundOfAnotherRequest, 7),
    (Mutant::TransactionOnPending, 0),
    (Mutant::TransactionNotCaughtUp, 17),
    (Mutant::ViolationShownAtOnce, 8),
];

/// A broken guarantee, with the details.
type Verdict = Result<(), String>;
type Counts = BTreeMap<&'static str, u64>;

struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 += 1;
        xxhash_rust::xxh3::xxh3_64(&self.0.to_le_bytes()) % end
    }

    fn one_in(&mut self, cases: u64) -> bool {
        self.below(cases) == 0
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize].clone()
    }
}

/// Returns the counts of all seeds, and the failed ones with their violations.
fn run_seeds(seeds: Range<u64>, mutant: Option<Mutant>) -> (Counts, BTreeMap<u64, String>) {
    let is_traced = seeds.end - seeds.start == 1 && mutant.is_none();
    let seeds = Mutex::new(seeds);
    let results = Mutex::new((Counts::new(), BTreeMap::new()));
    let next_seed = || lock(&seeds).next();
    let work = || {
        while let Some(seed) = next_seed() {
            let mut counts = Counts::new();
            let verdict = world::run(seed, mutant, is_traced, &mut counts);
            let (totals, failures) = &mut *lock(&results);
            failures.extend(verdict.err().map(|violation| (seed, violation)));
            for (name, count) in counts {
                *totals.entry(name).or_default() += count;
            }
        }
    };
    thread::scope(|threads| {
        for _ in 0..THREADS {
            threads.spawn(work);
        }
    });
    results.into_inner().unwrap()
}

#[test]
fn random_orders_of_events_show_only_committed_versions() {
    let seeds = std::env::var("ORDER_SEEDS").unwrap_or_else(|_| "0..20".to_owned());
    let (first, end) = seeds.split_once("..").expect("ORDER_SEEDS looks like 500..600");
    let [first, end]: [u64; 2] = [first, end].map(|seed| seed.parse().unwrap());
    let (counts, failures) = run_seeds(first..end, None);
    println!("{counts:#?}");
    for (seed, violation) in &failures {
        println!("seed {seed}: {violation}");
    }
    assert!(failures.is_empty(), "these seeds fail: {:?}", failures.keys());
    for (name, count_min) in COUNTS_MIN {
        assert!(counts.get(name).unwrap_or(&0) >= &((end - first) / 20 * count_min), "too few {name}");
    }
}

/// A change of the events gives each seed another run. `new_seeds_for_the_mutants` then finds others.
#[test]
fn each_mutant_is_caught() {
    for (mutant, seed) in KEPT_SEEDS {
        let [without, with] = [None, Some(mutant)].map(|it| world::run(seed, it, false, &mut Counts::new()));
        assert!(without.is_ok() && with.is_err(), "{mutant:?} in seed {seed}: {without:?}, {with:?}");
    }
}

#[test]
#[ignore = "a tool, which prints the values for KEPT_SEEDS"]
fn new_seeds_for_the_mutants() {
    for (mutant, _) in KEPT_SEEDS {
        let mut batches = (0..600).step_by(6).map(|first| run_seeds(first..first + 6, Some(mutant)).1);
        println!("{mutant:?}: {:?}", batches.find_map(|mut failures| failures.pop_first()));
    }
}
