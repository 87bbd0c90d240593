//! `cargo xtask test`: the tests of `cargo test --workspace`, with several programs side by side.
//!
//! It always builds the whole workspace. `cargo test -p` would choose other features, and compile the libraries again.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use serde::Deserialize;

use crate::{ROOT, Result, cargo_command, output_of, workspace};

/// Most programs wait for elections and timeouts. Each runs eight tests at a time.
const PROGRAMS_AT_ONCE: usize = 3;
const DRIVER: &str = "slimcluster";
/// Holds the chosen packages while cargo calls this program in place of rustdoc.
const DOCUMENTED: &str = "XTASK_DOCUMENTED";
/// The package that tests the examples of the book.
const BOOK: &str = "book";

/// A program that cargo has built.
#[derive(Deserialize)]
pub struct Built {
    pub executable: PathBuf,
    pub target: Target,
    pub profile: Profile,
    manifest_path: PathBuf,
}

#[derive(Deserialize)]
pub struct Target {
    pub name: String,
}

#[derive(Deserialize)]
pub struct Profile {
    pub test: bool,
}

/// Builds all tests, and the programs that they start.
pub fn build() -> Result<Vec<Built>> {
    let mut cargo = cargo_command(&["test", "--workspace", "--no-run", "--message-format=json-render-diagnostics"]);
    let messages = output_of(cargo.stderr(Stdio::inherit()))?;
    Ok(messages.lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
}

/// Tests the packages with these names, or all. Returns whether all tests have passed.
pub fn run(names: &[&str]) -> Result<bool> {
    let mut commands = commands(names)?;
    if names.is_empty() || names.contains(&BOOK) {
        commands.push(pages_of_extensions()?);
    }
    Ok(execute_all(commands))
}

/// Tests the packages and the pages of the book that plain `cargo test` leaves out.
pub fn run_others() -> Result<bool> {
    let packages = workspace::packages()?;
    let others = packages.iter().filter(|package| !package.is_default).map(|package| &*package.name);
    let mut commands = commands(&Vec::from_iter(others))?;
    commands.push(pages_of_extensions()?);
    Ok(execute_all(commands))
}

fn execute_all(commands: Vec<(String, Command)>) -> bool {
    let waiting = Mutex::new(commands.into_iter());
    let next = || waiting.lock().expect("no thread panics").next();
    let work = || {
        let failed = std::iter::from_fn(next)
            .filter_map(|(title, command)| Some(format!("{title}: {}", execute(&title, command).err()?)));
        failed.collect::<Vec<_>>()
    };
    let failed = std::thread::scope(|scope| {
        [(); PROGRAMS_AT_ONCE]
            .map(|()| scope.spawn(work))
            .map(|thread| thread.join().expect("no thread panics"))
            .concat()
    });
    failed.iter().for_each(|failure| println!("FAILED: {failure}"));
    if failed.is_empty() {
        println!("all tests have passed");
    }
    failed.is_empty()
}

fn commands(names: &[&str]) -> Result<Vec<(String, Command)>> {
    let mut packages = workspace::packages()?;
    let known: Vec<&str> = packages.iter().map(|package| &*package.name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        return Err(format!(
            "no package is named {name:?}: choose from {}. For one test, use `cargo test --workspace NAME`",
            known.join(", ")
        )
        .into());
    }
    if !names.is_empty() {
        packages.retain(|package| names.contains(&&*package.name));
    }
    let mut commands = vec![("the examples in the documentation".to_owned(), examples(names)?)];
    let mut programs = build()?;
    // Large programs tend to take long, so they begin first.
    programs.sort_by_cached_key(|it| std::cmp::Reverse(it.executable.metadata().map_or(0, |file| file.len())));
    for Built { executable, target, manifest_path, .. } in programs.into_iter().filter(|it| it.profile.test) {
        let folder = manifest_path.with_file_name("").canonicalize()?;
        let inside = folder.strip_prefix(Path::new(ROOT).canonicalize()?)?;
        if let Some(package) = packages.iter().find(|package| package.folder == inside) {
            // Without the driver, tests run in virtual time. They give way to those that run real elections.
            let has_driver = package.name == DRIVER || package.needs.contains(DRIVER);
            let mut command = Command::new("nice");
            command.args(["-n", if has_driver { "0" } else { "10" }]).arg(executable);
            command.current_dir(&folder).env("CARGO_MANIFEST_DIR", &folder);
            commands.push((format!("{} of {}", target.name, package.name), command));
        }
    }
    Ok(commands)
}

/// The documentation tests of the packages with these names, or of all.
fn examples(names: &[&str]) -> Result<Command> {
    let mut cargo = cargo_command(&["test", "--workspace", "--doc", "--no-fail-fast"]);
    if !names.is_empty() {
        cargo.env("RUSTDOC", std::env::current_exe()?).env(DOCUMENTED, names.join(" "));
    }
    Ok(cargo)
}

fn pages_of_extensions() -> Result<(String, Command)> {
    let mut cargo = examples(&[BOOK])?;
    cargo.arg(format!("--features={BOOK}/extensions"));
    Ok(("the examples of the book for the extensions".to_owned(), cargo))
}

/// Prints the output in one piece, after the end.
fn execute(title: &str, mut command: Command) -> Result<()> {
    // A title is not unique: a program and its integration test may have the same name.
    static BEGUN: AtomicUsize = AtomicUsize::new(0);
    let number = BEGUN.fetch_add(1, Ordering::Relaxed);
    println!("-- begins: {title}");
    // A pipe would stay open as long as a process that a failed test has left behind.
    let log = std::env::temp_dir().join(format!("xtask-{}-{number}", std::process::id()));
    let file = File::create(&log)?;
    let began = Instant::now();
    let status = command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).status()?;
    println!("-- {title}, in {} s\n{}", began.elapsed().as_secs(), String::from_utf8_lossy(&fs::read(&log)?));
    fs::remove_file(log)?;
    if status.success() { Ok(()) } else { Err(status.to_string().into()) }
}

/// Runs rustdoc for a chosen package, if cargo has called this program in its place.
pub fn run_in_place_of_rustdoc() -> Option<ExitCode> {
    let chosen = std::env::var(DOCUMENTED).ok()?;
    let is_other = std::env::var("CARGO_PKG_NAME").is_ok_and(|package| chosen.split(' ').all(|name| name != package));
    let rustdoc = || Command::new("rustdoc").args(std::env::args_os().skip(1)).status().is_ok_and(|it| it.success());
    Some(if is_other || rustdoc() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use slimcluster_harness::until;

    use super::*;

    #[test]
    fn two_programs_with_one_title_run_side_by_side() {
        let folder = tempfile::tempdir().unwrap();
        let run = |script: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]).current_dir(&folder);
            execute("jobs of jobs", command).map_err(|error| error.to_string())
        };
        std::thread::scope(|scope| {
            let long = scope.spawn(|| run("touch begun; until [ -e ended ]; do sleep 0.1; done"));
            until(Duration::from_secs(60), "the long program", || folder.path().join("begun").exists());
            let short = run("touch ended");
            assert_eq!([short, long.join().unwrap()], [Ok(()), Ok(())]);
        });
    }
}
