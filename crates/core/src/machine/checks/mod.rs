//! The background checks of a state: whether it loads from its own bytes, and whether all nodes have the same one.
//!
//! Reading order: `sample`, `loadability`, `reproduction`, `comparison`. `guarded_state` keeps a check within the free
//! memory.

pub(super) mod comparison;
pub(super) mod guarded_state;
pub(super) mod loadability;
pub(super) mod reproduction;
pub(super) mod sample;
