//! The command line of `.ci/run`, `.ci/deep` and `.ci/platforms`.

use std::time::Duration;

use super::change::Change;
use super::table::Step;
use super::{Group, Records, Schedule, Table};
use crate::Result;

const USAGE: &str = "\
usage: .ci/run       [OPTION..] [STEP..]   the gate; it stops at the first failure
       .ci/deep      [OPTION..] [STEP..]   the long steps, the stalest first; it goes on after a failure
       .ci/platforms [OPTION..] [STEP..]   other compilers and systems, in the same way as the long steps

  STEP                 only these steps, and those that they need
  --changed[=COMMIT]   only the steps that the changes since COMMIT touch; by default since origin/main
  --minutes N          ends the run after this time
  --list               shows the chosen steps with their last results, and runs nothing; alone, it shows all steps";

#[derive(Default)]
struct Request<'a> {
    names: Vec<&'a str>,
    change: Option<Change>,
    limit: Option<Duration>,
    only_lists: bool,
}

/// Returns whether the run has passed.
pub fn run(group: Group, words: &[&str]) -> Result<bool> {
    if words.iter().any(|word| ["--help", "-h"].contains(word)) {
        println!("{USAGE}");
        return Ok(true);
    }
    let request = Request::parse(words)?;
    let table = Table::read()?;
    let records = Records::of_checkout();
    if words == ["--list"] {
        records.print("gate", table.group(Group::Gate));
        records.print("deep", table.group(Group::Deep));
        records.print("platforms", table.group(Group::Platforms));
        records.print("evidence", &table.evidence);
        return Ok(true);
    }
    let mut steps = request.choose(&table, group)?;
    if group != Group::Gate {
        records.put_stalest_first(&mut steps);
    }
    let steps = table.with_needs(&steps);
    if request.only_lists {
        records.print("chosen", steps);
        return Ok(true);
    }
    if steps.is_empty() {
        println!("the change touches no step, so nothing was checked");
        return Ok(true);
    }
    let packages = request.change.map(|change| change.packages()).unwrap_or_default();
    let variables = [("PACKAGES", &*packages)];
    Schedule { records: &records, resumes: group != Group::Gate, limit: request.limit, variables: &variables }
        .run(&steps)
}

impl<'a> Request<'a> {
    fn parse(words: &[&'a str]) -> Result<Self> {
        let mut request = Request::default();
        let mut words = words.iter().copied();
        while let Some(word) = words.next() {
            match word.split_once('=').map_or((word, None), |(option, value)| (option, Some(value))) {
                ("--list", None) => request.only_lists = true,
                ("--changed", commit) => request.change = Some(Change::since(commit)?),
                ("--minutes", value) => request.limit = Some(minutes(value.or_else(|| words.next()).unwrap_or(""))?),
                _ if word.starts_with('-') => return Err(format!("there is no option {word}\n{USAGE}").into()),
                _ => request.names.push(word),
            }
        }
        Ok(request)
    }

    fn choose<'t>(&self, table: &'t Table, group: Group) -> Result<Vec<&'t Step>> {
        let hint = if self.change.is_some() { ". For a commit, write --changed=COMMIT" } else { "" };
        let named = |name: &&str| table.named(name).map_err(|error| format!("{error}{hint}").into());
        let mut steps = self.names.iter().map(named).collect::<Result<Vec<_>>>()?;
        if steps.is_empty() {
            steps.extend(table.group(group));
        }
        steps.retain(|step| self.change.as_ref().is_none_or(|change| change.touches(step)));
        Ok(steps)
    }
}

fn minutes(text: &str) -> Result<Duration> {
    let limit = text.parse().ok().and_then(|minutes: f64| Duration::try_from_secs_f64(minutes * 60.0).ok());
    Ok(limit.filter(|limit| !limit.is_zero()).ok_or(format!("--minutes {text:?} is refused: give a number above 0"))?)
}
