//! Changes of the configuration: those that a node asks for, and those that the leader makes by itself.
//!
//! A request names the result that it wants, so it may be repeated. It is fulfilled when the log of the asking node
//! says so. A stop changes the configuration only if the node will not return, or if the others need its vote.
//!
//! Reading order: `changes` (requests, on both sides), `survey` (what the leader knows about each node), `reconcile`
//! (the next configuration, as a function of that).

mod changes;
mod reconcile;
mod survey;

pub(crate) use changes::Departure;
pub(super) use changes::{Changes, must_give_vote};
