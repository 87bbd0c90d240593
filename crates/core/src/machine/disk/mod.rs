//! State machines that keep their state on disk.
//!
//! The host (the apply loop) checks their commands like all others: for duplicates, for readability on all nodes, and
//! for a lost fence. But it applies none of them. It adds each one to the machine's [`Backlog`], and records a
//! placeholder in the session. A [`Replica`] applies the backlog on another thread. So a slow command delays only
//! its own machine.
//!
//! ```text
//! log ─► Host ─► Backlog ─► Replica ─► DiskMachine        other node: Fetch ─► Incoming ─► DiskMachine::import
//!          ▲        │           └─► replies, events                     ▲
//!          └────────┘ synced                 Image ─► Backlog::serve ───┘
//! ```
//!
//! The machine stores a [`Bookmark`], the id of its last applied command, with its data. An *image* is a full copy of
//! the state as one file, for another node or for a backup. After a start, the host hands over all commands since its
//! snapshot, and the replica skips those up to the bookmark. No caller waits for their replies, because a new process
//! has a new session.
//!
//! Invariants:
//! 1. A replica applies only entries that its own log holds durably. So only an image can be ahead of the log, and
//!    the replica announces each one for `slimcluster recover` (rule 55).
//! 2. A snapshot holds only the last command of such a machine. It counts once the machine has synced that command. So
//!    the log always reaches back to the bookmark, also after a power loss.
//! 3. The same holds for a snapshot from the leader. The node first fetches an image that includes the command, from
//!    any peer. So a node never acknowledges entries whose effects it lacks.
//! 4. A state that lacks a command of the snapshot, or that is damaged, is neither read nor changed. It is fetched.
//!
//! Deliberately absent: deadlines, and replies to commands that an image includes.
//!
//! Reading order: `machine` (the traits), `bookmark`, `batch`, `backlog`, `deferred` (the machine as the host sees it),
//! `backlogs` (those of all machines, and their removal), `replica`, `transfer`, `fetch`, `comparison`.
//!
//! # The path of a command
//!
//! 1. The command is committed like any other; see `core/src/group/mod.rs`. `disk/deferred.rs` adds it to the backlog.
//! 2. Once the command is durable in this node's log, `disk/replica.rs` passes it to the state machine in a batch.
//! 3. In the driver, `group/disk_answers.rs` delivers the real reply to the caller, instead of the placeholder.
//!
//! A node that can no longer get the command from the log fetches an *image*, the whole state as one file, through
//! `machine/disk/transfer.rs` (invariants 3 and 4).
//!
//! In the code, `mutant!` marks a deliberate bug for mutation tests, and is off in normal builds. `sometimes` only
//! counts a rare situation for the simulator.

mod backlog;
mod backlogs;
mod batch;
mod bookmark;
mod comparison;
mod deferred;
mod fetch;
mod machine;
mod replica;
mod transfer;

#[cfg(test)]
mod tests;

pub(super) use backlog::SnapshotOrigin;
pub use backlog::{Backlog, Listing};
pub(super) use backlogs::RequiredCommands;
pub use backlogs::{BACKLOG_BYTES_MAX, Backlogs, Orphans};
pub use batch::RawBatch;
pub use bookmark::{Bookmark, Digest};
pub use comparison::Comparison;
pub(super) use deferred::queue_commands;
pub use deferred::{CODEC_DISK, Deferred, is_deferred};
pub use fetch::{Fetch, Fetched};
pub use machine::{DiskError, DiskMachine, Image, Incoming, UnknownFiles};
pub use replica::{Answer, Replica, Step, Trouble};
pub use transfer::{ImageWish, PieceRequest, PieceResponse};
