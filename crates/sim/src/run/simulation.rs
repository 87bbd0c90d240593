//! The trait through which all kinds of worlds are run.

use super::stats::Stats;
use super::trace::Trace;
use crate::checkers::Verdict;

/// A world that a plan describes.
pub(crate) trait Simulation {
    fn run(&mut self, until: u64) -> Verdict;

    fn trace(&self) -> &Trace;

    fn stats(&self) -> Stats;

    /// The world in one line, and its nodes in one line each.
    fn describe(&self) -> (String, Vec<String>);
}
