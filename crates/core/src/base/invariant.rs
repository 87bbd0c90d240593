//! The result of checking an invariant of this node's own state.
//!
//! The core never panics (rule 12). So a type has a cheap `check`, and its owner stops the group if that fails. Debug
//! builds and the simulator run the checks. They do not replace the validation of data from a peer or a disk.

/// A check that reads a whole collection skips one with more items, so that a debug build does not take quadratic time.
pub(crate) const CHECKED_ITEMS_MAX: usize = 256;

/// Names the statement that should have been true.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("internal error: it no longer holds that {0}. Restart this node, and report this as a bug")]
pub struct Broken(pub &'static str);

pub(crate) fn require(holds: bool, statement: &'static str) -> Result<(), Broken> {
    if holds { Ok(()) } else { Err(Broken(statement)) }
}
