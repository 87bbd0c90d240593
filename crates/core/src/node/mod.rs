//! The node connects Raft, SWIM, bootstrap (how a cluster forms) and the state machine host.
//!
//! A [`Node`] is a value: the driver or the simulator feeds it [`io::Input`] and drains [`io::Output`]. Its parts never
//! call each other. The node passes the results of one part to the parts that need them:
//!
//! ```text
//!                  addresses, who is gone (hints)                   peers and what they prove
//!        swim ─────────────────────────────────► node ◄───────────────────────────────── links ◄──► frames
//!   (or roster)                                   │ ▲
//!                 Formed: a configuration ────────┤ │ committed runs, read indices, the leader
//!   bootstrap ◄───── hellos of proven peers       ▼ │
//!                                                 raft ◄──── runs ──── proposals ◄──── submits of the application
//!                                                      ◄─── rounds ─── reads     ◄──── reads of the application
//! ```
//!
//! * SWIM knows which nodes are present. With a static list of members, the roster replaces SWIM. Neither changes a
//!   quorum. Raft gets one hint: the leader is gone. This hint only shortens this node's own wait before an election.
//! * A node sends on the links that it dialled and receives on the links that it accepted. Only bootstrap messages and
//!   the [`messages`] of applications may come from a peer that has not proved that it is in the same cluster.
//! * Every command gets a number in the session of this process, on the leader too. A message called *forward* carries
//!   the command to the leader of one term, which appends or refuses it once. The outcome of the command comes from
//!   this node's own state machine host.
//! * One question to the leader covers all waiting reads. The leader asks a quorum, then answers with an index.
//! * All writes, of the identity and of Raft, share one numbered stream. An acknowledgement covers all earlier writes.
//!
//! `settle` collects the outputs of all parts when the host polls, not after each input. So messages that arrive
//! together are answered together.
//!
//! Deliberately absent: sockets, retries of lost datagrams, host names (the driver resolves them) and the state
//! machines themselves (their host applies commands on its own thread).

mod belonging;
pub mod bootstrap;
mod changes;
mod clones;
mod flaps;
mod forwards;
mod health;
pub mod io;
mod links;
mod locks;
mod loss;
pub mod message;
pub mod messages;
#[expect(clippy::module_inception, reason = "the node itself, named as the chapter is")]
mod node;
mod numbered;
mod options;
mod problem;
mod proposals;
mod reads;
mod reconcile;
mod releases;
mod removed;
mod repair;
mod requests;
mod roster;
mod routing;
mod status;
mod stopping;
mod succession;
mod tenure;
mod transfer;
mod unanswered;
mod warnings;

pub use node::Node;
pub use options::{ConsensusOptions, Membership, NodeOptions};
pub use proposals::ProposalOptions;
