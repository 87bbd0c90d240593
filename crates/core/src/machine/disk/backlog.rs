//! The queue between the host (the apply loop) and the replica (the thread that applies the commands of one on-disk
//! state machine).
//!
//! Besides the commands, the [`Backlog`] holds everything else that the threads tell each other: how far the log is
//! durable, how far the state is synced, and requests for an *image*, which is a full copy of the state as one file.
//! One mutex protects all of it. No call waits for a disk while it holds that mutex.
//!
//! A full backlog makes the host wait. But one slow database must not stop the others, so a *listable* machine (one
//! that the catalog may list) among several keeps only the positions of further commands. Its replica reads them from
//! the log, which has them until a snapshot counts.
//!
//! A *bookmark* is the last applied command of a state, with a digest of all its changes.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use super::bookmark::Bookmark;
use super::transfer::{ExportedImage, ImageWish};
use crate::base::mutants::mutant;
use crate::log::storage::StorageReader;
use crate::machine::ApplyContext;
use crate::{Index, LogId, MachineId};

/// Backpressure: a node refuses new commands of its own application while a quarter of the backlog is used. The rest is
/// for the commands that are already in flight.
const BACKPRESSURE_DIVISOR: usize = 4;

/// The listable machines of a node together keep commands for this many full backlogs in memory.
const BACKLOGS_IN_MEMORY: usize = 2;

/// The host waits when the positions of further commands have raised that memory to this many.
const BACKLOGS_WITH_POSITIONS: usize = 4;

/// The commands that a replica has not applied yet, and the requests of other threads to the replica.
#[doc(alias = "apply queue")]
pub struct Backlog {
    state: Mutex<BacklogState>,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

/// The state of a machine in the catalog. See `catalog.rs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Listing {
    /// The machine is of another kind.
    #[default]
    Never,
    /// The program has attached the machine, and the catalog does not list it.
    Unlisted,
    /// Like `Unlisted`, and the log is known to have it as an ordinary machine.
    Ordinary(MachineId),
    Listed(MachineId),
    /// This is final.
    Removed,
}

/// The facts about all backlogs of a node, so that a commit need not look at each one.
#[derive(Default)]
pub(super) struct Totals {
    pub(super) machines: AtomicUsize,
    /// The backlogs with `has_trouble`.
    pub(super) troubled: AtomicUsize,
    pub(super) has_failure: AtomicBool,
    /// The memory for the commands of the listable machines.
    held_bytes: AtomicUsize,
    pub(super) log: Mutex<Option<Arc<dyn StorageReader>>>,
    /// A backup wants images at the next snapshot. The backup holds the strong reference, so its request ends when it
    /// is dropped.
    backup_request: Mutex<Weak<ImageWish>>,
}

impl Totals {
    pub(super) fn request_backup(&self) -> Arc<ImageWish> {
        let mut known = self.backup_request.lock().unwrap_or_else(PoisonError::into_inner);
        // Backups that wait at the same time share one request.
        let request = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&request);
        request
    }

    pub(super) fn take_backup_request(&self) -> Option<Arc<ImageWish>> {
        std::mem::take(&mut *self.backup_request.lock().unwrap_or_else(PoisonError::into_inner)).upgrade()
    }

    pub(super) fn log(&self) -> Option<Arc<dyn StorageReader>> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// An encoded command, with the context that its `apply` gets.
pub(super) struct QueuedCommand {
    pub(super) cx: ApplyContext,
    /// Empty while only the log has the command.
    pub(super) bytes: Box<[u8]>,
    /// The size of the command, which the limit of a log entry keeps small.
    pub(super) length: u32,
    /// The part of `length` that counts for [`Totals::held_bytes`].
    held: u32,
}

impl QueuedCommand {
    pub(super) fn id(&self) -> LogId {
        LogId::new(self.cx.term, self.cx.index)
    }

    pub(super) fn size(&self) -> usize {
        size_of::<Self>() + self.length as usize
    }

    fn held_size(&self) -> usize {
        size_of::<Self>() + self.held as usize
    }
}

#[derive(Default)]
pub(super) struct BacklogState {
    bytes_max: usize,
    pub(super) totals: Arc<Totals>,
    pub(super) commands: VecDeque<QueuedCommand>,
    /// The size of `commands`, and of those that the replica has taken but not finished.
    pub(super) bytes: usize,
    /// The first command that the replica has taken, but not finished.
    pub(super) first_taken: Option<Index>,
    /// The list of all backlogs tells this one how far the log is durable.
    pub(super) is_busy: bool,
    pub(super) listing: Listing,
    /// The program has attached this machine by its name.
    pub(super) is_claimed: bool,
    /// The entry that has created this listed machine, or the default.
    pub(super) created: LogId,
    /// The random value that the catalog has for this machine.
    pub(super) salt: u64,
    /// The latest removal of a machine with this name that this backlog has met.
    pub(super) removed: LogId,
    /// The later of these two. Earlier commands, and files that end with one, belong to a removed machine.
    pub(super) begins_after: LogId,
    /// The `begins_after` for which the replica has deleted such files.
    pub(super) cleared_for: LogId,
    /// A peer has applied the removal of the machine with this `created`, which this node has yet to reach.
    pub(super) removed_ahead: Option<LogId>,
    /// The replica of a removed machine with this name still uses the folder.
    pub(super) awaits_predecessor: bool,
    pub(super) successor: Option<Arc<Backlog>>,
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

    /// The image that peers and backups can read now.
    pub(super) exported: Option<ExportedImage>,
    /// A peer has asked for an image that includes this command.
    pub(super) peer_request: Option<LogId>,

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
pub(in crate::machine) enum SnapshotOrigin {
    Own,
    Leader,
}

impl BacklogState {
    pub(super) fn push(&mut self, cx: &ApplyContext, bytes: &[u8]) {
        let id = LogId::new(cx.term, cx.index);
        // A snapshot or a peer has told of a later removal.
        if id < self.begins_after || self.is_removed_ahead() {
            return;
        }
        let length = bytes.len() as u32;
        let held = if self.leaves_commands_in_log() { &[] } else { bytes };
        let queued = QueuedCommand { cx: cx.again(), bytes: held.into(), length, held: held.len() as u32 };
        if self.listing != Listing::Never {
            self.totals.held_bytes.fetch_add(queued.held_size(), Ordering::Relaxed);
        }
        self.last = id;
        self.bytes += queued.size();
        self.commands.push_back(queued);
    }

    pub(super) fn is_removed_ahead(&self) -> bool {
        self.removed_ahead == Some(self.created)
    }

    fn held_bytes(&self) -> usize {
        self.totals.held_bytes.load(Ordering::Relaxed)
    }

    fn may_use_log(&self) -> bool {
        // The files of a machine that a later entry removes are missing, and no peer may be there to say so.
        let must_go_on = self.totals.machines.load(Ordering::Relaxed) > 1 || self.image_must_include.is_some();
        self.listing != Listing::Never && must_go_on && self.totals.log().is_some()
    }

    fn leaves_commands_in_log(&self) -> bool {
        let is_short = self.bytes >= self.bytes_max || self.held_bytes() / BACKLOGS_IN_MEMORY >= self.bytes_max;
        is_short && self.may_use_log()
    }

    fn is_full(&self) -> bool {
        let is_node_full = self.held_bytes() / BACKLOGS_WITH_POSITIONS >= self.bytes_max;
        self.listing != Listing::Never && is_node_full || self.bytes >= self.bytes_max && !self.may_use_log()
    }

    /// These commands are finished. Returns whether the host may have waited for the room.
    pub(super) fn release(&mut self, commands: &[QueuedCommand]) -> bool {
        let was_full = self.is_full();
        self.bytes -= commands.iter().map(QueuedCommand::size).sum::<usize>();
        if self.listing != Listing::Never {
            self.totals.held_bytes.fetch_sub(commands.iter().map(QueuedCommand::held_size).sum(), Ordering::Relaxed);
        }
        was_full
    }

    fn drop_commands(&mut self) {
        let commands = Vec::from(std::mem::take(&mut self.commands));
        self.release(&commands);
    }

    pub(super) fn set_trouble(&mut self, has_trouble: bool) {
        match (std::mem::replace(&mut self.has_trouble, has_trouble), has_trouble) {
            (false, true) => self.totals.troubled.fetch_add(1, Ordering::AcqRel),
            (true, false) => self.totals.troubled.fetch_sub(1, Ordering::AcqRel),
            _ => return,
        };
    }

    pub(super) fn set_failure(&mut self, reason: String) {
        self.failure = Some(reason);
        self.totals.has_failure.store(true, Ordering::Release);
    }
}

impl Backlog {
    /// The host waits while `bytes_max` bytes are not applied. `wake` says that the replica may have work.
    pub fn new(bytes_max: usize, wake: Box<dyn Fn() + Send + Sync>) -> Self {
        Backlog { state: Mutex::new(BacklogState { bytes_max, ..BacklogState::default() }), wake: wake.into() }
    }

    pub(super) fn listable(bytes_max: usize, totals: Arc<Totals>) -> Self {
        let state = BacklogState { bytes_max, totals, listing: Listing::Unlisted, ..BacklogState::default() };
        Backlog { state: Mutex::new(state), wake: OnceLock::new() }
    }

    /// Sets the `wake` of a backlog from [`Backlogs`](super::Backlogs). Returns false if it has a replica already.
    pub fn set_wake(&self, wake: Box<dyn Fn() + Send + Sync>) -> bool {
        self.wake.set(wake).is_ok()
    }

    pub fn has_replica(&self) -> bool {
        self.wake.get().is_some()
    }

    pub fn listing(&self) -> Listing {
        self.lock().listing
    }

    /// Whether the program has attached this machine by its name.
    pub fn is_claimed(&self) -> bool {
        self.lock().is_claimed
    }

    /// A number that tells this listed machine from each other one with its name, also from one in another cluster.
    pub fn identity(&self) -> Option<u64> {
        let state = self.lock();
        if let Listing::Listed(id) = state.listing { Some(id.0 ^ state.salt) } else { None }
    }

    /// The identity of a machine that a command has created. An adopted one has `None`, as before its adoption.
    pub fn creation(&self) -> Option<u64> {
        self.identity().filter(|_| self.lock().created != LogId::default())
    }

    pub fn is_listable(&self) -> bool {
        self.listing() != Listing::Never
    }

    /// The position that [`Replica::readable_through`](super::Replica::readable_through) must reach, so that the state
    /// is as new as the machines in memory.
    pub fn awaited(&self) -> LogId {
        let state = self.lock();
        state.last.max(state.begins_after)
    }

    /// Whether the replica lacks more commands than the backlog keeps in memory.
    pub fn has_overflowed(&self) -> bool {
        let state = self.lock();
        state.bytes >= state.bytes_max && state.may_use_log()
    }

    /// The last entry that has created or removed a machine with this name. Earlier commands are another machine's.
    pub fn begins_after(&self) -> LogId {
        self.lock().begins_after
    }

    /// Takes all commands, for a tool that replays a log without a replica.
    pub fn drain(&self) -> Vec<(Index, Box<[u8]>)> {
        let mut state = self.lock();
        let commands = Vec::from(std::mem::take(&mut state.commands));
        state.release(&commands);
        commands.into_iter().map(|command| (command.cx.index, command.bytes)).collect()
    }

    /// The last command that the host has passed on. A state with this command is as new as the machines in memory.
    pub fn last(&self) -> LogId {
        self.lock().last
    }

    /// Whether this node should submit no more commands, so that other machines never wait for this one.
    pub fn is_crowded(&self) -> bool {
        let state = self.lock();
        state.bytes >= state.bytes_max / BACKPRESSURE_DIVISOR
    }

    /// The log of this node holds the committed entries up to `index` durably.
    pub fn on_durable(&self, index: Index) {
        let mut state = self.lock();
        // The replica applies only durable commands. If all were durable already, it has nothing new to do.
        let has_waited =
            state.last.index > state.durable && state.commands.front().is_some_and(|it| it.cx.index <= index);
        state.durable = state.durable.max(index);
        drop(state);
        if has_waited {
            self.wake();
        }
    }

    /// A reader has found that the files are damaged.
    pub fn report_damage(&self, reason: String) {
        self.change(|state| state.damage = Some(reason));
    }

    /// The command that an image of a peer must include, if this node needs one.
    pub fn wanted(&self) -> Option<LogId> {
        let state = self.lock();
        // The deletion of earlier files would also take an image that has arrived.
        let is_changing = state.is_removed_ahead() || state.begins_after > state.cleared_for;
        if state.received_image.is_some() || state.failure.is_some() || is_changing {
            return None;
        }
        // The leader's snapshot may need a command that is neither in the state nor in the backlog. The last bookmark
        // in `recent` says how far the state is.
        let is_out_of_reach =
            |command: &LogId| state.recent.back().is_some_and(|own| *command > state.last.max(own.last));
        let ahead = Some(state.to_sync[SnapshotOrigin::Leader as usize]).filter(is_out_of_reach);
        state.image_must_include.max(ahead)
    }

    pub(in crate::machine) fn is_full(&self) -> bool {
        self.lock().is_full()
    }

    pub(super) fn first_unapplied(&self) -> Option<Index> {
        let state = self.lock();
        state.first_taken.or(state.commands.front().map(|command| command.cx.index))
    }

    /// The host continues after a snapshot in which `last` is the last command of this machine.
    pub(in crate::machine) fn continue_after(&self, last: LogId) {
        self.change(|state| {
            // The files must include this command, because the log will not replay it.
            if last >= state.begins_after {
                (state.last_in_snapshot, state.last) = (last, last);
            }
        });
    }

    /// The machine was removed at the entry `at`. The replica deletes its files.
    pub(super) fn empty(&self, at: LogId, listing: Listing) {
        self.change(|state| {
            state.drop_commands();
            state.listing = listing;
            state.removed = state.removed.max(at);
            state.begins_after = state.begins_after.max(at);
            [state.last, state.last_in_snapshot, state.created] = Default::default();
            state.to_sync = Default::default();
            state.removed_ahead = None;
            [state.image_must_include, state.received_image, state.peer_request, state.export_at] = [None; 4];
        });
    }

    /// The leader's snapshot may need a machine that a later entry removes. Its files are deleted everywhere, so the
    /// node goes on without them.
    pub(super) fn on_removed_ahead(&self, created: LogId) {
        self.change(|state| {
            if state.listing != Listing::Never && state.created == created {
                state.removed_ahead = Some(created);
                // A full backlog would keep the host from reaching the removal.
                state.drop_commands();
            }
        });
    }

    /// Makes this backlog count among those of a node. The replica may have run already.
    pub(super) fn share(&self, totals: &Arc<Totals>) {
        let mut state = self.lock();
        totals.troubled.fetch_add(state.has_trouble.into(), Ordering::AcqRel);
        totals.has_failure.fetch_or(state.failure.is_some(), Ordering::AcqRel);
        state.totals = Arc::clone(totals);
    }

    /// Whether the state durably includes `command`. If not, this asks the replica to sync, or to import an image.
    pub(super) fn has_synced(&self, origin: SnapshotOrigin, command: LogId) -> bool {
        mutant!(LogFreedBeforeStateSynced => if let SnapshotOrigin::Own = origin { return true });
        mutant!(SnapshotKeptWithoutImage => if let SnapshotOrigin::Leader = origin { return true });
        let mut state = self.lock();
        if command < state.begins_after || state.is_removed_ahead() {
            // The machine with this command is removed.
            return true;
        }
        let is_synced = state.synced >= command && state.image_must_include.is_none();
        // Record the request. Only a new one must wake the replica.
        let is_new = std::mem::replace(&mut state.to_sync[origin as usize], command) != command;
        drop(state);
        if is_new {
            self.wake();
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
            self.wake();
        }
        result
    }

    /// Changes the state, and wakes the replica.
    pub(super) fn change<R>(&self, change: impl FnOnce(&mut BacklogState) -> R) -> R {
        let result = change(&mut self.lock());
        self.wake();
        result
    }

    fn wake(&self) {
        if let Some(wake) = self.wake.get() {
            wake();
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, BacklogState> {
        // No code of the user runs under this lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
