//! A node is one process of the cluster. It has the links, the members and the bootstrap, and it hosts a `Group`, which
//! has the Raft log.
//!
//! A [`Node`] is a value: the driver or the simulator feeds it [`io::Input`] and drains [`io::Output`]. Its parts are
//! values, too, and get what they need as arguments. The node passes the results of one part to the others:
//!
//! ```text
//!                addresses, who is gone                    greetings, messages
//!    members ───────────────────────────► node ◄─────────────────────────────── peers ◄──► frames
//!                                         ▲ │ ▲                                   ▲
//!  bootstrap ── the first configuration ──┘ │ │ a new leader or configuration     │
//!                                           ▼ │                                   │
//!  commands, reads, lock requests ───────► group ───────── messages ──────────────┘
//! ```
//!
//! The node collects the outputs of all parts when the host polls, not after each input. So messages that arrive
//! together are answered together.
//!
//! Reading order: `node` (turns and dispatch), `contacts` (which links are needed), `stopping`. The rest is about
//! mishaps: `belonging` (other clusters), `loss` (a lost cluster in memory), `repair` (a damaged store).
//!
//! Deliberately absent: sockets, retries of lost datagrams, host names (the driver resolves them) and the state
//! machines themselves (their host applies commands on its own thread).

mod belonging;
mod contacts;
mod loss;
#[expect(clippy::module_inception, reason = "the node itself, named as the chapter is")]
mod node;
mod repair;
mod stopping;

pub use node::Node;

pub use crate::options::{ConsensusOptions, Membership, NodeOptions, ProposalOptions};
// Programs of earlier releases use these paths.
#[doc(hidden)]
pub use crate::{bootstrap, io, peers};
