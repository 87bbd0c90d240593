//! `replay` runs one seed or plan again. `shrink` makes a failing plan small.

use std::path::PathBuf;

use slimcluster_sim::run::shrink::{Budget, shrink as make_smaller};
use slimcluster_sim::{Detail, Failure, Plan, RunOptions, registers, run_plan};

use super::arguments::{Arguments, USAGE, say};

pub(super) fn replay(arguments: &Arguments) -> Result<bool, String> {
    let options = arguments.run_options()?;
    let plan = plan(arguments, options)?;
    let detail = if arguments.has("--trace") { Detail::Print } else { Detail::Tail };
    match run_plan(&plan, options.with_detail(detail)) {
        Ok(report) => {
            say!("seed {} is good: trace {:016x}, {:?}", plan.seed, report.hash, report.stats);
            Ok(true)
        }
        Err(failure) => {
            say!("{failure}");
            Ok(false)
        }
    }
}

pub(super) fn shrink(arguments: &Arguments) -> Result<bool, String> {
    let options = arguments.run_options()?;
    match run_plan(&plan(arguments, options)?, options) {
        Ok(report) => Err(format!("seed {} is good: there is nothing to make smaller", report.seed)),
        Err(failure) => {
            make_small(&failure, options, arguments.threads()?);
            Ok(false)
        }
    }
}

/// Reads the plan from the plain word, which is a seed or the name of a file.
fn plan(arguments: &Arguments, options: RunOptions) -> Result<Plan, String> {
    let name = arguments.alone().ok_or(USAGE)?;
    let plan = match name.parse() {
        Ok(seed) => Plan::draw(seed, options.profile),
        Err(_) => {
            let text = std::fs::read_to_string(name)
                .map_err(|error| format!("{name:?} is neither a seed nor a file that can be read: {error}"))?;
            Plan::from_text(&text).map_err(|error| format!("{name}: {error}"))?
        }
    };
    plan.check().map_err(|error| format!("{name}: {error}"))?;
    Ok(plan)
}

/// Prints a failure, makes its plan small, and writes the small plan to `seed-N.toml` in the current folder.
pub(super) fn make_small(failure: &Failure, options: RunOptions, threads: usize) {
    say!("{failure}\n\nmaking it small ...");
    let shrunk = make_smaller(failure, options, &registers, Budget { threads, ..Budget::default() });
    let text = shrunk.to_text();
    say!("{} runs:\n\n{text}", shrunk.runs);
    let path = PathBuf::from(format!("seed-{}.toml", failure.seed));
    match std::fs::write(&path, text) {
        Ok(()) => say!("written to {}; once it is fixed, keep the file in crates/sim/regressions", path.display()),
        Err(error) => say!("not written to {}: {error}", path.display()),
    }
}
