//! The protocol code of SlimCluster: Raft, SWIM, and the node that combines them.
//!
//! **This is an inner crate, and its interface has no promises.** Any release may change any item. Depend on
//! `slimcluster` instead: the items that it re-exports from here are stable under its paths.
//!
//! This crate performs no I/O, reads no clock, starts no thread and draws no unseeded random numbers. The same inputs
//! always give the same outputs. Time, random seeds and all input are arguments. Everything to send or to write is
//! returned as plain data. The driver of the `slimcluster` crate and the simulator run this same code.
//!
//! `contributing/RULES.md` has the safety rules, which comments cite by number.
//!
//! Each layer imports only those above it in this table:
//!
//! | Layer | Subject |
//! |---|---|
//! | [`base`] | Newtypes, time, seeded randomness, and the marks for tests |
//! | [`log`] | Entries, the configuration, snapshots, and the contract with the storage |
//! | [`raft`], [`swim`], [`machine`] | Consensus, membership and applying. None of the three knows another |
//! | [`coordination`], [`bootstrap`], [`health`] | Locks and keys; forming a cluster; what a node is fit for |
//! | [`wire`] | Messages between nodes, and their bytes |
//! | [`io`] | The options, inputs and outputs of a node |
//! | [`peers`], `members`, `context` | Connections; the list of members; the value that holds both |
//! | `group`, [`node`] | One Raft log with all around it; the process that hosts it |
//!
//! Terms that many files use:
//!
//! * The *host* runs a node and does its I/O: the driver or the simulator. One iteration of its event loop is a *turn*.
//! * The *state machine host* is the part that applies committed commands, and writes snapshots.
//! * A *machine* is a state machine, and a *machine on disk* is one that keeps its state in files.
//! * A *run* is consecutive log entries of one term, encoded once.
//! * A *link* is a stream connection to a peer. It begins with a handshake, the *greeting*.
//! * The *configuration* is the list of voters and learners.

pub mod base;
pub mod bootstrap;
mod context;
pub mod coordination;
mod group;
pub mod health;
pub mod io;
pub mod log;
pub mod machine;
mod members;
pub mod node;
pub mod peers;
pub mod raft;
pub mod swim;
pub mod wire;

pub use base::time::{Instant, LogTime, WallTime};
pub use base::types::{
    ClusterUuid, CommandId, Durability, Generation, GroupId, HardState, Index, LogId, MachineId, NodeId, Nonce,
    SessionId, Term, WriteSeq,
};
pub use io::write_queue::WriteQueue;
pub use log::run::{Block, Opening, Run, RunError, RunHeader, RunKind};
