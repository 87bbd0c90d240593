//! The snapshots of this node, and their transfer to a node that needs entries which the leader has deleted.
//!
//! The receiving node pulls the snapshot, and stores each piece before it asks for the next one. So the leader needs
//! neither a window nor a timer. After an interruption, the leader offers the same snapshot again, although it may have
//! a newer one by now, and the transfer continues where it stopped.
//!
//! A *baseline* is the metadata of a snapshot: its last entry, and the voters and learners at that entry. A *piece* is
//! 256 KiB of it. The *state machine host* is the part that applies commands, and writes and reads snapshots.
//!
//! Reading order: `kept` (when a snapshot counts, and how much of the log it frees), `sending`, `receiving`, `healing`.
//!
//! # How a node catches up after a long absence
//!
//! 1. Each node takes a snapshot from time to time, keeps the newest two, and deletes the log before the older one.
//!    `raft/leader.rs` learns that a peer needs deleted entries when the peer rejects even the first remaining entry.
//! 2. `snapshots/sending.rs` offers the leader's newest snapshot. On the peer, `snapshots/receiving.rs` pulls it, and
//!    `host/snapshots.rs` stores each piece.
//! 3. When the snapshot is complete, `raft/state.rs` restarts the peer's log after it, and the state machine host
//!    restores the state. The snapshot also contains the outcomes of the peer's own commands.
//!
//! In this code, `mutant!` marks a deliberate bug that the tests must detect. It is false, or does nothing, in a normal
//! build. `sometimes` only counts a rare case for the simulator. `cx` is the node's `Context`: the time, the identity,
//! the options, the links to peers, and the queue of outputs.
//!
//! The form `mutant!(Name skips step)` does run the step in a normal build. Only the bug leaves it out.

mod healing;
mod kept;
mod receiving;
mod sending;

pub(super) use healing::DamageHealer;
pub(super) use kept::KeptSnapshots;
pub(super) use receiving::SnapshotReceiver;
pub(super) use sending::SnapshotSender;
