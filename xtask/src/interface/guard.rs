//! The command `cargo xtask interface`.

use std::path::{Path, PathBuf};

use super::listing::{self, Offer};
use super::programs::Programs;
use super::{Result, command_line, library, manual, rustdoc, tour};

/// Says what happens to a line that is offered but not listed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The check fails, because a later removal of the line would stay unnoticed.
    Check,
    /// The line is added to its listing.
    Add,
}

/// Runs the command. Returns `None` if the words are wrong.
pub fn run(mut words: &[&str]) -> Option<bool> {
    let (mut mode, mut only, mut folder) = (Mode::Check, None, None);
    while let [word, rest @ ..] = words {
        words = rest;
        match *word {
            "--add" => mode = Mode::Add,
            "libraries" | "programs" if only.is_none() => only = Some(*word),
            "--built-in" => folder = Some(PathBuf::from(words.split_off_first()?)),
            _ => return None,
        }
    }
    let libraries_hold = only == Some("programs") || libraries(mode);
    let programs_hold = only == Some("libraries") || programs(mode, folder.as_deref());
    Some(libraries_hold && programs_hold)
}

/// Guards the public items of the libraries.
pub fn libraries(mode: Mode) -> bool {
    judge(mode, || {
        let crates = rustdoc::Crates::describe()?;
        rustdoc::GUARDED.iter().map(|name| Ok((name.replace('_', "-"), library::offer(&crates, name)?))).collect()
    })
}

/// Guards options, variables, routes, JSON fields, metrics and exit codes. Builds the programs if there is no `folder`.
pub fn programs(mode: Mode, folder: Option<&Path>) -> bool {
    let mut is_manual_current = false;
    let listings_hold = judge(mode, || {
        let programs = Programs::find(folder)?;
        is_manual_current = manual::compare(&programs, mode)?;
        let mut offers = tour::offers(&programs)?;
        offers.push(("command-lines".to_owned(), command_line::offer(&programs)?));
        Ok(offers)
    });
    listings_hold && is_manual_current
}

fn judge(mode: Mode, offers: impl FnOnce() -> Result<Vec<(String, Offer)>>) -> bool {
    let compare = |offers: Vec<(String, Offer)>| {
        offers.iter().try_fold(true, |holds, (name, offer)| Ok(listing::compare(name, offer, mode)? && holds))
    };
    offers().and_then(compare).map_err(|error| eprintln!("the interface cannot be read: {error}")).unwrap_or(false)
}
