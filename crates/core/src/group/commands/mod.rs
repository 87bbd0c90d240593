//! The way of a command from this node into the leader's log.
//!
//! Every command gets a number in the session of this process, on the leader too. A message called *forward* carries
//! commands to the leader of one term, which appends or refuses it once. The outcome of a command comes from this
//! node's own state machine host.
//!
//! Reading order: `proposals` (from submit to outcome, with retries, limits and the request timeout), `pending` (its
//! batches), `sent` (forwards without an answer), `received` (the leader's answers), `forwarding` (the two ends of a
//! forward), `registration` (the session, and what this build can read), `first_commands` (a machine that other nodes
//! lack).

mod first_commands;
mod forwarding;
mod pending;
mod proposals;
mod received;
mod registration;
mod sent;

pub(super) use first_commands::FirstCommands;
pub(super) use forwarding::{forward, on_forward};
pub(super) use pending::Origin;
pub(super) use proposals::Proposals;
pub(super) use received::ReceivedForwards;
pub(super) use registration::Registration;
