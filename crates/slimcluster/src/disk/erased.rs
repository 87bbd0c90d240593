//! Adapts a user's `DiskStateMachine` to the core's type-erased trait `DiskMachine`.
//!
//! The adapter also looks after the machine's folder. It locks the folder, and completes a pending import of another
//! node's state. Its `Labeller` maintains the *label*: a small file that tells `slimcluster recover` how far the state
//! is.
//!
//! A *bookmark* names the last command that the state includes. An *image* is a copy of the whole state, for another
//! node. A received image waits as a file beside the state until `open` imports it.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use slimcluster_core::LogId;
use slimcluster_core::machine::disk::{DiskMachine, RawBatch, UnknownFiles};
use slimcluster_core::machine::{CODEC_MESSAGE_PACK, check_command};
use slimcluster_wal::{FolderLock, Labeller, MachineFiles, SharedLock};

use super::{Batch, Bookmark, DiskError, DiskStateMachine, Image};
use crate::error::Refused;
use crate::{Codec as _, MessagePack};

pub(crate) struct Erased<M> {
    machine: M,
    files: MachineFiles,
    is_stopping: Arc<AtomicBool>,
    /// Set for a machine that the catalog may list, and so remove.
    close_for_removal: Option<fn(&mut M)>,
    /// These fields come after `machine`, so that the machine closes its files first.
    labeller: Option<Labeller>,
    lock: Option<FolderLock>,
    /// A listable machine has this lock instead, which needs no descriptor of its own.
    shared_lock: Option<SharedLock>,
}

impl<M> Erased<M> {
    pub fn new(machine: M, files: MachineFiles, is_stopping: Arc<AtomicBool>) -> Self {
        Erased { machine, files, is_stopping, close_for_removal: None, labeller: None, lock: None, shared_lock: None }
    }

    pub fn listable(self, close_for_removal: Option<fn(&mut M)>) -> Self {
        Erased { close_for_removal, ..self }
    }

    /// Locks the folder against other processes, and against an earlier node of this one.
    fn lock(&mut self) -> Result<(), DiskError> {
        match (self.close_for_removal, &self.lock, &self.shared_lock) {
            (None, None, _) => self.lock = Some(self.files.lock()?),
            (Some(_), _, None) => self.shared_lock = Some(self.files.lock_shared()?),
            _ => {}
        }
        Ok(())
    }

    /// Returns the writer of the label. The first call also locks and creates the folder.
    fn labeller(&mut self) -> Result<&mut Labeller, DiskError> {
        if self.labeller.is_none() {
            self.lock()?;
            self.files.create_folder()?;
        }
        match &mut self.labeller {
            Some(labeller) => Ok(labeller),
            none => Ok(none.insert(Labeller::new(self.files.clone())?)),
        }
    }
}

impl<M: DiskStateMachine> DiskMachine for Erased<M> {
    fn open(&mut self) -> Result<Bookmark, DiskError> {
        // Lock the folder before anything in it is touched.
        self.labeller()?;
        let folder = self.files.folder();
        // This calls the closure only if a received image waits. Without one, a vanished folder is not replaced,
        // because it may come back with the only copy of the state.
        self.files.import(|file| {
            match &mut self.lock {
                Some(lock) => self.files.replace_vanished_folder(lock)?,
                None => self.files.create_folder()?,
            }
            self.machine.import(folder, file)
        })?;
        let bookmark = self.machine.open(folder)?;
        // This reports damage if the state has a command that the log has lost through `slimcluster recover`.
        self.labeller()?.on_opened(bookmark.last())?;
        Ok(bookmark)
    }

    fn apply(&mut self, batch: &mut RawBatch<'_>) -> Result<(), DiskError> {
        self.machine.apply(&mut Batch::new(batch, &self.is_stopping))?;
        // This only remembers the position. The label gets it at the next sync, when the state is durable.
        self.labeller()?.on_applied(batch.bookmark().last());
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.machine.sync()?;
        self.labeller()?.on_synced()
    }

    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError> {
        self.machine.export()
    }

    /// Marks the received image as complete. The next `open` imports it, as it does after a crash or a restore.
    fn import(&mut self) -> Result<(), DiskError> {
        self.files.accept_incoming()
    }

    fn upkeep(&mut self) -> Result<(), DiskError> {
        self.machine.upkeep()
    }

    fn before_import(&mut self, last: LogId) -> Result<(), DiskError> {
        // The image may be ahead of this node's log, so the label must name it before it replaces the state.
        self.labeller()?.before_import(last)
    }

    fn on_damage(&mut self, reason: &str) {
        // Record the damage in the label, where `slimcluster recover` finds it.
        if let Some(labeller) = &mut self.labeller {
            labeller.on_damage(reason);
        }
    }

    fn remove_before(&mut self, entry: LogId, unknown: UnknownFiles) -> Result<bool, DiskError> {
        self.lock()?;
        let are_outdated = self.files.known_command()?.map_or(unknown == UnknownFiles::Remove, |it| it < entry);
        if let (true, Some(close)) = (are_outdated, self.close_for_removal) {
            close(&mut self.machine);
            self.labeller = None;
            self.files.remove()?;
        }
        Ok(are_outdated)
    }

    fn before_first_batch(&mut self, first: LogId) -> Result<(), DiskError> {
        self.labeller()?.before_first_batch(first)
    }
}

const REMEDY: &str = "leave #[serde(tag)], untagged and flatten off the command";

/// Encodes a command for the log. Refuses one that cannot be decoded again, because it would halt every node.
pub(crate) fn encode<M: DiskStateMachine>(command: &M::Command) -> Result<Vec<u8>, Refused> {
    let bytes = MessagePack.encode(command).map_err(|error| Refused::Codec(error.to_string()))?;
    let unreadable = |error| Refused::Codec(format!("it was written and cannot be read back ({error}); {REMEDY}"));
    check_command(CODEC_MESSAGE_PACK, command, &bytes).map_err(unreadable)?;
    Ok(bytes.into())
}
