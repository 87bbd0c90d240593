//! Generates the book's reference of the program `slimcluster` from its `--help`.

use std::fmt::Write as _;
use std::path::Path;

use super::command_line::subcommands;
use super::programs::{Programs, TOOL};
use super::{Mode, Result};

const PAGE: &str = "docs/reference/cli.md";
const INTRODUCTION: &str = "\
# The `slimcluster` CLI

<!-- `cargo xtask interface programs --add` generates this page. Change the help in crates/cli or crates/options. -->

This page has the `--help` of every command. [Operate a cluster](../operate/operations.md) shows how to install the CLI,
and which command does which task.
";
const COLUMNS: usize = 100;

/// Returns whether the page is up to date. [`Mode::Add`] rewrites it.
pub fn compare(programs: &Programs, mode: Mode) -> Result<bool> {
    let mut page = INTRODUCTION.to_owned();
    describe(programs, TOOL, &mut page)?;
    let path = Path::new(crate::ROOT).join(PAGE);
    if mode == Mode::Add {
        std::fs::write(&path, &page)?;
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|shown| shown == page);
    if !is_current {
        eprintln!("{PAGE} differs from the help: run `cargo xtask interface programs --add`");
    }
    Ok(is_current)
}

fn describe(programs: &Programs, command: &str, page: &mut String) -> Result<()> {
    let help = programs.help(command)?;
    let level = "#".repeat(command.split(' ').count().max(2));
    let text: String = help.lines().map(wrapped).collect();
    write!(page, "\n{level} `{command}`\n\n```text\n{text}```\n")?;
    subcommands(command, &help).iter().try_for_each(|subcommand| describe(programs, subcommand, page))
}

/// A terminal wraps long lines, but a browser does not. Further lines begin under the description of their option.
fn wrapped(line: &str) -> String {
    let line = line.trim_end();
    let indent = line.rfind("  ").map_or(0, |gap| gap + 2);
    let (name, description) = line.split_at(indent);
    let mut text = name.to_owned();
    let mut column = indent;
    for word in description.split(' ') {
        if column > indent {
            let fits = column + 1 + word.len() <= COLUMNS;
            text += &if fits { " ".to_owned() } else { format!("\n{:indent$}", "") };
            column = if fits { column + 1 } else { indent };
        }
        text += word;
        column += word.len();
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_description_continues_under_its_beginning() {
        let long = "x".repeat(COLUMNS - 9);
        assert_eq!(wrapped(&format!("  --a  b {long} c d  ")), format!("  --a  b {long}\n       c d\n"));
        assert_eq!(wrapped("   "), "\n");
    }
}
