//! The guard of the interface. It fails if something that a release offered goes or changes.
//!
//! The files in `compatibility/interface` list everything that was offered, one line for each thing. The guard derives
//! the same lines from the code and from the running programs, and compares both.
//!
//! Reading order: `guard` (the command), `listing` (the comparison). For the libraries: `rustdoc` (their description by
//! the compiler), `library` (the lines of each item), `signature` (types as text). For the programs: `programs` (builds
//! and runs them), `command_line` (options and variables), `session` (records answers), `tour` (the questions),
//! `manual` (the page with the help).

mod guard;
mod listing;

mod library;
mod rustdoc;
mod signature;

mod command_line;
mod manual;
mod programs;
mod session;
mod tour;

pub use guard::{Mode, libraries, programs, run};
pub use rustdoc::run_in_place_of_rustdoc;

use crate::Result;
