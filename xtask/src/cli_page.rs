//! Generates the book's list of the commands of the program `slimcluster` from its `--help`.

use std::path::Path;

use crate::{Result, output_of};

const TOOL: &str = "slimcluster";
const PAGE: &str = "docs/reference/cli.md";
const INTRODUCTION: &str = "\
# The `slimcluster` CLI

<!-- `cargo xtask cli-page --write` generates this page. Change the help in crates/cli or crates/options. -->

```sh
slimcluster sql --help
```

`--help` explains each command with its options. This page only lists them, and
[Operate a cluster](../operate/operations.md) shows how to install the CLI.

| Command | Purpose | Options |
|---|---|---|
";

/// Returns whether the page is up to date. With `writes`, it is rewritten first.
pub fn compare(writes: bool) -> Result<bool> {
    // After `cargo test --workspace`, nothing is left to build.
    let tool = crate::test_programs::build()?.into_iter().find(|it| !it.profile.test && it.target.name == TOOL);
    let mut helps = Vec::new();
    collect(&tool.ok_or("the CLI was not built")?.executable, TOOL, &mut helps)?;
    let page = INTRODUCTION.to_owned() + &helps.iter().map(row).collect::<String>();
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

fn row(Help { command, text }: &Help) -> String {
    let first_line = text.lines().next().unwrap_or_default();
    let purpose = first_line.split(". ").next().unwrap_or_default().trim_end_matches('.').replace('|', "\\|");
    let options = text.lines().filter_map(option_name).filter(|name| *name != "--help");
    let options: Vec<String> = options.map(|name| format!("`{name}`")).collect();
    format!("| `{command}` | {purpose} | {} |\n", options.join(" "))
}

/// Returns the long name, if the line describes an option.
fn option_name(line: &str) -> Option<&str> {
    let is_option = line.starts_with("  -") || line.starts_with("      --");
    line.split_whitespace().take(2).find(|word| is_option && word.starts_with("--"))?.split('[').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_the_first_sentence_and_the_names_of_the_options() {
        let text = "Lists a|b. Then more\n\nOptions:\n      --url <URL>\n          --not one\n  -a, --all[=<BOOL>]  \
                    Every job\n  -h, --help  Help\n";
        let help = Help { command: "t a".to_owned(), text: text.to_owned() };
        assert_eq!(row(&help), "| `t a` | Lists a\\|b | `--url` `--all` |\n");
    }
}
