//! The result of a run: its counts if it was good, or a detailed report if it failed. Also the totals of many runs.

use std::fmt;
use std::time::Duration;

use slimcluster_core::base::situations::{Counts, Situation};

use super::parameters::Profile;
use super::plan::Plan;
use super::stats::{Stats, median};
use crate::checkers::Violation;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub seed: u64,
    /// The hash of everything that happened.
    pub hash: u64,
    pub stats: Stats,
    pub situations: Counts,
}

/// A run in which a property did not hold.
#[derive(Clone, Debug)]
pub struct Failure {
    pub seed: u64,
    pub plan: Plan,
    /// The violated property, and what was seen.
    pub violation: Violation,
    /// The time of the failure, in virtual microseconds.
    pub at: u64,
    /// The world, in one line.
    pub world: String,
    /// The nodes, one line each.
    pub nodes: Vec<String>,
    /// The last lines of the trace.
    pub lines: Vec<String>,
    /// The deliberate bug of the run, if it has one.
    pub mutant: Option<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {} fails after {}.{:06} s", self.seed, self.at / 1_000_000, self.at % 1_000_000)?;
        writeln!(f, "  {}", self.violation)?;
        writeln!(f, "\n  {}", self.world)?;
        for node in &self.nodes {
            writeln!(f, "  {node}")?;
        }
        writeln!(f)?;
        for line in &self.lines {
            writeln!(f, "  {line}")?;
        }
        write!(f, "\nreplay: {}", self.replay())
    }
}

impl Failure {
    /// Returns the shell command that runs the plan again.
    pub fn replay(&self) -> String {
        let mut command = "cargo run --release -p slimcluster-sim".to_owned();
        if self.mutant.is_some() {
            command += " --features mutants";
        }
        let drawn = |profile| Plan::draw(self.seed, profile) == self.plan;
        if drawn(None) {
            command += &format!(" -- replay {} --trace", self.seed);
        } else if let Some((_, name, _)) = Profile::ALL.iter().find(|(profile, ..)| drawn(Some(*profile))) {
            command += &format!(" -- replay {} --profile {name} --trace", self.seed);
        } else {
            command += " -- replay FILE.toml --trace";
        }
        match &self.mutant {
            Some(mutant) => format!("{command} --mutant {mutant}"),
            None => command,
        }
    }
}

/// The sums and medians of good runs.
#[derive(Clone, Debug)]
pub struct Totals {
    pub seeds: u64,
    /// Sums of all counts. Times are virtual microseconds.
    pub sums: Stats,
    /// How often each situation occurred, in the order of [`Situation::ALL`].
    pub situations: Counts,
    /// For each seed: appends, appends under faults, reads, faults. A day has about 300,000 seeds, so this stays small.
    middles: [Vec<u64>; 4],
}

impl Default for Totals {
    fn default() -> Self {
        Totals { seeds: 0, sums: Stats::default(), situations: [0; Situation::ALL.len()], middles: Default::default() }
    }
}

impl Totals {
    pub fn add(&mut self, report: &Report) {
        self.seeds += 1;
        self.sums.add(&report.stats);
        for (sum, count) in self.situations.iter_mut().zip(&report.situations) {
            *sum += count;
        }
        let Stats { acknowledged, acknowledged_in_faults, reads, faults, .. } = &report.stats;
        let middles = [*acknowledged, *acknowledged_in_faults, *reads, faults.total()];
        for (values, value) in self.middles.iter_mut().zip(middles) {
            values.push(value);
        }
    }

    /// The median of acknowledged appends per seed.
    pub fn acknowledged_median(&self) -> u64 {
        median(self.middles[0].iter().copied())
    }

    pub fn acknowledged_in_faults_median(&self) -> u64 {
        median(self.middles[1].iter().copied())
    }

    pub fn reads_median(&self) -> u64 {
        median(self.middles[2].iter().copied())
    }

    pub fn faults_median(&self) -> u64 {
        median(self.middles[3].iter().copied())
    }

    pub fn rarer_than(&self, times: u64) -> Vec<Situation> {
        let counted = Situation::ALL.iter().zip(&self.situations);
        counted.filter(|(_, count)| **count < times).map(|(situation, _)| *situation).collect()
    }

    pub fn situations_reached(&self) -> usize {
        Situation::ALL.len() - self.rarer_than(1).len()
    }

    pub fn virtual_time(&self) -> Duration {
        Duration::from_micros(self.sums.time)
    }

    pub fn virtual_hours(&self) -> f64 {
        self.virtual_time().as_secs_f64() / 3_600.0
    }

    /// Virtual time per CPU time; 0 if no CPU time was used.
    pub fn speedup(&self, core_time: Duration) -> f64 {
        let seconds = core_time.as_secs_f64();
        if seconds > 0.0 { self.virtual_time().as_secs_f64() / seconds } else { 0.0 }
    }

    pub fn faults(&self) -> String {
        self.sums.faults.iter().map(|(kind, count)| format!("{kind} {count}")).collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stats { events, crashes, elections, starts, recovery_crashes, .. } = &self.sums;
        let Stats { writes, fetches, media_checks, unknown, refused, changes, faults, .. } = &self.sums;
        writeln!(
            f,
            "{} good seeds, {:.2} virtual hours: {events} events, {} faults, {crashes} crashes, {elections} leaders",
            self.seeds,
            self.virtual_hours(),
            faults.total()
        )?;
        writeln!(
            f,
            "{starts} starts ({recovery_crashes} crashed while recovering), {writes} batches on disk, {fetches} reads of the log, \
             {media_checks} acknowledgements looked up on media, {unknown} unknown outcomes, {refused} refusals, \
             {changes} changes of configurations"
        )?;
        writeln!(f, "faults: {}", self.faults())?;
        let hours = self.sums.watched as f64 / 3.6e9;
        if hours > 0.0 {
            // A false positive fails its run, so there was none. With 95 % confidence, the true mean is below three.
            writeln!(f, "no false positive in {hours:.1} member-hours, so less than {:.4} per hour", 3.0 / hours)?;
        }
        write!(
            f,
            "median per seed: {} appends acknowledged ({} under faults), {} reads, {} faults; {} of {} situations reached",
            self.acknowledged_median(),
            self.acknowledged_in_faults_median(),
            self.reads_median(),
            self.faults_median(),
            self.situations_reached(),
            Situation::ALL.len()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(acknowledged: u64, reached: bool) -> Report {
        let mut stats = Stats { acknowledged, time: 60_000_000, ..Stats::default() };
        stats.faults.count("lost-packet");
        let mut situations = [0; Situation::ALL.len()];
        situations[0] = u64::from(reached);
        Report { seed: 1, hash: 0, stats, situations }
    }

    #[test]
    fn runs_add_up() {
        let mut totals = Totals::default();
        for (acknowledged, reached) in [(5, true), (9, false), (7, true)] {
            totals.add(&report(acknowledged, reached));
        }
        assert_eq!((totals.seeds, totals.acknowledged_median(), totals.sums.acknowledged), (3, 7, 21));
        assert_eq!((totals.situations_reached(), totals.situations[0]), (1, 2));
        assert_eq!(totals.rarer_than(3).len(), Situation::ALL.len());
        assert_eq!(totals.faults(), "lost-packet 3");
        assert_eq!(totals.speedup(Duration::from_secs(2)), 90.0);
        assert_eq!(totals.speedup(Duration::ZERO), 0.0);
    }
}
