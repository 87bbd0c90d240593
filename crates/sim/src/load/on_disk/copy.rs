//! The machine on disk of one process, with the state of its thread, its transfer and its callers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use slimcluster_core::machine::disk::{Backlog, CODEC_DISK, Comparison, Deferred, Fetch, Replica, Trouble};
use slimcluster_core::machine::{Applied, Host, ReadableCommands};
use slimcluster_core::node::io::{CommandKind, Commands};
use slimcluster_core::random::Random;
use slimcluster_core::{Index, MachineId};

use super::callers::Callers;
use super::file::IncomingFile;
use super::notebook::{Notebook, Shared};
use crate::run::parameters::Parameters;
use crate::world::disk::SimDisk;

/// The name of the machine.
const NOTEBOOK: &str = "notebook";
/// MessagePack for a number of 8 bytes.
const NUMBER: u8 = 0xcf;

pub struct DiskCopy {
    pub backlog: Arc<Backlog>,
    pub replica: Replica,
    pub fetch: Fetch,
    /// The apply thread must ask the host for snapshots that have waited.
    pub concerns_host: bool,
    pub(super) comparison: Comparison,
    pub(super) seen: Shared,
    pub(super) rng: Random,
    pub(super) is_woken: Arc<AtomicBool>,
    /// The next step of the replica, in virtual time.
    pub(super) step_at: Option<u64>,
    /// The end of its last step.
    pub(super) busy_until: u64,
    pub(super) is_fetching: bool,
    /// The last command of the image that arrives, or that has arrived and is not opened yet.
    pub(super) fetched: Option<Index>,
    pub(super) callers: Callers,
    machine: Option<MachineId>,
}

impl DiskCopy {
    /// Registers the machine with the host.
    pub fn new(host: &mut Host, disk: &SimDisk, parameters: &Parameters, mut rng: Random) -> Result<Self, String> {
        let (disk, seen, is_woken) = (disk.mount(), Shared::default(), Arc::new(AtomicBool::new(true)));
        let flag = Arc::clone(&is_woken);
        let wake = Box::new(move || flag.store(true, Ordering::Relaxed));
        let backlog = Arc::new(Backlog::new(parameters.backlog_bytes_max, wake));
        let deferred = Deferred::new(Arc::clone(&backlog), ReadableCommands::of::<u64>(1), "pencil");
        host.register(NOTEBOOK, Box::new(deferred)).map_err(|error| error.to_string())?;
        let notebook = Notebook::new(Arc::clone(&disk), seen.clone(), rng.fork(0));
        Ok(DiskCopy {
            replica: Replica::new(Box::new(notebook), Arc::clone(&backlog), Arc::default(), rng.next()),
            fetch: Fetch::new(Arc::clone(&backlog), Box::new(IncomingFile(disk)), parameters.piece_bytes),
            backlog,
            concerns_host: false,
            comparison: Comparison::default(),
            seen,
            rng,
            is_woken,
            step_at: None,
            busy_until: 0,
            is_fetching: false,
            fetched: None,
            callers: Callers::default(),
            machine: None,
        })
    }

    pub fn on_applied(&mut self, applied: &Applied) {
        self.machine = applied.machines.iter().find(|(name, _)| name == NOTEBOOK).map(|(_, id)| *id).or(self.machine);
    }

    /// The command that adds the line `id`. `None` until the log names the machine.
    pub fn command(&self, id: u64) -> Option<Commands> {
        let kind = CommandKind { machine: self.machine?, codec: CODEC_DISK, version: 1 };
        Some(Commands::one(kind, &[&[NUMBER][..], &id.to_be_bytes()].concat()))
    }

    /// Whether the state may be read, and has all commands that the host has passed on.
    pub fn is_current(&self) -> bool {
        self.replica.readable().is_some_and(|bookmark| bookmark.last() >= self.backlog.last())
    }

    pub fn has_failed(&self) -> bool {
        matches!(self.replica.trouble(), Some(Trouble::Failed(_)))
    }

    pub fn ids(&self) -> Vec<u64> {
        self.seen.lock().lines.iter().map(|line| line.id).collect()
    }
}
