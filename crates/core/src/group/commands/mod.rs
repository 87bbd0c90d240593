//! The way of a command from this node into the leader's log.
//!
//! Every command gets a number in the session of this process, on the leader too. A message called *forward* carries
//! commands to the leader of one term, which appends or refuses it once. The outcome of a command comes from this
//! node's own state machine host.
//!
//! A *session* is the replicated record of one process's command numbers, by which the replicas detect retries. A *run*
//! is consecutive log entries of one term. A *machine* is a state machine, and a *machine entry* announces which of its
//! commands a node's build can read.
//!
//! Reading order: `proposals` (from submit to outcome, with retries, limits and the request timeout), `pending` (its
//! batches), `sent` (forwards without an answer), `received` (the leader's answers), `forwarding` (the two ends of a
//! forward), `registration` (the session, and what this build can read), `first_commands` (a machine that other nodes
//! lack).
//!
//! In this code, `mutant!` marks a deliberate bug that the tests must detect. It is false, or does nothing, in a normal
//! build. `sometimes` only counts a rare case for the simulator. `cx` is the node's `Context`: the time, the identity,
//! the options, the links to peers, and the queue of outputs.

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
