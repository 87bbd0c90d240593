//! Generates the book's reference of the program `slimcluster` from its `--help`. An option that several commands
//! share is described once, and the later commands link there.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use crate::{Result, output_of};

const TOOL: &str = "slimcluster";
const PAGE: &str = "docs/reference/cli.md";
const INTRODUCTION: &str = "\
# The `slimcluster` CLI

<!-- `cargo xtask cli-page --write` generates this page. Change the help in crates/cli or crates/options. -->

This page has the `--help` of every command. [Operate a cluster](../operate/operations.md) shows how to install the CLI,
and how to use it.

## Common options

Most commands call a running cluster, and take these options:
";
const COMMON: &str = "Common options";
const COLUMNS: usize = 100;

/// Returns whether the page is up to date. With `writes`, it is rewritten first.
pub fn compare(writes: bool) -> Result<bool> {
    // After `cargo test --workspace`, nothing is left to build.
    let tool = crate::test_programs::build()?.into_iter().find(|it| !it.profile.test && it.target.name == TOOL);
    let mut helps = Vec::new();
    collect(&tool.ok_or("the CLI was not built")?.executable, TOOL, &mut helps)?;
    let page = page(&helps)?;
    let path = Path::new(crate::ROOT).join(PAGE);
    if writes {
        std::fs::write(&path, &page)?;
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|shown| shown == page);
    if !is_current {
        eprintln!("{PAGE} differs from the help: run `cargo xtask cli-page --write`");
    }
    Ok(is_current)
}

struct Help {
    command: String,
    text: String,
}

fn collect(tool: &Path, command: &str, helps: &mut Vec<Help>) -> Result<()> {
    let text = output_of(slimcluster_harness::command(tool).args(command.split(' ').skip(1)).arg("--help"))?;
    let listed = text.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    let names = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let subcommands: Vec<_> = names.filter(|name| !["", "help"].contains(name)).map(str::to_owned).collect();
    helps.push(Help { command: command.to_owned(), text });
    subcommands.iter().try_for_each(|name| collect(tool, &format!("{command} {name}"), helps))
}

fn page(helps: &[Help]) -> Result<String> {
    let all_parts = || helps.iter().flat_map(|help| parts(&help.text));
    // The heading under which each option is described.
    let mut homes = BTreeMap::new();
    let mut common = String::new();
    for part in all_parts().filter(|part| option_name(part).is_some()) {
        let is_common = all_parts().filter(|other| words(other) == words(&part)).count() * 2 > helps.len();
        if is_common && homes.insert(words(&part), COMMON.to_owned()).is_none() {
            common += &part;
        }
    }
    let mut page = format!("{INTRODUCTION}\n{}", code_block(&common));
    helps.iter().try_for_each(|help| describe(help, &mut homes, &mut page))?;
    Ok(page)
}

fn describe(help: &Help, homes: &mut BTreeMap<String, String>, page: &mut String) -> Result<()> {
    let heading = format!("`{}`", help.command);
    let mut shown = String::new();
    let mut described_elsewhere = BTreeMap::<String, Vec<String>>::new();
    for part in parts(&help.text) {
        if let Some(name) = option_name(&part) {
            let home = homes.entry(words(&part)).or_insert_with(|| heading.clone());
            if *home != heading {
                described_elsewhere.entry(home.clone()).or_default().push(format!("`{name}`"));
                continue;
            }
        }
        shown += &part;
    }
    let level = "#".repeat(help.command.split(' ').count().max(2));
    write!(page, "\n{level} {heading}\n\n{}", code_block(&shown))?;
    for (home, names) in described_elsewhere {
        let anchor = home.to_lowercase().replace('`', "").replace(' ', "-");
        let introduction = if home == COMMON { "" } else { "Options as in " };
        write!(page, "\n{}", wrapped(&format!("{introduction}[{home}](#{anchor}): {}.", names.join(", "))))?;
    }
    Ok(())
}

/// Splits a help into options with their descriptions, and other lines. Leaves out `--help`, which every command has.
fn parts(help: &str) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    for line in help.lines() {
        // In clap's long layout, a description stands under its option, and an empty line may follow.
        let is_description = line.trim().is_empty() || line.starts_with("        ");
        match parts.last_mut() {
            Some(option) if is_description && option_name(option).is_some() => *option += &format!("{line}\n"),
            _ => parts.push(format!("{line}\n")),
        }
    }
    parts.retain(|part| option_name(part) != Some("--help"));
    parts
}

/// Returns the long name, if the part describes an option.
fn option_name(part: &str) -> Option<&str> {
    let is_option = part.starts_with("  -") || part.starts_with("      --");
    part.split_whitespace().take(2).find(|word| is_option && word.starts_with("--"))
}

/// The same option has other gaps in another command, because clap aligns the descriptions.
fn words(part: &str) -> String {
    part.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Drops each heading that has lost all its options, and puts one empty line before the others.
fn code_block(help: &str) -> String {
    let lines: Vec<&str> = help.lines().collect();
    let mut text = String::new();
    for (number, line) in lines.iter().enumerate() {
        let begins_section = !line.is_empty() && !line.starts_with(' ');
        let next_line = lines[number + 1..].iter().find(|next| !next.trim().is_empty());
        if begins_section && line.ends_with(':') && !next_line.is_some_and(|next| next.starts_with(' ')) {
            continue;
        }
        if begins_section && !text.is_empty() {
            text = format!("{}\n\n", text.trim_end());
        }
        text += &wrapped(line);
    }
    format!("```text\n{}\n```\n", text.trim_end())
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

    #[test]
    fn a_shared_option_is_described_once() {
        let helps = [
            ("t a", "      --url  Address\n      --all  Every job\n  -h, --help  Help\n\nExit codes: 0\n"),
            ("t b", "      --url\n          Address\n\n      --all\n          Every job\n"),
            ("t c", "      --url    Address\n      --all    Every key\n"),
            ("t d", "  -h, --help  Help\n"),
        ];
        let helps = helps.map(|(command, text)| Help {
            command: command.to_owned(),
            text: format!("Usage: {command}\n\nOptions:\n{text}"),
        });
        let expected = "
```text
      --url  Address
```

## `t a`

```text
Usage: t a

Options:
      --all  Every job

Exit codes: 0
```

[Common options](#common-options): `--url`.

## `t b`

```text
Usage: t b
```

[Common options](#common-options): `--url`.

Options as in [`t a`](#t-a): `--all`.

## `t c`

```text
Usage: t c

Options:
      --all    Every key
```

[Common options](#common-options): `--url`.

## `t d`

```text
Usage: t d
```
";
        assert_eq!(page(&helps).unwrap(), format!("{INTRODUCTION}{expected}"));
    }
}
