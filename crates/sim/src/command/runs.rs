//! `seeds`, `soak`, `hashes`, `situations`, `mutants` and `membership` run many seeds.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use slimcluster_core::base::situations::Situation;
use slimcluster_sim::run::parameters::Profile;
use slimcluster_sim::special::membership::{self, Row};
use slimcluster_sim::{Failure, RunOptions, Totals, run_each};
use xxhash_rust::xxh3::xxh3_64;

use super::arguments::{Arguments, USAGE, count, say};
use super::replay::make_small;

/// The first seed has at most 48 bits, so it is short to read and fits into TOML.
const BASE_BITS: u32 = 48;
const BASE_MAX: u64 = (1 << BASE_BITS) - 1;
/// The default of `situations`. On two cores, this takes about a minute.
const SEEDS: u64 = 200;
const PROGRESS_EVERY: Duration = Duration::from_secs(10);
/// A soak of at least this length must reach every situation (a rare case that the code counts). Some occur only once
/// in a few hundred seeds, so a shorter soak may miss them.
const LONG: Duration = Duration::from_secs(30 * 60);
/// A long soak must reach each situation this often.
const REACHED_MIN: u64 = 10;
/// The medians below mean something only for at least this many seeds.
const MANY: u64 = 1_000;
/// The median of acknowledged appends per seed must be at least this. With less load, a long run proves little.
const ACKNOWLEDGED_MEDIAN_MIN: u64 = 500;
/// Like [`ACKNOWLEDGED_MEDIAN_MIN`], but counts only the appends that were acknowledged during the faults.
const ACKNOWLEDGED_IN_FAULTS_MEDIAN_MIN: u64 = 200;
/// The median of faults per seed must be at least this.
const FAULTS_MEDIAN_MIN: u64 = 100;

/// Prints the goals of the membership as a table, and as one line of JSON each.
pub(super) fn membership(arguments: &Arguments) -> Result<bool, String> {
    let rows = membership::measure(count("--seeds", arguments.text("--seeds").unwrap_or("10"))?);
    say!("| | Goal | Measured |\n|---|---:|---:|");
    for Row { case, goal, value } in &rows {
        say!("| {case} | {goal} | {} |", (value * 100.0).round() / 100.0);
    }
    for Row { case, goal, value } in &rows {
        say!("{}", serde_json::json!({ "case": case, "goal": goal, "value": value, "met": value <= goal }));
    }
    Ok(rows.iter().all(|row| row.value <= row.goal))
}

/// Runs a number of successive seeds from `--base` on, as `.ci/run` does.
pub(super) fn seeds(arguments: &Arguments) -> Result<bool, String> {
    let count = count("seeds", arguments.alone().ok_or(USAGE)?)?;
    let base = arguments.text("--base").map_or(0, named);
    let options = arguments.run_options()?;
    let threads = arguments.threads()?;
    let keep_going = arguments.has("--keep-going");
    say!("{count} seeds from {base} on");
    let began = Instant::now();
    let until = |_: &Totals, failures: &[Failure]| !failures.is_empty() && !keep_going;
    let (totals, failures, core_time) = run(base..base.saturating_add(count), threads, options, until);
    match failures.first() {
        Some(failure) if !keep_going => make_small(failure, options, threads),
        _ => {
            for Failure { seed, at, violation, .. } in &failures {
                say!("seed {seed} fails after {}.{:06} s: {violation}", at / 1_000_000, at % 1_000_000);
            }
        }
    }
    say!("{totals}");
    say!(
        "{:.0} s, of which {:.0} core-seconds in worlds: {:.0} x real time per core",
        began.elapsed().as_secs_f64(),
        core_time.as_secs_f64(),
        totals.speedup(core_time)
    );
    let unreached: Vec<&str> = totals.rarer_than(1).into_iter().map(Situation::describe).collect();
    if !unreached.is_empty() {
        say!("not reached: {}", unreached.join("; "));
    }
    let has_load =
        !matches!(options.profile, Some(Profile::Gossip | Profile::Mishaps | Profile::Platform | Profile::Operator));
    let complaints = if totals.seeds >= MANY && has_load { too_light(&totals) } else { Vec::new() };
    complaints.iter().for_each(|complaint| say!("{complaint}"));
    Ok(failures.is_empty() && complaints.is_empty())
}

/// Runs fresh seeds until the time is up or one fails.
pub(super) fn soak(arguments: &Arguments) -> Result<bool, String> {
    let minutes = arguments.count("--minutes")?.ok_or(USAGE)?;
    let base = arguments.text("--seed-base").map_or_else(fresh, named);
    let options = arguments.run_options()?;
    let threads = arguments.threads()?;
    say!("{minutes} minutes of fresh seeds, from {base} on");
    let began = Instant::now();
    let length = Duration::from_secs(minutes.saturating_mul(60));
    let mut said = began;
    let (totals, failures, core_time) = run(base.., threads, options, |totals, failures| {
        if said.elapsed() >= PROGRESS_EVERY {
            said = Instant::now();
            say!("{}", progress(totals, began.elapsed()));
        }
        !failures.is_empty() || began.elapsed() >= length
    });
    let complaints = if began.elapsed() >= LONG { complaints(&totals) } else { Vec::new() };
    if let Some(failure) = failures.first() {
        make_small(failure, options, threads);
    }
    say!("{totals}");
    for complaint in &complaints {
        say!("{complaint}");
    }
    say!("{}", last_line(&totals, core_time, failures.len()));
    Ok(failures.is_empty() && complaints.is_empty())
}

/// Prints the trace hash of each seed, in order. A change that keeps the behaviour also keeps this output.
pub(super) fn hashes(arguments: &Arguments) -> Result<bool, String> {
    let count = count("hashes", arguments.alone().ok_or(USAGE)?)?;
    let base = arguments.text("--base").map_or(0, named);
    let mut hashes = BTreeMap::new();
    run_each(base..base.saturating_add(count), arguments.threads()?, arguments.run_options()?, |seed, outcome| {
        hashes.insert(seed, outcome.map(|report| report.hash).ok());
        ControlFlow::Continue(())
    });
    for (seed, hash) in &hashes {
        say!("{seed} {}", hash.map_or("fails".to_owned(), |hash| format!("{hash:016x}")));
    }
    Ok(hashes.values().all(Option::is_some))
}

/// Shows which situations some seeds reach, and how often.
pub(super) fn situations(arguments: &Arguments) -> Result<bool, String> {
    let seeds = arguments.alone().map_or(Ok(SEEDS), |text| count("situations", text))?;
    let base = arguments.text("--base").map_or(0, named);
    let options = arguments.run_options()?;
    let threads = arguments.threads()?;
    let (totals, failures, _) = run(base..base.saturating_add(seeds), threads, options, |_, _| false);
    failures.iter().for_each(|failure| say!("{failure}"));
    for (situation, count) in Situation::ALL.iter().zip(&totals.situations) {
        say!("{count:>12}  {:<32} {}", format!("{situation:?}"), situation.describe());
    }
    let reached = totals.situations_reached();
    let all = Situation::ALL.len();
    say!("{reached} of {all} situations reached in {seeds} seeds from {base} on");
    Ok(failures.is_empty() && reached == all)
}

#[cfg(not(feature = "mutants"))]
pub(super) fn mutants(_: &Arguments) -> Result<bool, String> {
    Err("mutants needs a build with `--features mutants`".to_owned())
}

/// Shows how many seeds it takes to find each deliberate bug.
#[cfg(feature = "mutants")]
pub(super) fn mutants(arguments: &Arguments) -> Result<bool, String> {
    use slimcluster_core::base::mutants::Mutant;
    use slimcluster_sim::run::mutants::{Home, Hunt, SEEDS_MAX, home, kept_seeds, of_worlds};

    let seeds = arguments.count("--seeds")?.unwrap_or(SEEDS_MAX);
    let base = arguments.text("--base").map_or(0, named);
    let only = arguments.text("--only").map(str::parse::<Mutant>).transpose().map_err(|error| error.to_string())?;
    let threads = arguments.threads()?;
    if let Some((only, Home::Test(command))) = only.map(|only| (only, home(only))) {
        return Err(format!("{only} needs what no world here has; it is caught by: {command}"));
    }
    let mutants: Vec<_> = of_worlds().filter(|(mutant, _)| only.is_none_or(|only| only == *mutant)).collect();
    say!("at most {seeds} seeds for each of {} mutants, from {base} on", mutants.len());
    let all = mutants.len();
    let mut caught = 0;
    let mut slowest = ("", 0);
    let mut kept = kept_seeds();
    for (mutant, profile) in mutants {
        // With a base, the caller asks for these seeds and no other.
        let first = if arguments.has("--base") { None } else { kept.get(mutant.name()).copied() };
        let hunt = Hunt::run(mutant, profile, first, base..base.saturating_add(seeds), threads);
        say!("{hunt}");
        if let Some((seed, _)) = hunt.caught {
            kept.insert(mutant.name(), seed);
            caught += 1;
            slowest = if hunt.seeds > slowest.1 { (mutant.name(), hunt.seeds) } else { slowest };
        }
    }
    if let Some(file) = arguments.text("--save") {
        let lines: String = kept.iter().map(|(name, seed)| format!("{name} {seed}\n")).collect();
        std::fs::write(file, lines).map_err(|error| format!("{file} cannot be written: {error}"))?;
    }
    let (slowest, slowest_seeds) = slowest;
    say!("{{\"mutants\":{all},\"caught\":{caught},\"slowest\":{slowest:?},\"slowest_seeds\":{slowest_seeds}}}");
    Ok(caught == all)
}

/// Runs `seeds` up to their end, or until `is_done`. Returns the failures sorted by seed, and the CPU time.
fn run(
    seeds: impl Iterator<Item = u64> + Send,
    threads: usize,
    options: RunOptions,
    mut is_done: impl FnMut(&Totals, &[Failure]) -> bool + Send,
) -> (Totals, Vec<Failure>, Duration) {
    let mut totals = Totals::default();
    let mut failures = Vec::new();
    let core_time = run_each(seeds, threads, options, |_, outcome| {
        match outcome {
            Ok(report) => totals.add(&report),
            Err(failure) => failures.push(*failure),
        }
        if is_done(&totals, &failures) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    failures.sort_by_key(|failure| failure.seed);
    (totals, failures, core_time)
}

/// Returns the first seed for `text`: the number itself if it has at most 48 bits, otherwise a hash. With a commit as
/// `text`, nobody can choose the seeds.
fn named(text: &str) -> u64 {
    text.parse().ok().filter(|number| *number <= BASE_MAX).unwrap_or_else(|| xxh3_64(text.as_bytes()) & BASE_MAX)
}

/// Returns a new first seed, from the current time.
fn fresh() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    xxh3_64(&now.as_nanos().to_le_bytes()) & BASE_MAX
}

fn progress(totals: &Totals, took: Duration) -> String {
    format!(
        "{:>6.0} s: {} seeds, {:.0} per minute, {:.1} virtual hours, {} of {} situations, {} faults: {}",
        took.as_secs_f64(),
        totals.seeds,
        totals.seeds as f64 * 60.0 / took.as_secs_f64(),
        totals.virtual_hours(),
        totals.situations_reached(),
        Situation::ALL.len(),
        totals.sums.faults.total(),
        totals.faults()
    )
}

/// The requirements that a long run has missed.
fn complaints(totals: &Totals) -> Vec<String> {
    let rare = totals.rarer_than(REACHED_MIN).into_iter();
    rare.map(|situation| format!("reached less than {REACHED_MIN} times: {situation:?}, {}", situation.describe()))
        .chain(too_light(totals))
        .collect()
}

/// The medians that show too little work or too few faults.
fn too_light(totals: &Totals) -> Vec<String> {
    let medians = [
        ("acknowledged appends", totals.acknowledged_median(), ACKNOWLEDGED_MEDIAN_MIN),
        ("appends under faults", totals.acknowledged_in_faults_median(), ACKNOWLEDGED_IN_FAULTS_MEDIAN_MIN),
        ("faults", totals.faults_median(), FAULTS_MEDIAN_MIN),
    ];
    let light = medians.into_iter().filter(|(_, median, least)| median < least);
    light.map(|(what, median, least)| format!("a median of {median} {what}, {least} is the least")).collect()
}

/// The result for programs: JSON with numbers only, so that nothing needs escaping.
fn last_line(totals: &Totals, core_time: Duration, failures: usize) -> String {
    format!(
        "{{\"seeds\":{},\"virtual_hours\":{:.2},\"speedup\":{:.1},\"acked_median\":{},\"faults\":{},\
         \"situations_reached\":{},\"situations\":{},\"failures\":{failures}}}",
        totals.seeds,
        totals.virtual_hours(),
        totals.speedup(core_time),
        totals.acknowledged_median(),
        totals.sums.faults.total(),
        totals.situations_reached(),
        Situation::ALL.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_itself_and_a_commit_is_a_number_of_its_own() {
        assert_eq!(named("42"), 42);
        let commits =
            ["45a82c1", "45a82c12685099d87da803b367b14e9f6986c416", "1234567890123456789012345678901234567890"];
        let bases = commits.map(named);
        assert!(bases.iter().all(|base| *base <= BASE_MAX) && bases[0] != bases[1] && bases[1] != bases[2]);
        assert_eq!(bases, commits.map(named));
        assert!(named("99999999999999999") <= BASE_MAX);
    }

    #[test]
    fn a_long_run_that_did_nothing_is_not_good() {
        let complaints = complaints(&Totals::default());
        assert_eq!(complaints.len(), Situation::ALL.len() + 3);
        assert!(complaints[0].contains("LeaderElected"), "{complaints:?}");
    }

    #[test]
    fn the_last_line_is_for_programs() {
        let line = last_line(&Totals::default(), Duration::ZERO, 1);
        let names = ["seeds", "virtual_hours", "speedup", "acked_median", "faults", "situations_reached", "situations"];
        assert!(names.iter().all(|name| line.contains(&format!("\"{name}\":"))), "{line}");
        assert!(line.starts_with("{\"seeds\":0,") && line.ends_with("\"failures\":1}"), "{line}");
    }
}
