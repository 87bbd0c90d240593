//! Makes a failing plan small, so that a person can read what went wrong.
//!
//! Each pass changes the plan in one way: fewer nodes, an earlier end, fewer classes of faults, fewer faults, fewer
//! unusual parameters, fewer clients, shorter waits. A change is kept if *the same property* still breaks. Shrinking
//! ends when no pass helps any more. The result is a short text for `regressions/`.
//!
//! Each fault and each part of the world has its own random generator, so removing one does not change the others.
//! Several threads try candidates (simpler plans) at the same time. If several candidates fail, the first *in the list*
//! is taken, so the result does not depend on the speed of the threads.
//!
//! A failure may depend on a coincidence that any change destroys. If a plan stays long, each candidate is also tried
//! with other seeds. They keep the plan, but change all other random choices.
//!
//! Reading order: `search` (runs candidates, and delta debugging), `passes` (the passes, and the result).

mod passes;
mod search;

pub use passes::{SEEDS_COUNTED, Shrunk, shrink};
pub use search::Budget;
