//! Worlds with a random operator, who does anything that the book allows.
//!
//! A script finds only the faults that its author has foreseen. Here a seed draws a list of [steps](Step) instead, and
//! a failure shrinks to the few steps that it needs:
//!
//! ```toml
//! nodes = 5
//! joiners = 2
//! passing = [4, 5]
//! steps = ["stop n1 n2 n3"]
//! ```
//!
//! The machines `n1` to `n9` exist from the beginning, and the first `nodes` of them run. Each has a *lasting* disk, or
//! a *passing* one that the platform takes away when the node ends. A step skips the nodes to which it does not apply,
//! so each part of a list is a valid list. The operator never destroys a disk that the cluster cannot spare.
//!
//! Beside the properties of all checkers, these promises must hold:
//! * **Green is true.** If a settled cluster says that it tolerates a failure, it works on after the loss of any node.
//!   The same holds for a zone.
//! * **Red says why.** If it cannot work, each running node names nodes that it needs, and starting them heals it.
//! * **A restart changes nothing for long.** Once all nodes are back, the chosen voters vote. No other vote rests
//!   on a passing disk while a lasting one has none, or in a zone that has two votes more than another one could.
//! * **A swap does no harm.** After a swap for zones, the cluster survives every loss of a node or a zone that it
//!   survived before, and takes every write that it took.
//!
//! The step `check` tests the first two. After the last step, the operator starts all nodes, heals all faults, and
//! tests the third. The fourth is tested whenever a leader begins a swap.
//!
//! Reading order: `step` (the steps, and their text), `draw` (the steps of a seed), `actions` (carries them out),
//! `faults` (cut links and troubled nodes), `promises` (the first three), `swaps` (the fourth).

mod actions;
pub(crate) mod draw;
mod faults;
mod promises;
pub(crate) mod step;
mod swaps;
#[cfg(test)]
mod tests;

pub(super) use actions::operate;
pub(super) use faults::Faults;
pub use promises::{CHOSEN_VOTERS_VOTE, GREEN_IS_TRUE, RED_SAYS_WHY, VOTES_LAST, VOTES_SPREAD};
pub use step::{Step, Verb};
pub use swaps::SWAP_DOES_NO_HARM;
pub(super) use swaps::SwapCheck;
