//! Changes of the configuration: those that a node asks for, and those that the leader makes by itself.
//!
//! A request names the result that it wants, so it may be repeated. It is fulfilled when the log of the asking node
//! says so. A stop changes the configuration only if the node will not return, or if the others need its vote.
//!
//! Reading order: `changes` (requests, on both sides), `survey` (what the leader knows about each node), `reconcile`
//! (the next configuration, as a function of that), `before_stop` (the votes of nodes that stop).

mod before_stop;
mod changes;
mod reconcile;
mod survey;

pub(super) use before_stop::change_before_stop;
pub(super) use changes::Changes;
pub(crate) use changes::Departure;
