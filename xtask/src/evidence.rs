//! Runs the steps in the table of CORRECTNESS.md as one run, and writes the commit and the result into each row.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use crate::steps::{Outcome, Record, Records, Schedule, Step, Table};
use crate::{ROOT, Result, git};

pub const PAGE: &str = "contributing/CORRECTNESS.md";
/// Ends a run that hangs. A small machine needs several runs for all steps.
const TIME_MAX: Duration = Duration::from_secs(150 * 60);

/// Runs each step whose name contains one of the `words`, or all of them. Returns whether all have passed.
pub fn run(words: &[&str]) -> Result<bool> {
    let page = Path::new(ROOT).join(PAGE);
    let text = fs::read_to_string(&page)?;
    let mut names: Vec<&str> = text.lines().filter_map(step_of).collect();
    names.retain(|name| words.is_empty() || words.iter().any(|word| name.contains(word)));
    if names.is_empty() {
        return Err(format!("no step in {PAGE} has one of {words:?} in its name").into());
    }
    let table = Table::read()?;
    let steps = names.iter().map(|name| table.named(name)).collect::<Result<Vec<_>>>()?;
    let records = Records::of_checkout();
    let commit = clean_commit()?;
    let began = SystemTime::now();
    let variables = [("TOOLS_REQUIRED", "1")];
    Schedule { records: &records, resumes: true, limit: Some(TIME_MAX), variables: &variables }
        .run(&table.with_needs(&steps))?;
    if clean_commit()? != commit {
        return Err(format!("the checkout has left {commit} during the run: run it again, in a clone").into());
    }
    let mut text = fs::read_to_string(&page)?;
    let mut all_passed = true;
    for step in steps {
        let result = result_of(&records, step, began);
        all_passed &= result.is_ok();
        let result = result.unwrap_or_else(|failure| format!("**{failure}**"));
        println!("{}: {result}", step.name);
        text = with_result(&text, &step.name, &commit, &result);
    }
    fs::write(&page, text)?;
    Ok(all_passed)
}

fn clean_commit() -> Result<String> {
    match git(&["status", "--porcelain", "--", &format!(":!{PAGE}")])?.as_str() {
        "" => git(&["rev-parse", "--short=8", "HEAD"]),
        changes => Err(format!("each row names its commit, so commit these files first:\n{changes}").into()),
    }
}

/// A record from before `began` belongs to another run, and so perhaps to another commit.
fn result_of(records: &Records, step: &Step, began: SystemTime) -> std::result::Result<String, &'static str> {
    let is_of_this_run = |record: &Record| (began..=SystemTime::now()).contains(&record.ended);
    let record = records.last(&step.name).filter(is_of_this_run).ok_or("not finished")?;
    if record.outcome != Outcome::Passed {
        return Err("failed");
    }
    summary(&step.run, &records.output(&step.name), record.seconds.div_ceil(60).max(1)).ok_or("failed")
}

/// Returns `None` if a filter has selected no test.
fn summary(command: &str, output: &str, minutes: u64) -> Option<String> {
    for filter in command.replace("\\\n", " ").lines().flat_map(filters_of) {
        output.lines().find(|line| line.starts_with("test ") && line.contains(filter))?;
    }
    let passed = |line: &str| line.strip_prefix("test result: ok. ")?.split_once(' ')?.0.parse::<u64>().ok();
    match output.lines().filter_map(passed).reduce(|sum, count| sum + count) {
        None => Some(format!("passed in {minutes} min")),
        Some(0) => None,
        Some(count) => Some(format!("{count} passed")),
    }
}

/// The words after `--`, if this line of a step runs tests.
fn filters_of(line: &str) -> impl Iterator<Item = &str> {
    let (command, arguments) = line.split_once(" -- ").unwrap_or_default();
    let runs_tests = command.split_whitespace().any(|word| ["test", "tests"].contains(&word));
    arguments.split_whitespace().take_while(move |word| runs_tests && !word.starts_with('-'))
}

/// A row has the promise, the check, the step, the size, the commit and the result.
fn step_of(line: &str) -> Option<&str> {
    let [_, _, step, _, _, _] = line.split(" | ").collect::<Vec<_>>()[..] else { return None };
    step.strip_prefix('`')?.strip_suffix('`')
}

fn with_result(page: &str, step: &str, commit: &str, result: &str) -> String {
    let rewrite = |line: &str| match line.rsplitn(3, " | ").last() {
        Some(kept) if step_of(line) == Some(step) => format!("{kept} | {commit} | {result} |\n"),
        _ => format!("{line}\n"),
    };
    page.lines().map(rewrite).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_of_guarantees_has_a_row() {
        let table = include_str!("../../contributing/CORRECTNESS.md")
            .lines()
            .skip_while(|line| !line.starts_with("| Promise |"));
        let rows = table.skip(2).take_while(|line| !line.is_empty());
        let steps = Table::read().unwrap();
        let has_step = |row| step_of(row).is_some_and(|name| steps.named(name).is_ok());
        let rows: String = rows.inspect(|row| assert!(has_step(row), "no step runs: {row}")).collect();
        for title in include_str!("../../docs/begin/guarantees.md").lines().filter_map(|line| line.strip_prefix("## "))
        {
            let link = format!("(../docs/begin/guarantees.md#{})", title.to_lowercase().replace(' ', "-"));
            assert!(rows.contains(&link), "no row of {PAGE} has the link {link}");
        }
    }

    #[test]
    fn only_the_rows_of_the_command_change() {
        let other = "text\n| b | c | `run more` | 1 | old | passed |\n";
        let page = with_result(&format!("| a | c | `run` | 1 | old | passed |\n{other}"), "run", "new", "**failed**");
        assert_eq!(page, format!("| a | c | `run` | 1 | new | **failed** |\n{other}"));
    }

    #[test]
    fn the_result_of_another_run_is_no_evidence() {
        let folder = tempfile::tempdir().unwrap();
        let records = Records(folder.path().to_owned());
        let step = Step { name: "a".to_owned(), ..Step::default() };
        let began = SystemTime::now();
        for (outcome, ended, expected) in [
            (Outcome::Passed, began, Ok("passed in 2 min".to_owned())),
            (Outcome::LeftOut, began, Err("failed")),
            (Outcome::Passed, began - TIME_MAX, Err("not finished")),
            (Outcome::Passed, began + TIME_MAX, Err("not finished")),
        ] {
            records.save("a", &Record { outcome, ended, seconds: 61, processor_seconds: None }).unwrap();
            assert_eq!(result_of(&records, &step, began), expected);
        }
    }

    #[test]
    fn a_run_of_no_tests_is_no_evidence() {
        let none = "test result: ok. 0 passed; 0 failed\n";
        assert_eq!(summary("", none, 1), None);
        let some = format!("{none}test locks::a ... ok\ntest result: ok. 7 passed");
        assert_eq!(summary("tests -- locks:: --skip b", &some, 1).unwrap(), "7 passed");
        assert_eq!(summary("tests -- locks:: keys::", &some, 1), None);
        assert_eq!(summary("tests -- locks:: \\\n keys::", &some, 1), None);
        let lines = "cargo run -- demo\ncargo test -- locks::\ncargo build";
        assert_eq!(summary(lines, &some, 1).unwrap(), "7 passed");
    }
}
