//! Membership changes, that is, changes of the Raft configuration (the voters and learners): those that a node asks
//! for, and those that the leader makes by itself.
//!
//! A request names the result that it wants, so it may be repeated. It is fulfilled when the log of the asking node
//! says so. The leader decides each change as a pure function of its `view` of the nodes, and one rule says who votes.
//!
//! Some terms:
//!
//! * To *move a vote* is to demote or remove one voter, and promote a learner in its place.
//! * During such a change, the configuration is *joint*: it needs a majority of the old voters and one of the new.
//! * `voters_wanted` is the number of voters that the leader keeps. With 0, it never changes them by itself.
//! * A node's *greeting* is its handshake on a *link*, a connection between two nodes.
//!
//! Reading order: `choice` (that rule), `view` (the leader's knowledge of each node) and `survey` (collects it). Then
//! the decisions: `reconcile` (the next change that the cluster needs), `rebalance` (the way back to the best voters),
//! `requests` (those of operators) and `before_stop` (the votes of nodes that stop). `changes` carries them out, after
//! a `roll_call`. `probation` remembers which nodes have failed lately, and `obstacles` says why a swap must wait.
//!
//! In this code, `mutant!` marks a deliberate bug that the tests must detect. It is false, or does nothing, in a normal
//! build. `sometimes` only counts a rare case for the simulator. `cx` is the node's `Context`: the time, the identity,
//! the options, the links to peers, and the queue of outputs.

mod before_stop;
mod changes;
mod choice;
mod obstacles;
mod probation;
mod rebalance;
mod reconcile;
mod requests;
mod roll_call;
mod survey;
#[cfg(test)]
mod tests;
mod view;

pub(super) use before_stop::{change_before_stop, next_start_warning};
pub(super) use changes::Changes;
pub(crate) use changes::Departure;
