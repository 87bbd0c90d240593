//! Everything that the host and the replica of one machine on disk tell each other. No call waits for a disk.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};

use super::bookmark::Bookmark;
use super::transfer::{ImageWish, Lent};
use crate::machine::ApplyContext;
use crate::mutants::mutant;
use crate::{Index, LogId};

/// A node refuses the commands of its own application while one of this many parts of the room is taken. The rest is
/// for the commands that are on their way.
const CROWDED_SHARE: usize = 4;

/// The commands that a replica has not applied yet, and the wishes of other threads.
pub struct Backlog {
    state: Mutex<State>,
    bytes_max: usize,
    wake: Box<dyn Fn() + Send + Sync>,
}

pub(super) struct Queued {
    pub(super) cx: ApplyContext,
    pub(super) bytes: Box<[u8]>,
}

impl Queued {
    pub(super) fn id(&self) -> LogId {
        LogId::new(self.cx.term, self.cx.index)
    }

    pub(super) fn size(&self) -> usize {
        size_of::<Self>() + self.bytes.len()
    }
}

#[derive(Default)]
pub(super) struct State {
    pub(super) commands: VecDeque<Queued>,
    /// The size of `commands`, and of those that the replica has taken but not finished.
    pub(super) bytes: usize,
    /// The last command that the host has added, or that its snapshot covers.
    pub(super) last: LogId,
    /// The last command that the snapshot of the host covers. The log does not bring it again.
    pub(super) covered: LogId,
    /// The log of this node holds the committed entries up to here durably.
    pub(super) durable: Index,
    /// Snapshots wait until `synced` reaches these commands: one of this node, and one from the leader.
    pub(super) to_sync: [LogId; 2],
    pub(super) synced: LogId,
    /// The state is missing or damaged. Its replacement must include this command.
    pub(super) lacks: Option<LogId>,
    /// The last command of an image that has arrived, and that the replica has not imported yet.
    pub(super) arrived: Option<LogId>,
    /// A reader has met damage.
    pub(super) damage: Option<String>,
    /// The replica has stopped for the rest of this process.
    pub(super) failure: Option<String>,
    /// The replica has a [`Trouble`](super::Trouble), or has just lacked room.
    pub(super) has_trouble: bool,
    pub(super) lent: Option<Lent>,
    /// A peer has asked for an image that includes this command.
    pub(super) asked_for: Option<LogId>,
    /// A backup needs an image at the next snapshot.
    pub(super) wants_cut: Weak<ImageWish>,
    /// A backup will take the image after this command, once its snapshot is written.
    pub(super) reserved: (LogId, Weak<ImageWish>),
    /// A backup needs an image after exactly this command.
    pub(super) cut: Option<LogId>,
    /// The bookmarks after the latest commands, for the comparison with other nodes. Empty unless the state is open.
    pub(super) recent: VecDeque<Bookmark>,
}

/// Whose snapshot waits for a sync.
#[derive(Clone, Copy)]
pub(super) enum Whose {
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
        self.lock().bytes >= self.bytes_max / CROWDED_SHARE
    }

    /// The log of this node holds the committed entries up to `index` durably.
    pub fn on_durable(&self, index: Index) {
        let mut state = self.lock();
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
        let is_out_of_reach =
            |command: &LogId| state.recent.back().is_some_and(|own| *command > state.last.max(own.last));
        let ahead = Some(state.to_sync[Whose::Leader as usize]).filter(is_out_of_reach);
        state.lacks.max(ahead).filter(|_| state.arrived.is_none() && state.failure.is_none())
    }

    pub(super) fn is_full(&self) -> bool {
        self.lock().bytes >= self.bytes_max
    }

    /// The replica has finished commands of this size. Returns whether the host may have waited for the room.
    pub(super) fn release(&self, bytes: usize) -> bool {
        let mut state = self.lock();
        state.bytes -= bytes;
        state.bytes + bytes >= self.bytes_max
    }

    /// Whether the state durably includes `command`. If not, the replica sees to it.
    pub(super) fn has_synced(&self, whose: Whose, command: LogId) -> bool {
        mutant!(LogFreedBeforeStateSynced => if let Whose::Own = whose { return true });
        mutant!(SnapshotKeptWithoutImage => if let Whose::Leader = whose { return true });
        let mut state = self.lock();
        let is_synced = state.synced >= command && state.lacks.is_none();
        let is_new = std::mem::replace(&mut state.to_sync[whose as usize], command) != command;
        drop(state);
        if is_new {
            (self.wake)();
        }
        is_synced
    }

    /// Adds commands. If they are not durable yet, [`Backlog::on_durable`] wakes the replica instead.
    pub(super) fn add<R>(&self, add: impl FnOnce(&mut State) -> R) -> R {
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
    pub(super) fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let result = change(&mut self.lock());
        (self.wake)();
        result
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        // No code of the user runs under this lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
