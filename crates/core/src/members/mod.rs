//! The members: which nodes are present, as far as this node knows.
//!
//! SWIM finds that out. With a static list of addresses, the *roster* takes its place, which counts a node as alive
//! while it has a *link* (a connection) to this one. Neither changes a quorum. Raft gets one hint: the leader is gone.
//! That hint only shortens this node's own wait before an election.
//!
//! Reading order: `members` (one interface for both), `roster`, `discovery` (when to look for addresses), `missing`
//! (peers that only a link reaches), `removed` and `flaps` (what the application is told).

mod discovery;
mod flaps;
#[expect(clippy::module_inception, reason = "the members themselves, named as the chapter is")]
mod members;
mod missing;
mod removed;
mod roster;

pub(crate) use discovery::Discovery;
pub(crate) use members::{Members, equal_names};
