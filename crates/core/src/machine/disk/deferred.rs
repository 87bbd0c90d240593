//! The host's side of an on-disk state machine.
//!
//! The host (the apply loop) must not wait for a disk. So it gets a [`Deferred`] in place of the real machine. That
//! only adds each command to the [`Backlog`], and returns a placeholder as the reply. A [`Replica`](super::Replica)
//! applies the command later on its own thread, and gives the real reply.
//!
//! [`DiskBacklogs`] has the backlogs of all such machines, for the questions that the host asks around snapshots.
//!
//! A snapshot holds only the id of such a machine's last command. So it *counts* (may replace the log) only when the
//! machine's own files durably include that command.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::backlog::{Backlog, BacklogState, QueuedCommand, SnapshotOrigin};
use crate::LogId;
use crate::machine::{ApplyContext, Command, EncodedState, Machine, MachineError, ReadableCommands, ToApply};
use crate::sorted::VecMap;
use crate::storage::Reply;

/// MessagePack for a machine on disk. A node announces this codec for exactly these machines.
pub const CODEC_DISK: u8 = 4;

/// Whether this is the placeholder of a reply that the replica gives. No real reply begins with this codec.
pub fn is_deferred(reply: &[u8]) -> bool {
    reply == [CODEC_DISK]
}

/// Register this with the host, and give the same backlog to a [`Replica`](super::Replica).
#[doc(alias = "proxy")]
pub struct Deferred {
    backlog: Arc<Backlog>,
    /// The commands that this build can read, which the node announces in the log.
    readable: ReadableCommands,
}

impl Deferred {
    /// `engine` is the version of the library that executes the commands, such as SQLite, and may be empty. A command
    /// is accepted only while all nodes announce the same engine, unless its effect does not depend on the engine.
    pub fn new(backlog: Arc<Backlog>, mut readable: ReadableCommands, engine: &str) -> Self {
        readable.codecs.push(CODEC_DISK);
        readable.set_engine(engine);
        Deferred { backlog, readable }
    }

    fn add(&self, state: &mut BacklogState, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError> {
        if command.codec != CODEC_DISK {
            return Err(MachineError::OtherKind { is_on_disk: true });
        }
        if cx.version > self.readable.version {
            return Err(MachineError::Version { found: cx.version, known: self.readable.version });
        }
        let queued = QueuedCommand { cx: cx.again(), bytes: command.bytes.into() };
        state.last = queued.id();
        state.bytes += queued.size();
        state.commands.push_back(queued);
        Ok(Reply::inline([CODEC_DISK]))
    }
}

impl Machine for Deferred {
    // Queueing a command is always fast, so the event loop may do it.
    fn inline(&self) -> bool {
        true
    }

    fn readable(&self) -> ReadableCommands {
        self.readable.clone()
    }

    fn backlog(&self) -> Option<Arc<Backlog>> {
        Some(Arc::clone(&self.backlog))
    }

    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError> {
        self.backlog.add(|state| self.add(state, cx, command))
    }

    fn apply_run(&self, commands: &mut ToApply<'_>) -> Result<(), MachineError> {
        // The `None` is the deadline: a machine on disk has no timers.
        self.backlog.add(|state| commands.apply_each(|cx, command| Ok((self.add(state, cx, command)?, None))))
    }

    // The state is in the machine's own files, so a snapshot holds none of it.
    fn write_state(&self, _: &mut dyn io::Write) -> Result<(), MachineError> {
        Ok(())
    }

    fn restore(&self, state: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        // A state in the snapshot was written by a build that keeps this machine in memory.
        state.map_or(Ok(()), |_| Err(MachineError::OtherKind { is_on_disk: true }))
    }
}

/// The last command of each machine on disk, as a snapshot has it.
pub(in crate::machine) type RequiredCommands = Vec<(String, LogId)>;

/// The backlogs of the registered machines on disk.
#[derive(Default)]
pub(in crate::machine) struct DiskBacklogs {
    by_name: VecMap<String, Arc<Backlog>>,
    /// The host asks for trouble at each commit. Until a replica has had some, that need not lock every backlog.
    was_troubled: Arc<AtomicBool>,
}

impl DiskBacklogs {
    pub fn add(&mut self, name: &str, backlog: Option<Arc<Backlog>>) {
        if let Some(backlog) = backlog {
            let mut state = backlog.lock();
            // The replica may have run already.
            let own = std::mem::replace(&mut state.was_troubled, Arc::clone(&self.was_troubled));
            self.was_troubled.fetch_or(own.load(Ordering::Acquire), Ordering::Release);
            drop(state);
            self.by_name.insert(name.to_owned(), backlog);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The last command that was passed on to this machine, if it is on disk.
    pub fn last(&self, name: &str) -> Option<LogId> {
        self.by_name.get(name).map(|backlog| backlog.last())
    }

    pub fn is_full(&self, name: &str) -> bool {
        self.by_name.get(name).is_some_and(|backlog| backlog.is_full())
    }

    /// Whether some replica cannot apply commands because of an error, such as a full disk.
    pub fn has_trouble(&self) -> bool {
        self.maybe_troubled().any(|(_, backlog)| backlog.lock().has_trouble)
    }

    /// The reason why some replica has stopped for the rest of this process.
    pub fn failure(&self) -> Option<String> {
        self.maybe_troubled()
            .find_map(|(name, backlog)| Some(format!("machine {name:?}: {}", backlog.lock().failure.as_ref()?)))
    }

    fn maybe_troubled(&self) -> impl Iterator<Item = (&String, &Arc<Backlog>)> {
        self.was_troubled.load(Ordering::Acquire).then(|| self.by_name.iter()).into_iter().flatten()
    }

    /// The host continues after a snapshot in which `last` is the last command of this registered machine.
    pub fn continue_after(&self, name: &str, last: LogId) -> Result<(), MachineError> {
        let backlog = self.by_name.get(name).ok_or(MachineError::OtherKind { is_on_disk: false })?;
        // The files must include this command, because the log will not replay it.
        backlog.change(|state| (state.last_in_snapshot, state.last) = (last, last));
        Ok(())
    }

    /// The host begins a snapshot. A backup needs images (full copies) of the same moment, so a pending request of a
    /// backup is fixed to the last command now.
    pub fn on_snapshot_begun(&self) {
        for backlog in self.by_name.values() {
            backlog.change(|state| {
                // The request is a weak reference, which has a strong one only while a backup waits.
                if state.backup_request.strong_count() > 0 {
                    // The replica pauses at this command to export the image, which is kept while the backup waits.
                    state.export_at = Some(state.last);
                    state.reserved_at = state.last;
                    state.reserved_by = std::mem::take(&mut state.backup_request);
                }
            });
        }
    }

    /// Whether a snapshot of this node may count. A machine that is not registered has had no command since the
    /// previous snapshot.
    pub fn have_synced(&self, needs: &RequiredCommands) -> bool {
        let waiting = needs
            .iter()
            .filter_map(|(name, last)| Some(self.by_name.get(name)?.has_synced(SnapshotOrigin::Own, *last)));
        // Do not stop at the first `false`: each call also asks its replica to sync.
        waiting.fold(true, |all, one| all & one)
    }

    /// Whether a snapshot from the leader may count. The machines fetch what they lack.
    pub fn have_fetched(&self, needs: &RequiredCommands) -> Result<bool, String> {
        needs.iter().try_fold(true, |all, (name, last)| match self.by_name.get(name) {
            Some(backlog) => Ok(all & backlog.has_synced(SnapshotOrigin::Leader, *last)),
            None => Err(format!("it needs the state machine {name:?} on disk: attach it, or deploy a build that does")),
        })
    }
}
