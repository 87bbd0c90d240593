//! Runs the programs of the system.

use std::process::Command;

use crate::Result;

/// Spaces divide the words of `line`.
pub fn run(line: &str) -> Result<()> {
    let mut words = line.split(' ');
    output(Command::new(words.next().unwrap_or_default()).args(words)).map(drop)
}

pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
