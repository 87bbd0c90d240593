//! Compares a listing with the present offer.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use super::{Mode, Result};

const FOLDER: &str = "compatibility/interface";
/// Separates a subject from everything that its user must supply. The list may shrink, but never grow.
const REQUIRES: &str = " requires only:";

const GONE: &str = "Users of a release rely on each of these lines. Restore the old form beside the new one, for Rust \
                    items as a `#[deprecated]` alias. Edit the listing by hand only if no release had the line, or if \
                    every use of it still works, as after a looser bound. Give the reason in the commit.";
const NEW: &str = "Run `cargo xtask fix` or `cargo xtask interface --add`, and commit the listing. Each line is a \
                   promise from then on.";

/// The things that the code offers now, one line for each.
#[derive(Default)]
pub struct Offer {
    lines: BTreeSet<String>,
    /// These lines are true as well, but a listing does not need them. An example is a method under a second path.
    implied: BTreeSet<String>,
}

impl Offer {
    pub fn add(&mut self, line: impl Into<String>) {
        self.lines.insert(line.into());
    }

    pub fn imply(&mut self, line: String) {
        self.implied.insert(line);
    }

    pub fn keeps(&self, line: &str) -> bool {
        let asks_less = |other: &String| match (requirements(line), requirements(other)) {
            (Some((subject, before)), Some((same, now))) => subject == same && now.is_subset(&before),
            _ => false,
        };
        self.lines.contains(line)
            || self.implied.contains(line)
            || self.lines.iter().chain(&self.implied).any(asks_less)
    }
}

/// The end of a line that names everything that a user must supply, such as the required methods of a trait.
pub fn requires_only(names: impl IntoIterator<Item = String>) -> String {
    let names: BTreeSet<String> = names.into_iter().collect();
    names.iter().fold(REQUIRES.to_owned(), |line, name| format!("{line} {name}"))
}

fn requirements(line: &str) -> Option<(&str, BTreeSet<&str>)> {
    line.split_once(REQUIRES).map(|(subject, names)| (subject, names.split_whitespace().collect()))
}

/// Prints the differences between the listing `name` and `offer`. Returns whether the check has passed.
pub fn compare(name: &str, offer: &Offer, mode: Mode) -> Result<bool> {
    let file = format!("{FOLDER}/{name}.txt");
    let path = Path::new(crate::ROOT).join(&file);
    let listed = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        text => text.map_err(|error| format!("{file}: {error}"))?,
    };
    let Difference { gone, new, all } = Difference::between(&listed, offer);
    let report = |lines: &[&str], problem: &str, remedy: &str| {
        lines.iter().for_each(|line| eprintln!("{file}: {problem}: {line}"));
        if !lines.is_empty() {
            eprintln!("{remedy}\n");
        }
    };
    report(&gone, "no longer offered", GONE);
    if mode == Mode::Check {
        report(&new, "not listed yet", NEW);
    } else if !new.is_empty() {
        std::fs::create_dir_all(Path::new(crate::ROOT).join(FOLDER))?;
        std::fs::write(path, all)?;
        println!("{file}: {} lines added", new.len());
    }
    let holds = gone.is_empty() && (new.is_empty() || mode == Mode::Add);
    if holds {
        println!("{file}: every line is offered");
    }
    Ok(holds)
}

struct Difference<'a> {
    gone: Vec<&'a str>,
    new: Vec<&'a str>,
    /// The listing with the new lines. It keeps the lines that are gone, so an addition never hides a removal.
    all: String,
}

impl<'a> Difference<'a> {
    fn between(listed: &'a str, offer: &'a Offer) -> Self {
        let listed: BTreeSet<&str> = listed.lines().filter(|line| !line.is_empty()).collect();
        let offered: BTreeSet<&str> = offer.lines.iter().map(String::as_str).collect();
        Difference {
            gone: listed.iter().copied().filter(|line| !offer.keeps(line)).collect(),
            new: offered.difference(&listed).copied().collect(),
            all: listed.union(&offered).flat_map(|line| [line, "\n"]).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(lines: &[&str]) -> Offer {
        let mut offer = Offer::default();
        lines.iter().for_each(|line| offer.add(*line));
        offer
    }

    #[test]
    fn an_addition_never_hides_a_removal() {
        let offer = offer(&["a", "c"]);
        let first = Difference::between("a\nb\n", &offer);
        assert_eq!((first.gone, first.new, &*first.all), (vec!["b"], vec!["c"], "a\nb\nc\n"));
        assert_eq!(Difference::between(&first.all, &offer).gone, ["b"]);
    }

    #[test]
    fn requirements_may_shrink_but_not_grow() {
        let listed = "Storage requires only: describe open";
        assert!(offer(&["Storage requires only: open"]).keeps(listed));
        assert!(!offer(&["Storage requires only: close describe open"]).keeps(listed));
        assert!(!offer(&["Transport requires only: open"]).keeps(listed));
    }

    #[test]
    fn an_implied_line_is_kept_but_not_listed() {
        let mut offer = Offer::default();
        offer.imply("a".to_owned());
        assert!(offer.keeps("a") && Difference::between("", &offer).new.is_empty());
    }
}
