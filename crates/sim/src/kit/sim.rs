//! The interface of the test kit.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use slimcluster_core::base::random::Random;
use slimcluster_core::machine::StateMachine;

use super::journal::{Promise, Promises};
use super::load::{Draw, MachineLoad, Older, SharedJournal, encoded, lock};
use super::plan::{self, Choice, Faults};
use super::replays;
use super::replica::OldBuild;
use super::show::{SEED_VARIABLE, TestFailure};
use crate::checkers::Violation;
use crate::run::options::RunOptions;
use crate::run::panics;
use crate::run::parameters::NODES_MAX;
use crate::run::plan::{Concern, stream};
use crate::run::runner::run_once;
use crate::run::trace::Detail;

/// Each client has one operation at a time, so this also limits how many operations overlap. The search for a
/// linearizable order tries their possible orders. With 24 clients, the search gives up on correct state machines.
const CLIENTS_MAX: usize = 12;
/// Simulating one hour takes some minutes of real time.
const DURATION_MAX: Duration = Duration::from_secs(3_600);

/// A simulated cluster of the state machine `S`, for ordinary tests.
///
/// ```
/// use serde::{Deserialize, Serialize};
/// use slimcluster_sim::{ApplyContext, Faults, Sim, StateMachine};
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Counter(u64);
///
/// impl StateMachine for Counter {
///     type Command = u64;
///     type Reply = u64;
///
///     fn apply(&mut self, _: &ApplyContext, add: u64) -> u64 {
///         self.0 += add;
///         self.0
///     }
/// }
///
/// // In a `#[test]`:
/// let runs = Sim::<Counter>::nodes(3).seeds(0..3).faults(Faults::all()).run(|rng| rng.below(10));
/// assert!(runs.commands > 100);
/// ```
///
/// Every run is checked for these properties:
///
/// | property | meaning |
/// |---|---|
/// | equal replicas | after the same commands, replicas hold the same bytes and gave the same answers |
/// | determinism | the same log, applied again later in the same process, gives the same bytes and answers |
/// | snapshot round trip | a state that is written and read back gives the same bytes again, and behaves the same |
/// | exactly once | a command takes effect once, however often it is sent, and its caller gets the right answer |
/// | durability | after a power loss of all nodes, everything that was acknowledged is there |
/// | linearizability | one order of the operations explains all answers and reads |
/// | apply goes on | no command panics, and every command can be read |
///
/// The kit checks SlimCluster itself as well. [`Sim::always`] and [`Sim::eventually`] add conditions of your own. A
/// failure names the property and the seed, and shows how to run this seed again. If two states differ, the failure
/// also shows the difference and the last command before it.
///
/// The kit also compares the nodes' states after each `on_deadline` call. Its reports include these calls when they
/// count and number commands.
///
/// # Options
///
/// | method | default | meaning |
/// |---|---|---|
/// | `Sim::<S>::nodes(n)` | required | the number of nodes that run the state machine `S`, 1 to 9 |
/// | `.seed(s)`, `.seeds(a..b)` | `0..10` | the seeds to run, one at a time, until a seed fails |
/// | `.faults(..)` | `Faults::all()` | the kinds of faults from which each seed picks a random subset |
/// | `.clients(n)` | 4 | the number of clients, 1 to 12 |
/// | `.duration(d)` | 10 s | the simulated time with faults after the cluster has formed, at most 1 h |
///
/// To restrict the faults, pass `Faults::none()`, `Faults::only([Fault::Crashes, ..])` or
/// `Faults::all().without(Fault::Network)`.
///
/// A test that would check nothing fails instead of passing. This applies to zero nodes, zero clients, an empty seed
/// range, and a run in which no command was applied.
///
/// # Limits
///
/// * **Coarse clocks go undetected.** The simulator notices that `apply` reads a real clock only if two executions of
///   one command see different values: on two nodes, or when the end of the test replays the first seed's log. So code
///   that reads only the current day passes. So does code whose clock value never reaches the state or a reply.
/// * **Differences between hosts go undetected.** All simulated nodes run in one process, and share its environment
///   variables, host name and compiled-in values. To test two versions of your state machine together, use
///   [`Sim::upgrading_from`].
/// * **The linearizability check covers only the first 1,000 operations of a run.** It keeps a copy of the state for
///   each, up to 16 MiB in total, so with a large state it covers fewer. If too many operations overlap in time, the
///   check retries on the first 500, then 250, but never on fewer than 100. If it still cannot finish, the test fails
///   with "could not be judged"; use fewer clients or a shorter duration. All other checks cover every operation.
/// * **Commands that the closure passed to `Sim::run` never generates are not tested.** `run` returns the number of
///   commands that were applied.
/// * **The closure passed to `Sim::run` must take all its randomness from `rng`,** and keep no state of its own.
///   Otherwise a seed does not reproduce its run.
/// * **An infinite loop or stack overflow in `apply` hangs or aborts the test without naming the seed.** To find the
///   cause, run the seeds one at a time, and print each command in `apply`.
/// * **A slow `apply` goes undetected,** because time is simulated.
/// * **Your read closures are not tested.** The simulator reads whole states instead of calling `Replicated::read`
///   closures.
/// * **Commands are always encoded as MessagePack,** in the human-readable mode if the state machine has
///   `HUMAN_READABLE`. The test fails for a command type that only JSON or your custom codec can decode.
pub struct Sim<S: StateMachine> {
    choice: Choice,
    seeds: Range<u64>,
    /// Runs only this seed instead of the range.
    only: Option<u64>,
    always: Vec<Promise<S>>,
    eventually: Vec<Promise<S>>,
    older: Option<Arc<Older<S>>>,
    #[cfg(feature = "mutants")]
    mutant: Option<slimcluster_core::base::mutants::Mutant>,
}

/// The totals of successful runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Runs {
    /// The number of seeds.
    pub seeds: u64,
    /// The number of applied commands.
    pub commands: u64,
    /// The number of commands that were acknowledged during the faults. Later commands face only the final power loss.
    pub commands_under_faults: u64,
    /// The number of answered reads.
    pub reads: u64,
    /// The number of faults, including failed disk calls and lost packets. Packets lost at the same time are one fault.
    pub faults: u64,
    /// The number of processes that crashed or were stopped, including those of the final power loss.
    pub crashes: u64,
    /// The virtual time of all runs together.
    pub time: Duration,
}

impl<S: StateMachine> Sim<S> {
    /// A cluster of 1 to 9 nodes. The defaults are the seeds 0 to 9, all faults, 10 virtual seconds and 4 clients.
    pub fn nodes(nodes: usize) -> Self {
        let choice = Choice { nodes, faults: Faults::all(), clients: 4, faults_for: 10_000_000, upgrades: false };
        Sim {
            choice,
            seeds: 0..10,
            only: None,
            always: Vec::new(),
            eventually: Vec::new(),
            older: None,
            #[cfg(feature = "mutants")]
            mutant: None,
        }
    }

    /// Runs only this seed.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.only = Some(seed);
        self
    }

    /// Runs these seeds one after the other, until one fails.
    #[must_use]
    pub fn seeds(mut self, seeds: Range<u64>) -> Self {
        self.seeds = seeds;
        self.only = None;
        self
    }

    /// Sets the faults that may occur.
    #[must_use]
    pub fn faults(mut self, faults: Faults) -> Self {
        self.choice.faults = faults;
        self
    }

    /// Sets the number of clients, 1 to 12. Each has one operation at a time. With more clients, too many operations
    /// would overlap, and the search for an order that explains them would not end.
    #[must_use]
    pub fn clients(mut self, clients: usize) -> Self {
        self.choice.clients = clients;
        self
    }

    /// Sets how long faults may occur after the cluster has formed, at most an hour of virtual time. The clients
    /// continue for some seconds after the faults. Then all nodes lose power and start again.
    #[must_use]
    pub fn duration(mut self, duration: Duration) -> Self {
        self.choice.faults_for = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self
    }

    /// All nodes begin with the state machine `Old`. During the run, an operator upgrades them one at a time, and
    /// sometimes goes back. The clients submit commands of both builds; `draw` returns those of the old one.
    ///
    /// So the run finds a new build that cannot read old commands, or gives them another effect without a new version.
    #[must_use]
    pub fn upgrading_from<Old: StateMachine>(
        mut self,
        draw: impl Fn(&mut Random) -> Old::Command + Send + Sync + 'static,
    ) -> Self {
        let draw = named(draw);
        self.older = Some(Arc::new(Older {
            replica: Box::new(|| Arc::new(OldBuild::<Old, S>::default())),
            draw: Box::new(move |rng| encoded::<Old>(&draw(rng))),
        }));
        self.choice.upgrades = true;
        self
    }

    /// Adds a condition for every replica after every command. The test fails if `holds` returns `false` or panics.
    #[must_use]
    pub fn always(mut self, name: impl Into<String>, holds: impl Fn(&S) -> bool + Send + Sync + 'static) -> Self {
        self.always.push(Promise { name: name.into(), holds: Box::new(holds), at_end: false });
        self
    }

    /// Adds a condition for every replica at the end, when all faults are over and all commands are applied. The test
    /// fails if `holds` returns `false` or panics. `holds` must not change the state, not even through a lock or cell.
    #[must_use]
    pub fn eventually(mut self, name: impl Into<String>, holds: impl Fn(&S) -> bool + Send + Sync + 'static) -> Self {
        self.eventually.push(Promise { name: name.into(), holds: Box::new(holds), at_end: true });
        self
    }

    /// Removes a safeguard from SlimCluster itself, to test that the kit notices.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn mutant(mut self, mutant: slimcluster_core::base::mutants::Mutant) -> Self {
        self.mutant = Some(mutant);
        self
    }

    /// Runs the seeds. The clients submit the commands that `draw` returns, and also read the state. The environment
    /// variable `SLIMCLUSTER_SIM_SEED` selects a single seed to run instead, with a more detailed report.
    ///
    /// # Panics
    ///
    /// Panics with the report of the failure if [`Sim::check`] fails.
    #[track_caller]
    pub fn run(self, draw: impl Fn(&mut Random) -> S::Command + Send + Sync + 'static) -> Runs {
        match self.check(draw) {
            Ok(runs) => runs,
            // Use no closure here, because the panic must name the line of the test.
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Like [`Sim::run`], but returns the failure.
    ///
    /// # Errors
    ///
    /// Returns [`TestFailure::Setup`] if the settings are invalid, [`TestFailure::Seed`] for the first seed that fails.
    pub fn check(
        self,
        draw: impl Fn(&mut Random) -> S::Command + Send + Sync + 'static,
    ) -> Result<Runs, Box<TestFailure>> {
        let alone = match std::env::var(SEED_VARIABLE) {
            Ok(text) => Some(
                text.trim()
                    .parse::<u64>()
                    .map_err(|_| setup(format!("{SEED_VARIABLE} is {text:?}, and should be the number of a seed")))?,
            ),
            Err(_) => None,
        };
        let detail = if alone.is_some() { Detail::Tail } else { Detail::Hash };
        let options = RunOptions {
            detail,
            #[cfg(feature = "mutants")]
            mutant: self.mutant,
            ..RunOptions::default()
        };
        let Sim { choice, seeds, only, always, eventually, older, .. } = self;
        validate(&choice, only, &seeds)?;
        let draw = named(draw);
        let test = Test { choice, options, draw, always: always.into(), eventually: eventually.into(), older };
        let seeds = match alone.or(only) {
            Some(seed) => seed..=seed,
            None => seeds.start..=seeds.end.saturating_sub(1),
        };
        let began = Instant::now();
        let mut runs = Runs::default();
        let mut first = None;
        for seed in seeds.clone() {
            let journal = test.run(seed, &mut runs)?;
            first.get_or_insert(journal);
        }
        // Apply the log of the first seed again, as late as possible. A slow clock in `apply` may have ticked by now.
        let Some(journal) = first else { return Ok(runs) };
        let again = replays::determinism::<S>(&lock(&journal).records);
        again.map_err(|violation| {
            let detail = format!("{}\n(applied again after {:.1} s)", violation.detail, began.elapsed().as_secs_f64());
            test.failure(*seeds.start(), Violation { detail, ..violation }, 0, Vec::new())
        })?;
        Ok(runs)
    }
}

struct Test<S: StateMachine> {
    choice: Choice,
    options: RunOptions,
    draw: Draw<S>,
    always: Promises<S>,
    eventually: Promises<S>,
    older: Option<Arc<Older<S>>>,
}

impl<S: StateMachine> Test<S> {
    fn run(&self, seed: u64, runs: &mut Runs) -> Result<SharedJournal, Box<TestFailure>> {
        let journal = SharedJournal::default();
        let load = MachineLoad {
            draw: Arc::clone(&self.draw),
            always: Arc::clone(&self.always),
            eventually: Arc::clone(&self.eventually),
            journal: Arc::clone(&journal),
            rng: stream(seed, Concern::Client, u64::MAX),
            replicas: BTreeMap::new(),
            older: self.older.clone(),
        };
        // Do not run a failed seed again for its trace. A nondeterministic state machine could pass the second time.
        match run_once(&plan::draw(seed, &self.choice), self.options, Box::new(load), u64::MAX) {
            Ok(report) => {
                let journal_now = lock(&journal);
                runs.seeds += 1;
                runs.commands += journal_now.records.len() as u64;
                runs.commands_under_faults += report.stats.acknowledged_in_faults;
                runs.reads += journal_now.reads;
                runs.faults += report.stats.faults.total();
                runs.crashes += report.stats.crashes;
                runs.time += Duration::from_micros(report.stats.time);
                drop(journal_now);
                Ok(journal)
            }
            Err(failure) => {
                // Prefer the violation in the journal, because it shows commands and states as readable text.
                let violation = lock(&journal).verdict().err().unwrap_or(failure.violation);
                Err(self.failure(seed, violation, failure.at, failure.lines))
            }
        }
    }

    fn failure(&self, seed: u64, violation: Violation, at: u64, trace: Vec<String>) -> Box<TestFailure> {
        let Choice { nodes, faults, clients, .. } = &self.choice;
        let when = format!("{}.{:03} s into the run", at / 1_000_000, at / 1_000 % 1_000);
        Box::new(TestFailure::Seed {
            seed,
            property: violation.property.to_owned(),
            detail: violation.detail,
            world: format!("{when}; {nodes} nodes, {clients} clients, faults: {faults}"),
            trace,
            test: std::thread::current().name().filter(|name| *name != "main").map(str::to_owned),
        })
    }
}

impl fmt::Display for Runs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Runs { seeds, commands, commands_under_faults, reads, faults, crashes, time } = self;
        write!(f, "{seeds} seeds, {commands} commands ({commands_under_faults} under faults), {reads} reads, ")?;
        write!(f, "{faults} faults, {crashes} crashes, {} virtual seconds", time.as_secs())
    }
}

/// Makes a panic in `draw` name the user's closure. Otherwise it would look like a bug of the simulator.
fn named<C>(draw: impl Fn(&mut Random) -> C + Send + Sync) -> Arc<impl Fn(&mut Random) -> C + Send + Sync> {
    Arc::new(move |rng: &mut Random| {
        catch_unwind(AssertUnwindSafe(|| draw(rng))).unwrap_or_else(|panic| {
            let text = panics::text(&*panic);
            // `resume_unwind` does not print the panic a second time.
            resume_unwind(Box::new(format!("the test's own closure that draws commands panicked: {text}")))
        })
    })
}

fn setup(why: String) -> Box<TestFailure> {
    Box::new(TestFailure::Setup(why))
}

fn validate(choice: &Choice, only: Option<u64>, seeds: &Range<u64>) -> Result<(), Box<TestFailure>> {
    let Choice { nodes, clients, faults_for, .. } = *choice;
    let duration = Duration::from_micros(faults_for);
    let checks = [
        (nodes == 0 || nodes > NODES_MAX, format!("nodes({nodes}): a simulated cluster has 1 to {NODES_MAX} nodes")),
        (
            clients == 0 || clients > CLIENTS_MAX,
            format!("clients({clients}): without a client there are no commands, and {CLIENTS_MAX} is the most"),
        ),
        (
            only.is_none() && seeds.is_empty(),
            format!("seeds({}..{}): the range is empty, no seed would run", seeds.start, seeds.end),
        ),
        (
            duration.is_zero() || duration > DURATION_MAX,
            format!("duration({duration:?}): it is above zero and at most {DURATION_MAX:?}"),
        ),
    ];
    checks.into_iter().find(|(wrong, _)| *wrong).map_or(Ok(()), |(_, why)| Err(setup(why)))
}
