//! The connections to other nodes, and what travels on them.
//!
//! A *link* is one stream connection, such as TCP. A node sends on the links that it dialled, and receives on the links
//! that it accepted. Each link begins with a greeting, in which the peer proves its cluster. Before that proof, only
//! bootstrap and topics may use the link.
//!
//! The *configuration* is the list of voters and learners. A *generation* counts the starts of a node, and a *nonce* is
//! the random id of one process. A *lane* is one of the three send queues of a link.
//!
//! Reading order: `links` (dials, greetings, frames), `echoes` (round trips and silent links), `generations` (processes
//! on old copies of a data directory), `releases` (peers of older releases), [`topics`] (messages of the application).
//!
//! In this code, `mutant!` marks a deliberate bug that the tests must detect. It is false, or does nothing, in a normal
//! build. `sometimes` only counts a rare case for the simulator.

pub(crate) mod echoes;
pub(crate) mod generations;
pub(crate) mod links;

pub(crate) mod releases;
pub mod topics;
