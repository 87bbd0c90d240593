//! The snapshots of this node, and their transfer to a node that needs entries which the leader has deleted.
//!
//! The leader offers its newest snapshot. The other node pulls it, and stores each piece before it asks for the next
//! one. So the leader needs neither a window nor a timer. After an interruption, the leader offers the same snapshot
//! again, although it may have a newer one by now, and the transfer continues where it stopped.
//!
//! Reading order: `kept` (when a snapshot counts, and how much of the log it frees), `sending`, `receiving`, `healing`.

mod healing;
mod kept;
mod receiving;
mod sending;

pub(super) use healing::Healing;
pub(super) use kept::KeptSnapshots;
pub(super) use receiving::SnapshotReceiver;
pub(super) use sending::SnapshotSender;
