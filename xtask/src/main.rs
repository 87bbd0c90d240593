//! `cargo xtask check` only reads, `cargo xtask fix` writes.

mod book;
mod chart;
mod checkout;
mod cli_page;
#[cfg(test)]
mod error_statuses;
mod evidence;
mod layers;
mod recording;
#[cfg(test)]
mod reference;
mod release;
mod rolling;
mod rules;
mod steps;
mod test_programs;
mod workspace;

use std::io;
use std::path::Path;
use std::process::{Command, ExitCode};

use steps::Group;

/// The error is a sentence for the user.
type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const USAGE: &str = "\
usage: cargo xtask check    formatting, lints, documentation, repository rules; writes nothing
       cargo xtask fix      formats the code, rewrites golden scripts, pictures, the README's program and the CLI's page
       cargo xtask copy     updates the copies that packages have of licences and other shared files; `fix` does so too
       cargo xtask test [PACKAGE.. | --others]
                            runs the tests of these packages, or of all, with several programs side by side;
                            --others chooses those that plain `cargo test` leaves out
       cargo xtask release  makes the last commit a release, and gives the working tree the next number
       cargo xtask record   runs the demo and draws docs/pictures/demo.svg
       cargo xtask chart    draws docs/pictures/performance.svg from bench/results
       cargo xtask evidence [WORD..]
                            runs the steps in CORRECTNESS.md, or those with one of the words, and writes their results
       cargo xtask cli-page [--write]
                            compares docs/reference/cli.md with the help of the CLI, or rewrites it
       cargo xtask doc      builds the API documentation, and fails on each warning";
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// `cargo run` sets these. The build script of `ring` watches them, so it would run again.
const CARGO_RUN_VARIABLES: [&str; 2] = ["CARGO_PKG_", "CARGO_MANIFEST_"];

fn main() -> ExitCode {
    if let Some(code) = test_programs::run_in_place_of_rustdoc() {
        return code;
    }
    let words: Vec<String> = std::env::args().skip(1).collect();
    let done = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["--help" | "-h" | "help"] | ["test" | "evidence" | "release", "--help" | "-h"] => {
            println!("{USAGE}");
            Ok(true)
        }
        ["check"] => Ok(check()),
        ["fix"] => Ok(fix()),
        ["copy"] => checkout::write_copies().map(|()| true),
        ["test", "--others"] => test_programs::run_others(),
        ["test", ref names @ ..] => test_programs::run(names),
        ["gate", ref words @ ..] => steps::run(Group::Gate, words),
        ["deep", ref words @ ..] => steps::run(Group::Deep, words),
        ["platforms", ref words @ ..] => steps::run(Group::Platforms, words),
        ["release"] => release::run(),
        ["record"] => record().map(|()| true),
        ["chart"] => chart::write().map(|()| true),
        ["evidence", ref words @ ..] => evidence::run(words),
        ["cli-page"] => cli_page::compare(false),
        ["cli-page", "--write"] => cli_page::compare(true),
        ["doc"] => Ok(document()),
        ["rolling", ..] => Ok(rolling::run(words[1..].to_vec())),
        _ => Err(USAGE.into()),
    };
    match done.inspect_err(|error| eprintln!("{error}")) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(_) => ExitCode::from(2),
    }
}

/// Runs every step even if one fails, to show all problems.
fn check() -> bool {
    let formatted = cargo(&["fmt", "--all", "--check"], &[]);
    let linted = cargo(&["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"], &[]);
    let documented = document();
    let mut violations = rules::check(&rules::repository());
    violations.extend(checkout::check().unwrap_or_else(|error| vec![error.to_string()]));
    violations.iter().for_each(|violation| eprintln!("{violation}"));
    formatted && linted && documented && violations.is_empty()
}

/// Add here each new feature that has public items and is off by default.
fn document() -> bool {
    let features = "--features=slimcluster/contract,slimcluster/testing,\
                    slimcluster-sqlite/chrono,slimcluster-sqlite/jiff,slimcluster-sqlite/time,slimcluster-sqlite/uuid";
    let arguments = ["doc", "--workspace", "--lib", "--no-deps", "--keep-going", "--quiet", features];
    cargo(&arguments, &[("RUSTDOCFLAGS", "-D warnings --document-private-items")])
}

/// Formats first, so that the code is formatted even if a later step fails.
fn fix() -> bool {
    let formatted = cargo(&["fmt", "--all"], &[]);
    let copied = checkout::write_copies().map_err(|error| eprintln!("{error}")).is_ok();
    let shown = show_program().map_err(|error| eprintln!("{}: {error}", rules::README)).is_ok();
    let rewritten = cargo(&["test", "--workspace", "--tests", "--quiet", "scripts"], &[("UPDATE_GOLDENFILES", "1")]);
    let drawn = cargo(&["run", "--package", "slimcluster-sim", "--", "pictures", "docs/pictures"], &[]);
    let listed = cli_page::compare(true).map_err(|error| eprintln!("{error}")).is_ok();
    println!("rewritten; read the difference before you commit it");
    formatted && copied && shown && rewritten && drawn && listed
}

fn show_program() -> io::Result<()> {
    let readme = Path::new(ROOT).join(rules::README);
    let program = std::fs::read_to_string(Path::new(ROOT).join(rules::PROGRAM))?;
    let shown = rules::with_program(&std::fs::read_to_string(&readme)?, &program);
    std::fs::write(readme, shown.ok_or_else(|| io::Error::other("has no ```rust block"))?)
}

fn record() -> Result<()> {
    let demo = ["run", "-p", "counter", "--", "demo"];
    let svg = recording::draw(&format!("cargo {}", demo.join(" ")), &output_of(&mut cargo_command(&demo))?);
    Ok(std::fs::write(Path::new(ROOT).join("docs/pictures/demo.svg"), svg)?)
}

fn cargo(arguments: &[&str], environment: &[(&str, &str)]) -> bool {
    println!("cargo {}", arguments.join(" "));
    let status = cargo_command(arguments).envs(environment.iter().copied()).status();
    status.map_err(|error| eprintln!("cargo cannot be started: {error}")).is_ok_and(|status| status.success())
}

fn cargo_command(arguments: &[&str]) -> Command {
    let mut cargo = Command::new("cargo");
    remove_variables(&mut cargo, &CARGO_RUN_VARIABLES);
    cargo.args(arguments).current_dir(ROOT);
    cargo
}

fn git(arguments: &[&str]) -> Result<String> {
    output_of(Command::new("git").args(arguments).current_dir(ROOT))
}

/// Returns the output without its last line break.
fn output_of(command: &mut Command) -> Result<String> {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let line = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let output = command.output().map_err(|error| format!("`{line}` cannot be started: {error}"))?;
    if !output.status.success() {
        return Err(format!("`{line}` has failed\n{}", String::from_utf8_lossy(&output.stderr).trim_end()).into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}

fn remove_variables(command: &mut Command, prefixes: &[&str]) {
    for (name, _) in std::env::vars_os() {
        if prefixes.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
}
