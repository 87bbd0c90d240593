//! A node is one process of the cluster. It has the links, the members and the bootstrap, and it hosts a `Group`, which
//! has the Raft log.
//!
//! A [`Node`] is a value: the driver or the simulator feeds it an `Input`, and drains each `Output`. The fields of
//! `Node` and `Group` are private to their modules. Their parts are values, too, and get what they need as arguments.
//! The node passes the results of one part to the others:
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
//! Reading order: `node` (the interface), `turn`, `peer_events`, `contacts` (which links are needed), `consensus` (its
//! start and end), `shutdown` and `stopping`. The last section below introduces `repair`, `other_clusters`,
//! `restore_check`, `majority_loss` and `silent_seeds`.
//!
//! A *link* is a stream connection to a peer, and its handshake is the *greeting* (`Hello`). The *configuration* is the
//! list of voters and learners. The *cluster id* is a setting, while the *uuid* identifies one bootstrapped cluster,
//! and changes with each recovery. *Topics* carry the messages between the applications of the nodes.
//!
//! Deliberately absent: sockets, retries of lost datagrams, host names (the driver resolves them) and the state
//! machines themselves (their host applies commands on its own thread).
//!
//! # The host loop
//!
//! The *host* is the code that runs a node: the driver, the simulator, the fuzzer or a test. Every host repeats the
//! same calls. One iteration is called a *turn*:
//!
//! ```text
//! node.begin_turn(now, wall_time);               // the node measures how late its host is
//! node.handle(input);                            // once for each input that has arrived
//! node.end_turn();                               // checks the deadlines, after all input
//! while let Some(output) = node.poll_output() {} // carry out every output before sleeping
//! node.poll_timeout();                           // when the next turn begins if nothing arrives
//! ```
//!
//! Input that arrives during an fsync becomes the next batch; the core never waits for more. Inputs and outputs are
//! plain data, so an execution can be replayed exactly.
//!
//! # Damaged and lost stores
//!
//! A *store* is the durable data of one node: its identity, vote, log and snapshots.
//!
//! * **Corruption in a running node.** `wal/src/scrub.rs` finds it, and `snapshots/healing.rs` replaces the damaged
//!   files with a new snapshot.
//! * **Corruption at startup.** `wal/src/stores.rs` creates a new store beside the damaged one. `node/repair.rs`
//!   decides when the damaged store is given up.
//! * **An old copy of a data directory.** `peers/generations.rs` detects it in the greeting of a link, and the outdated
//!   process takes a new node id.
//! * **A lost majority.** `wal/src/force_new_cluster.rs` makes one store the only voter, for `slimcluster recover` and
//!   `restore`. `core/src/log/recovery.rs` keeps ids and fencing tokens from repeating afterwards.
//! * **Two clusters with one cluster id.** `node/other_clusters.rs` decides what a node does when it meets the other
//!   cluster. `swim/foreigners.rs` keeps the two member lists apart.
//! * **A restore beside the original cluster.** `node/restore_check.rs` stops the restored node instead of that
//!   cluster.
//! * **A cluster without disks.** `node/majority_loss.rs` decides when such a cluster has lost its state.
//! * **Empty nodes beside a cluster that does not answer.** `node/silent_seeds.rs` makes them wait for it.
//!
//! In this code, `mutant!` marks a deliberate bug that the tests must detect. It is false, or does nothing, in a normal
//! build. `sometimes` only counts a rare case for the simulator. `cx` is the node's `Context`: the time, the identity,
//! the options, the links to peers, and the queue of outputs.

mod consensus;
mod contacts;
mod majority_loss;
#[expect(clippy::module_inception, reason = "the node itself, named as the chapter is")]
mod node;
mod other_clusters;
mod peer_events;
mod repair;
mod restore_check;
mod shutdown;
mod silent_seeds;
mod stopping;
mod turn;

pub use node::Node;

pub use crate::io::options::{ConsensusOptions, Membership, NodeOptions, ProposalOptions};
