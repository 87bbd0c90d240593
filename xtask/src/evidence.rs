//! Runs the commands in the table of CORRECTNESS.md, and writes the commit and the result into each row.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use crate::{ROOT, remove_variables};

const PAGE: &str = "CORRECTNESS.md";
const PRELUDE: &str = "set -euo pipefail; source .ci/steps; need_etcd; need_s3
    sim() { cargo run --release -p slimcluster-sim --features mutants -- \"$@\"; }
    tests() { cargo test --workspace \"$@\"; }";

/// These would select other programs, or less work.
const SWITCHES: &str = "AGENT CONTROL EXAMPLES MANIFEST NEW_PROGRAMS RELEASE_PROGRAMS SERIALIZATIONS TORTURE_ \
    DIFFERENTIAL_ SLIMCLUSTER_ TOOLS_REQUIRED UPDATE_GOLDEN CARGO_PKG_ CARGO_MANIFEST_";

/// Runs each command that contains one of the `words`, or all of them. Returns whether all have passed.
pub fn run(words: &[&str]) -> io::Result<bool> {
    let page = Path::new(ROOT).join(PAGE);
    let text = fs::read_to_string(&page)?;
    let mut commands: Vec<&str> = text.lines().filter_map(command_of).collect();
    commands.retain(|command| words.is_empty() || words.iter().any(|word| command.contains(word)));
    commands.sort_unstable();
    commands.dedup();
    if commands.is_empty() {
        return Err(io::Error::other(format!("no command in {PAGE} contains one of {words:?}")));
    }
    let mut all_passed = true;
    for command in commands {
        let commit = clean_commit()?;
        let result = execute(command, &commit)?;
        if clean_commit()? != commit {
            return Err(io::Error::other(format!("the checkout has left {commit} during `{command}`: run it again")));
        }
        all_passed &= result.is_some();
        let result = result.as_deref().unwrap_or("**failed**");
        println!("{command}: {result}");
        fs::write(&page, with_result(&fs::read_to_string(&page)?, command, &commit, result))?;
    }
    Ok(all_passed)
}

fn clean_commit() -> io::Result<String> {
    let git = |line: &str| {
        let output = Command::new("git").args(line.split(' ')).current_dir(ROOT).output()?;
        let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        if output.status.success() { Ok(text) } else { Err(io::Error::other(format!("`git {line}` has failed"))) }
    };
    match git(&format!("status --porcelain -- :!{PAGE}"))?.as_str() {
        "" => git("rev-parse --short=8 HEAD"),
        changes => Err(io::Error::other(format!("each row names its commit, so commit these files first:\n{changes}"))),
    }
}

fn execute(command: &str, commit: &str) -> io::Result<Option<String>> {
    let folder = Path::new(ROOT).join("target/evidence");
    let name = command.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
    println!("{command}: the output goes to target/evidence/{name}");
    fs::create_dir_all(&folder)?;
    let log = File::create(folder.join(&name))?;
    let mut shell = Command::new("bash");
    remove_variables(&mut shell, &SWITCHES.split(' ').collect::<Vec<_>>());
    shell.args(["-c", &format!("{PRELUDE}\n{command}")]).env("COMMIT", commit).current_dir(ROOT);
    let began = Instant::now();
    let status = shell.stdout(log.try_clone()?).stderr(log).status()?;
    let output = fs::read(folder.join(name))?;
    Ok(summary(command, &String::from_utf8_lossy(&output), began.elapsed().as_secs().div_ceil(60))
        .filter(|_| status.success()))
}

/// Returns `None` if a filter has selected no test.
fn summary(command: &str, output: &str, minutes: u64) -> Option<String> {
    let words = command.split_once(" -- ").map_or("", |(_, words)| words).split_whitespace();
    for filter in words.take_while(|word| !word.starts_with('-')) {
        output.lines().find(|line| line.starts_with("test ") && line.contains(filter))?;
    }
    let passed = |line: &str| line.strip_prefix("test result: ok. ")?.split_once(' ')?.0.parse::<u64>().ok();
    match output.lines().filter_map(passed).reduce(|sum, count| sum + count) {
        None => Some(format!("passed in {minutes} min")),
        Some(0) => None,
        Some(count) => Some(format!("{count} passed")),
    }
}

/// A row has the promise, the check, the command, the seeds, the commit and the result.
fn command_of(line: &str) -> Option<&str> {
    let [_, _, command, _, _, _] = line.split(" | ").collect::<Vec<_>>()[..] else { return None };
    command.strip_prefix('`')?.strip_suffix('`')
}

fn with_result(page: &str, command: &str, commit: &str, result: &str) -> String {
    let rewrite = |line: &str| match line.rsplitn(3, " | ").last() {
        Some(kept) if command_of(line) == Some(command) => format!("{kept} | {commit} | {result} |\n"),
        _ => format!("{line}\n"),
    };
    page.lines().map(rewrite).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_of_guarantees_has_a_row() {
        let table = include_str!("../../CORRECTNESS.md").lines().skip_while(|line| !line.starts_with("| Promise |"));
        let rows = table.skip(2).take_while(|line| !line.is_empty());
        let rows: String = rows.inspect(|row| assert!(command_of(row).is_some(), "no command runs: {row}")).collect();
        for title in include_str!("../../docs/guarantees.md").lines().filter_map(|line| line.strip_prefix("## ")) {
            let link = format!("(docs/guarantees.md#{})", title.to_lowercase().replace(' ', "-"));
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
    fn a_run_of_no_tests_is_no_evidence() {
        let none = "test result: ok. 0 passed; 0 failed\n";
        assert_eq!(summary("", none, 1), None);
        let some = format!("{none}test locks::a ... ok\ntest result: ok. 7 passed");
        assert_eq!(summary("tests -- locks:: --skip b", &some, 1).unwrap(), "7 passed");
        assert_eq!(summary("tests -- locks:: keys::", &some, 1), None);
    }
}
