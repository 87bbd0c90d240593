//! A group is one Raft log on one node, with everything that goes into the log or comes out of it.
//!
//! The node lends the group a `Context`, and the group never calls the node. If the node must act, a method returns a
//! value that says so. The parts of the group are values, too. They share the [`state::State`], as the roles of Raft
//! share theirs.
//!
//! ```text
//!  submit, locks ──► commands ──── runs ────►┌──────┐──── committed runs ────► state machine host
//!  read ───────────► reads ─────── rounds ──►│ raft │◄─── what may be freed ── snapshots
//!  change, leave ──► configuration ─────────►└──────┘◄─── resignation ──────── leadership
//! ```
//!
//! Reading order: `state`, `group` (requests of the application), `inputs`, `turn`, `commands`, `reads`, `questions`,
//! `snapshots`, `configuration`, `leadership`, `incompatible_nodes`, `readiness` (whether this node can work),
//! `monitor` (its health), `shutdown`.
//!
//! Deliberately absent: a map of groups. The formats name the group, but a node hosts only one.
//!
//! # Terms
//!
//! * A *turn* is one iteration of the node's event loop, which the *host* (the driver or the simulator) runs.
//! * The *state machine host* applies committed commands, and writes snapshots. A *baseline* is a snapshot's metadata.
//! * A *forward* is the message that takes commands to the leader.
//! * An *announcement*, or *machine entry*, is a log entry in which a node says which commands its build can read.
//! * A *tenure* is the leader's lease for running *leader tasks*: application code that must run on one node at a time.
//! * The *configuration* is the list of voters and learners. A *link* is a connection to a peer.
//!
//! # The path of a command
//!
//! The path begins and ends in the crate `slimcluster`, which also does all I/O on the way.
//!
//! 1. `replicated/encoding.rs` encodes the command. `driver/inbox.rs` adds it to the waiting batch
//!    (`core/src/log/proposal.rs`). `driver/event_loop.rs` passes the batch through `node/node.rs` to `group/group.rs`.
//! 2. `commands/proposals.rs` numbers the commands within the session of this process. A retry keeps its number, so
//!    each command is applied at most once. `commands/forwarding.rs` sends the batch to the leader through
//!    `links/table.rs`, and on the leader passes it to Raft.
//! 3. `raft/raft.rs` dispatches to the current role. `raft/leader.rs` appends commands that arrived together as one
//!    *run*: consecutive entries in their final byte layout. The same bytes go to the sockets, to the log of every
//!    node, and to `apply`. The leader requests its own write and the messages to its peers at the same time.
//! 4. `log_threads/wal_thread.rs` writes and fsyncs the run when `core/src/io/write_queue.rs` says so. `net/links.rs`
//!    combines the frames for a peer into few socket writes. The disk and the peers may acknowledge in any order.
//! 5. `raft/progress.rs` records which entries each peer has stored, and `log/quorum.rs` finds those that a majority
//!    has stored. Only entries of the leader's own term are committed by this count.
//! 6. On every node, `group/apply_thread.rs` passes the committed run to `host/host.rs`, which applies it under one
//!    lock (`typed/to_apply.rs`) and keeps the replies.
//! 7. On the node that submitted the command, the outcomes of the batch return through `commands/proposals.rs`, and
//!    `driver/answers.rs` wakes the callers.
//!
//! # The path of a linearizable read
//!
//! 1. `replicated/read.rs` asks `replicated/attachment.rs` to catch up with the leader. The request reaches the event
//!    loop through `driver/inbox.rs`.
//! 2. `group/reads.rs` asks the leader for its commit index. `group/questions.rs` lets several such requests be in
//!    flight at the same time.
//! 3. On the leader, `raft/read.rs` records the commit index, and responds once a majority has confirmed the
//!    leadership. The asking node counts toward that majority. A lease read skips the confirmation while the leader's
//!    lease is valid.
//! 4. The asking node waits until it has applied that index. The caller's closure then reads the local state. Nothing
//!    is written to the log.
//!
//! In this code, `mutant!` marks a deliberate bug that the tests must detect. It is false, or does nothing, in a normal
//! build. `sometimes` only counts a rare case for the simulator. `cx` is the node's `Context`: the time, the identity,
//! the options, the links to peers, and the queue of outputs.
//!
//! The form `mutant!(Name skips step)` does run the step in a normal build. Only the bug leaves it out.

mod commands;
mod configuration;
#[expect(clippy::module_inception, reason = "the group itself, named as the chapter is")]
mod group;
mod incompatible_nodes;
mod inputs;
mod leadership;
pub(crate) mod monitor;
mod questions;
mod readiness;
mod reads;
mod shutdown;
mod snapshots;
mod state;
mod turn;

pub(crate) use configuration::Departure;
pub(crate) use group::{Group, GroupEvent};
