//! Runs the test cases of a deprecated conformance suite (see `suites.rs`), and collects the results in a `Report`.
//!
//! Each case checks one *promise*: a property of a plug-in that this library relies on. A `Finding` is the result of a
//! case, and a `Breach` is a failure.

#![allow(deprecated, reason = "this file defines the deprecated items")]

use std::cell::Cell;
use std::fmt;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use slimcluster_core::random::Random;

/// Generous: only a hang exceeds it.
const CASE_TIME_MAX: Duration = Duration::from_secs(120);
/// The seed of the random numbers, unless a suite sets another one.
const SEED_DEFAULT: u64 = 1;

/// Which cases of a suite run, and with which random numbers.
pub(super) struct Selection {
    pub seed: u64,
    /// The name of the only case to run. `None` runs all.
    pub only: Option<String>,
}

impl Default for Selection {
    fn default() -> Self {
        Selection { seed: SEED_DEFAULT, only: None }
    }
}

thread_local! {
    /// Each case has a thread of its own.
    static SEED: Cell<u64> = const { Cell::new(SEED_DEFAULT) };
}

/// The random numbers of a promise. They are fixed, unless a suite has set another seed.
pub(super) fn random() -> Random {
    Random::new(SEED.get())
}

/// A promise that was not kept.
#[deprecated(note = "use `storage_tests!`, `transport_tests!` or `codec_tests!`")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "failure")]
pub struct Breach {
    /// The promise.
    pub expected: String,
    /// The message of the failed check.
    pub seen: String,
}

/// The result of one case.
#[deprecated(note = "use `storage_tests!`, `transport_tests!` or `codec_tests!`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The promise was kept.
    Kept,
    /// The promise was not kept.
    Breached(Breach),
    /// The case did not run, for this reason.
    NotAsked(&'static str),
}

/// The findings of all cases of one suite.
#[deprecated(note = "use `storage_tests!`, `transport_tests!` or `codec_tests!`")]
#[derive(Clone, Debug)]
#[must_use = "a report fails no test until it is asserted"]
pub struct Report {
    /// The kind of plug-in, such as "storage".
    subject: &'static str,
    seed: u64,
    findings: Vec<(&'static str, Finding)>,
}

/// The name and the function of a test case. `Given` is the plug-in under test. The function panics if the test fails,
/// and returns an error with the reason if it is skipped.
pub(super) type Case<Given> = (&'static str, fn(&Given) -> Result<(), &'static str>);

impl Report {
    /// Runs the cases one after the other.
    ///
    /// # Panics
    /// If `only` names no case, because a test that checks nothing must not pass.
    pub(super) fn of<Given: Send + Sync + 'static>(
        subject: &'static str,
        Selection { seed, only }: Selection,
        cases: &[Case<Given>],
        given: Given,
    ) -> Report {
        let given = std::sync::Arc::new(given);
        let run = |&(name, check): &Case<Given>| {
            let given = std::sync::Arc::clone(&given);
            (name, run_case(name, seed, move || check(&given)))
        };
        let asked = cases.iter().filter(|(name, _)| only.as_deref().is_none_or(|only| only == *name));
        let findings: Vec<_> = asked.map(run).collect();
        let names: Vec<&str> = cases.iter().map(|case| case.0).collect();
        assert!(!findings.is_empty(), "the contract of a {subject} has no case {only:?}; it has {names:?}");
        Report { subject, seed, findings }
    }

    /// The names of all cases, in the order of the suite.
    pub fn names(&self) -> Vec<&'static str> {
        self.named(|_| true)
    }

    /// The names of the cases whose promise was not kept.
    pub fn breached(&self) -> Vec<&'static str> {
        self.named(|finding| matches!(finding, Finding::Breached(_)))
    }

    /// The names of the cases that did not run.
    pub fn not_asked(&self) -> Vec<&'static str> {
        self.named(|finding| matches!(finding, Finding::NotAsked(_)))
    }

    /// The finding of the case with this name, if the report has it.
    pub fn finding(&self, name: &str) -> Option<&Finding> {
        self.findings.iter().find(|(case, _)| *case == name).map(|(_, finding)| finding)
    }

    /// Prints the findings.
    ///
    /// # Panics
    /// With the whole report, if a promise was not kept.
    #[track_caller]
    pub fn assert_kept(&self) {
        assert!(self.breached().is_empty(), "{self}");
        println!("{self}");
    }

    fn named(&self, is_wanted: fn(&Finding) -> bool) -> Vec<&'static str> {
        self.findings.iter().filter(|(_, finding)| is_wanted(finding)).map(|(name, _)| *name).collect()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { subject, seed, findings } = self;
        let breached = self.breached().len();
        let not_asked = self.not_asked().len();
        let kept = findings.len() - breached - not_asked;
        writeln!(
            f,
            "the contract of a {subject}, seed {seed}: {kept} kept, {breached} breached, {not_asked} not asked"
        )?;
        findings.iter().try_for_each(|(name, finding)| match finding {
            Finding::Kept => writeln!(f, "  kept      {name}"),
            Finding::NotAsked(reason) => writeln!(f, "  not asked {name} ({reason})"),
            Finding::Breached(Breach { seen, .. }) => writeln!(f, "  BREACHED  {name}\n      seen:     {seen}"),
        })
    }
}

/// Runs one case on a thread of its own, so that a panic or a hang ends only this case.
fn run_case(name: &str, seed: u64, check: impl FnOnce() -> Result<(), &'static str> + Send + 'static) -> Finding {
    let breached = |seen: String| Finding::Breached(Breach { expected: name.replace('_', " "), seen });
    let (sender, result) = mpsc::channel();
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        SEED.set(seed);
        // The receiver is gone once the time is up.
        let _ = sender.send(check());
    });
    let thread = thread.expect("a thread for the case");
    match result.recv_timeout(CASE_TIME_MAX) {
        Ok(result) => result.map_or_else(Finding::NotAsked, |()| Finding::Kept),
        Err(RecvTimeoutError::Timeout) => breached(format!("no result after {CASE_TIME_MAX:?}")),
        Err(RecvTimeoutError::Disconnected) => {
            let panic = thread.join().expect_err("a case without a result has panicked");
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            breached(text.unwrap_or("a panic without a message").to_owned())
        }
    }
}
