//! Builds our programs, and runs them without the variables of the caller.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::Result;

pub const TOOL: &str = "slimcluster";
pub const SIMULATOR: &str = "slimcluster-sim";
pub const EXAMPLES: [&str; 5] = ["cache", "counter", "jobs", "kv", "rooms"];

/// The executables, by their names.
pub struct Programs(BTreeMap<String, PathBuf>);

impl Programs {
    /// Without a folder, this builds like `cargo test --workspace`. After that command, nothing is left to build.
    pub fn find(folder: Option<&Path>) -> Result<Self> {
        if let Some(folder) = folder {
            let folder = std::path::absolute(folder)?;
            let names = EXAMPLES.into_iter().chain([TOOL, SIMULATOR]);
            return Ok(Programs(names.map(|name| (name.to_owned(), folder.join(name))).collect()));
        }
        let built = crate::test_programs::build()?.into_iter().filter(|it| !it.profile.test);
        Ok(Programs(built.map(|it| (it.target.name, it.executable)).collect()))
    }

    pub fn help(&self, command: &str) -> Result<String> {
        crate::output_of(&mut self.command(&format!("{command} --help"))?)
    }

    /// Prepares a command. Its first word is the name of a program.
    pub fn command(&self, line: &str) -> Result<Command> {
        let mut words = line.split_whitespace();
        let name = words.next().unwrap_or_default();
        let path = self.0.get(name).filter(|path| path.exists());
        let mut command = Command::new(path.ok_or_else(|| format!("the program {name} is gone: restore it"))?);
        crate::remove_variables(&mut command, &["SLIMCLUSTER_", "RUST_LOG"]);
        // The nodes have no cluster key, and so no API token.
        command.args(words).env("SLIMCLUSTER_REQUIRE_TOKEN", "false").stdin(Stdio::null());
        Ok(command)
    }
}
