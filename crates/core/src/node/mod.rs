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
//! Reading order: [`io`], `options`, `node` (turns and dispatch), `outbox` (outputs and the stream of writes),
//! [`peers`], `members`, [`bootstrap`], `contacts` (which links are needed), `stopping`. The rest is about mishaps:
//! `belonging` (other clusters), `loss` (a lost cluster in memory), `repair` (a damaged store), `problem`, `warnings`.
//!
//! Deliberately absent: sockets, retries of lost datagrams, host names (the driver resolves them) and the state
//! machines themselves (their host applies commands on its own thread).

mod belonging;
pub mod bootstrap;
mod contacts;
pub mod io;
mod loss;
pub(crate) mod members;
#[expect(clippy::module_inception, reason = "the node itself, named as the chapter is")]
mod node;
pub(crate) mod options;
pub(crate) mod outbox;
pub mod peers;
pub(crate) mod problem;
mod repair;
mod stopping;
pub(crate) mod warnings;

pub use node::Node;
pub use options::{ConsensusOptions, Membership, NodeOptions, ProposalOptions};
