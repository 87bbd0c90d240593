//! `cargo xtask release`: the last commit becomes a release, and the working tree gets the next number.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{CARGO_RUN_VARIABLES, ROOT, Result, git, remove_variables};

/// This page has the one table of releases.
pub const PAGE: &str = "docs/upgrade/compatibility.md";
const CHANGELOG: &str = "CHANGELOG.md";
const BREAKS: &str = "compatibility/breaks.txt";

struct Release<'a> {
    number: &'a str,
    next: String,
    commit: String,
}

pub fn run() -> Result<bool> {
    let changes = git(&["status", "--porcelain"])?;
    if !changes.is_empty() {
        return Err(format!("a release is a commit, so commit these files first:\n{changes}").into());
    }
    let release = Release::new(env!("CARGO_PKG_VERSION"), git(&["rev-parse", "HEAD"])?)?;
    // The archives take minutes. So a refusal comes before them, and the files are read again after them.
    release.rewritten_files()?;
    let mut archives = Command::new(Path::new(ROOT).join("compatibility/write-archive"));
    remove_variables(&mut archives, &CARGO_RUN_VARIABLES);
    if !archives.args([ROOT, release.number]).status()?.success() {
        return Err("the archives were not written, so no number has changed".into());
    }
    release.rewritten_files()?.iter().try_for_each(|(path, text)| fs::write(path, text))?;
    let Release { number, next, commit } = release;
    println!("{commit:.8} is the release {number}, and this tree is {next}. Put all changes into a new commit");
    Ok(true)
}

/// The number and the commit in a row of the table.
pub fn row(line: &str) -> Option<(&str, &str)> {
    line.strip_prefix("| ")?.strip_suffix("` |")?.split_once(" | `").filter(|(_, commit)| commit.len() == 40)
}

impl<'a> Release<'a> {
    /// Only the last part of the number rises, so that the manifests of users accept it.
    fn new(number: &'a str, commit: String) -> Result<Self> {
        let (series, patch) = number.rsplit_once('.').ok_or("the version has no dot")?;
        Ok(Release { number, next: format!("{series}.{}", patch.parse::<u32>()? + 1), commit })
    }

    fn rewritten_files(&self) -> Result<Vec<(PathBuf, String)>> {
        let rewritten = |file| {
            let path = Path::new(ROOT).join(file);
            let text = self.rewrite(file, &fs::read_to_string(&path)?)?;
            Ok((path, text))
        };
        git(&["ls-files", "*Cargo.toml", "*Cargo.lock", PAGE, CHANGELOG, BREAKS])?.lines().map(rewritten).collect()
    }

    fn is_described_in(&self, changelog: &str) -> bool {
        let newest = changelog.split("\n## ").nth(1).and_then(|section| section.split_once('\n'));
        newest.is_some_and(|(title, text)| title.split(' ').next() == Some(self.number) && !text.trim().is_empty())
    }

    fn rewrite(&self, file: &str, text: &str) -> Result<String> {
        let Release { number, next, commit } = self;
        let raise = |part: &str, is_ours: bool| match is_ours {
            true => part.replace(&format!("{number}\""), &format!("{next}\"")),
            false => part.to_owned(),
        };
        Ok(match file {
            PAGE => {
                let last = text.lines().rfind(|line| row(line).is_some()).ok_or("the table of releases is gone")?;
                text.replace(last, &format!("{last}\n| {number} | `{commit}` |"))
            }
            CHANGELOG if !self.is_described_in(text) => {
                return Err(format!("{CHANGELOG} says nothing under `## {number}`: describe the release first").into());
            }
            CHANGELOG => text.replacen("\n## ", &format!("\n## {next}\n\n## "), 1),
            BREAKS => text.split_inclusive('\n').filter(|line| line.starts_with('#')).collect(),
            _ if file.ends_with(".lock") => text
                .split_inclusive("\n\n")
                .map(|package| {
                    let head = package.find("dependencies = ").unwrap_or(package.len());
                    raise(&package[..head], !package.contains("\nsource = ")) + &package[head..]
                })
                .collect(),
            _ => {
                let is_ours = |line: &str| line.starts_with("slimcluster") || line.starts_with("version = ");
                text.split_inclusive('\n').map(|line| raise(line, is_ours(line))).collect()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_versions_rise() {
        let release = Release::new("0.1.9", "b".repeat(40)).unwrap();
        for (file, text) in [
            ("a/Cargo.toml", "version = 'OURS'\nslimcluster = { version = '=OURS' }\nother = { version = '0.1.9' }\n"),
            ("Cargo.lock", "version = 'OURS'\ndependencies = ['other 0.1.9']\n\nversion = '0.1.9'\nsource = 'a'\n"),
        ] {
            let [before, after] = ["0.1.9", "0.1.10"].map(|number| text.replace('\'', "\"").replace("OURS", number));
            assert_eq!(release.rewrite(file, &before).unwrap(), after);
        }
        assert_eq!(release.rewrite(BREAKS, "# a\nb | c\n").unwrap(), "# a\n");
        let changelog = release.rewrite(CHANGELOG, "\n## 0.1.9\n\nNews").unwrap();
        assert_eq!(changelog, "\n## 0.1.10\n\n## 0.1.9\n\nNews");
        assert!(Release::new("0.1.10", String::new()).unwrap().rewrite(CHANGELOG, &changelog).is_err());
        assert!(release.rewrite(CHANGELOG, "\n## 0.1.9\n\n\n## 0.1.8\nOld").is_err());
        assert!(release.rewrite(CHANGELOG, "\n## 0.1.9 - 2030-01-01\nNews").is_ok());
    }

    #[test]
    fn this_tree_follows_the_last_release_and_has_its_archives() {
        let page = fs::read_to_string(Path::new(ROOT).join(PAGE)).unwrap();
        let (last, _) = page.lines().rev().find_map(row).unwrap();
        assert_eq!(Release::new(last, String::new()).unwrap().next, env!("CARGO_PKG_VERSION"));
        for (package, kind) in
            [("slimcluster", "-json"), ("slimcluster", "-protobuf"), ("sqlite", ""), ("vfs", ""), ("cli", "")]
        {
            let archive = format!("crates/{package}/tests/archives/{last}{kind}.tar.gz");
            assert!(Path::new(ROOT).join(&archive).exists(), "{archive} is missing");
        }
    }
}
