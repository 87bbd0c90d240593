//! The queue between the host (the apply loop) and the replica (the thread that applies the commands of one on-disk
//! state machine).
//!
//! Besides the commands, the [`Backlog`] holds everything else that the threads tell each other: how far the log is
//! durable, how far the state is synced, and requests for an *image*, which is a full copy of the state as one file.
//! One mutex protects all of it. No call waits for a disk while it holds that mutex.
//!
//! A *bookmark* is the last applied command of a state, with a digest of all its changes.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::bookmark::Bookmark;
use super::transfer::{ExportedImage, ImageWish};
use crate::machine::ApplyContext;
use crate::mutants::mutant;
use crate::{Index, LogId};

/// Backpressure: a node refuses new commands of its own application while a quarter of the backlog is used. The rest is
/// for the commands that are already in flight.
const BACKPRESSURE_DIVISOR: usize = 4;

/// The commands that a replica has not applied yet, and the requests of other threads to the replica.
#[doc(alias = "apply queue")]
pub struct Backlog {
    state: Mutex<BacklogState>,
    bytes_max: usize,
    wake: Box<dyn Fn() + Send + Sync>,
}

/// An encoded command, with the context that its `apply` gets.
pub(super) struct QueuedCommand {
    pub(super) cx: ApplyContext,
    pub(super) bytes: Box<[u8]>,
}

impl QueuedCommand {
    pub(super) fn id(&self) -> LogId {
        LogId::new(self.cx.term, self.cx.index)
    }

    pub(super) fn size(&self) -> usize {
        size_of::<Self>() + self.bytes.len()
    }
}

#[derive(Default)]
pub(super) struct BacklogState {
    pub(super) commands: VecDeque<QueuedCommand>,
    /// The size of `commands`, and of those that the replica has taken but not finished.
    pub(super) bytes: usize,
    /// The last command that the host has added, or that its snapshot covers.
    pub(super) last: LogId,
    /// The last command that the snapshot of the host covers. It is not replayed from the log, so the state on disk
    /// must include it.
    pub(super) last_in_snapshot: LogId,
    /// The log of this node holds the committed entries up to here durably.
    pub(super) durable: Index,
    /// The commands that snapshots wait for, indexed by [`SnapshotOrigin`]. A snapshot counts once `synced` reaches its
    /// command.
    pub(super) to_sync: [LogId; 2],
    /// The state on disk durably includes this command.
    pub(super) synced: LogId,
    /// Set while the state is missing or damaged. The image that replaces it must include this command.
    pub(super) image_must_include: Option<LogId>,
    /// The last command of an image that has arrived, and that the replica has not imported yet.
    pub(super) received_image: Option<LogId>,
    /// A reader has met damage.
    pub(super) damage: Option<String>,
    /// The replica has stopped for the rest of this process.
    pub(super) failure: Option<String>,
    /// The replica cannot apply commands because of an error, or has recently found its disk full.
    pub(super) has_trouble: bool,
    /// Set before `failure` or `has_trouble`, and never cleared. The backlogs of a host share it.
    pub(super) was_troubled: Arc<AtomicBool>,
    /// The image that peers and backups can read now.
    pub(super) exported: Option<ExportedImage>,
    /// A peer has asked for an image that includes this command.
    pub(super) peer_request: Option<LogId>,
    /// A backup wants an image at the next snapshot. The backup holds the strong reference, so its request ends when it
    /// is dropped.
    pub(super) backup_request: Weak<ImageWish>,
    /// The image after the command `reserved_at` is kept while the backup `reserved_by` waits for its snapshot.
    pub(super) reserved_at: LogId,
    pub(super) reserved_by: Weak<ImageWish>,
    /// The replica must pause after exactly this command, and export an image for a backup.
    pub(super) export_at: Option<LogId>,
    /// The bookmarks after the latest commands, for the comparison with other nodes. Empty unless the state is open.
    pub(super) recent: VecDeque<Bookmark>,
}

/// The origin of a snapshot that waits for a sync: this node wrote it, or the leader sent it.
#[derive(Clone, Copy)]
pub(super) enum SnapshotOrigin {
    Own,
    Leader,
}

impl Backlog {
    /// The host waits while `bytes_max` bytes are not applied. `wake` says that the replica may have work.
    pub fn new(bytes_max: usize, wake: Box<dyn Fn() + Send + Sync>) -> Self {
        Backlog { state: Mutex::default(), bytes_max, wake }
    }

    /// The last command that the host has passed on. A state with this command is as new as the machines in memory.
    pub fn last(&self) -> LogId {
        self.lock().last
    }

    /// Whether this node should submit no more commands, so that other machines never wait for this one.
    pub fn is_crowded(&self) -> bool {
        self.lock().bytes >= self.bytes_max / BACKPRESSURE_DIVISOR
    }

    /// The log of this node holds the committed entries up to `index` durably.
    pub fn on_durable(&self, index: Index) {
        let mut state = self.lock();
        // The replica applies only durable commands. If all were durable already, it has nothing new to do.
        let has_waited = state.last.index > state.durable;
        state.durable = state.durable.max(index);
        drop(state);
        if has_waited {
            (self.wake)();
        }
    }

    /// A reader has found that the files are damaged.
    pub fn report_damage(&self, reason: String) {
        self.change(|state| state.damage = Some(reason));
    }

    /// The command that an image of a peer must include, if this node needs one.
    pub fn wanted(&self) -> Option<LogId> {
        let state = self.lock();
        if state.received_image.is_some() || state.failure.is_some() {
            return None;
        }
        // The leader's snapshot may need a command that is neither in the state nor in the backlog. The last bookmark
        // in `recent` says how far the state is.
        let is_out_of_reach =
            |command: &LogId| state.recent.back().is_some_and(|own| *command > state.last.max(own.last));
        let ahead = Some(state.to_sync[SnapshotOrigin::Leader as usize]).filter(is_out_of_reach);
        state.image_must_include.max(ahead)
    }

    pub(super) fn is_full(&self) -> bool {
        self.lock().bytes >= self.bytes_max
    }

    /// The replica has finished commands of this size. Returns whether the host may have waited for the room.
    pub(super) fn release(&self, bytes: usize) -> bool {
        let mut state = self.lock();
        state.bytes -= bytes;
        // The backlog was full before this release.
        state.bytes + bytes >= self.bytes_max
    }

    /// Whether the state durably includes `command`. If not, this asks the replica to sync, or to import an image.
    pub(super) fn has_synced(&self, origin: SnapshotOrigin, command: LogId) -> bool {
        mutant!(LogFreedBeforeStateSynced => if let SnapshotOrigin::Own = origin { return true });
        mutant!(SnapshotKeptWithoutImage => if let SnapshotOrigin::Leader = origin { return true });
        let mut state = self.lock();
        let is_synced = state.synced >= command && state.image_must_include.is_none();
        // Record the request. Only a new one must wake the replica.
        let is_new = std::mem::replace(&mut state.to_sync[origin as usize], command) != command;
        drop(state);
        if is_new {
            (self.wake)();
        }
        is_synced
    }

    /// Adds commands. If they are not durable yet, [`Backlog::on_durable`] wakes the replica instead.
    pub(super) fn add<R>(&self, add: impl FnOnce(&mut BacklogState) -> R) -> R {
        let mut state = self.lock();
        let result = add(&mut state);
        let is_due = state.commands.front().is_some_and(|first| first.cx.index <= state.durable);
        drop(state);
        if is_due || mutant!(StateAheadOfLog) {
            (self.wake)();
        }
        result
    }

    /// Changes the state, and wakes the replica.
    pub(super) fn change<R>(&self, change: impl FnOnce(&mut BacklogState) -> R) -> R {
        let result = change(&mut self.lock());
        (self.wake)();
        result
    }

    /// The lock for a change of `failure` or `has_trouble`.
    pub(super) fn lock_for_trouble(&self) -> MutexGuard<'_, BacklogState> {
        let state = self.lock();
        state.was_troubled.store(true, Ordering::Release);
        state
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, BacklogState> {
        // No code of the user runs under this lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
