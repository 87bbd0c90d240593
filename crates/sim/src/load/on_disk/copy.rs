//! The machine on disk of one process, with the state of its thread, its transfer and its callers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use slimcluster_core::base::random::Random;
use slimcluster_core::io::{CommandKind, Commands};
use slimcluster_core::machine::disk::{
    Backlog, Backlogs, CODEC_DISK, Comparison, Deferred, DiskMachine, Fetch, Replica, Trouble,
};
use slimcluster_core::machine::{Applied, Host, ReadableCommands};
use slimcluster_core::{Index, MachineId};

use super::callers::Callers;
use super::file::IncomingFile;
use super::notebook::Notebook;
use super::watched::{Calls, Shared, Watched};
use crate::cluster::disk::{Mounted, SimDisk};
use crate::load::pages::Program;
use crate::load::workload::machine_id;
use crate::run::parameters::Parameters;

/// The name of the machine.
const NOTEBOOK: &str = "notebook";
/// MessagePack for a number of 8 bytes.
const NUMBER: u8 = 0xcf;

pub struct DiskCopy {
    pub backlog: Arc<Backlog>,
    /// The list of all backlogs, which tells the busy ones how far the log is durable.
    pub backlogs: Arc<Backlogs>,
    pub replica: Replica,
    pub fetch: Fetch,
    /// The apply thread must ask the host for snapshots that have waited.
    pub concerns_host: bool,
    pub(super) comparison: Comparison,
    pub(super) calls: Shared<Calls>,
    pub(super) rng: Random,
    pub(super) is_woken: Arc<AtomicBool>,
    /// The next step of the replica, in virtual time.
    pub(super) step_at: Option<u64>,
    /// The end of its last step.
    pub(super) busy_until: u64,
    pub(super) is_fetching: bool,
    /// The last command of the image that arrives, or that has arrived and is not opened yet.
    pub(super) fetched: Option<Index>,
    pub(super) users: Users,
    machine: Option<MachineId>,
}

/// The callers of the machine.
pub(super) enum Users {
    Notebook(Callers),
    Pages(Box<Program>),
}

impl DiskCopy {
    /// Registers a notebook with the host.
    pub fn new(host: &mut Host, disk: &SimDisk, parameters: &Parameters, mut rng: Random) -> Result<Self, String> {
        let disk = disk.mount_resizable();
        let callers = Callers::default();
        let notebook = Notebook::new(Arc::clone(&disk), callers.seen.share(), rng.fork(0));
        DiskCopy::register(host, disk, parameters, rng, Box::new(notebook), Users::Notebook(callers))
    }

    pub(super) fn register(
        host: &mut Host,
        disk: Arc<Mounted>,
        parameters: &Parameters,
        mut rng: Random,
        machine: Box<dyn DiskMachine>,
        users: Users,
    ) -> Result<Self, String> {
        let calls = Shared::default();
        let is_woken = Arc::new(AtomicBool::new(true));
        let flag = Arc::clone(&is_woken);
        let wake = Box::new(move || flag.store(true, Ordering::Relaxed));
        let backlog = Arc::new(Backlog::new(parameters.backlog_bytes_max, wake));
        let deferred = Deferred::new(Arc::clone(&backlog), ReadableCommands::of::<u64>(1), "pencil");
        host.register(NOTEBOOK, Box::new(deferred)).map_err(|error| error.to_string())?;
        let machine = Watched { machine, calls: calls.share() };
        let incoming = IncomingFile { disk, is_cut: matches!(users, Users::Pages(_)) };
        Ok(DiskCopy {
            replica: Replica::new(Box::new(machine), Arc::clone(&backlog), Arc::default(), rng.next()),
            fetch: Fetch::new(Arc::clone(&backlog), Box::new(incoming), parameters.piece_bytes),
            backlog,
            backlogs: Arc::clone(host.backlogs()),
            concerns_host: false,
            comparison: Comparison::default(),
            calls,
            rng,
            is_woken,
            step_at: None,
            busy_until: 0,
            is_fetching: false,
            fetched: None,
            users,
            machine: None,
        })
    }

    pub fn on_applied(&mut self, applied: &Applied) {
        self.machine = machine_id(applied, NOTEBOOK).or(self.machine);
    }

    /// The command that adds the line `id`. `None` until the log names the machine.
    pub fn command(&self, id: u64) -> Option<Commands> {
        self.commands(&[&[NUMBER][..], &id.to_be_bytes()].concat())
    }

    pub fn commands(&self, bytes: &[u8]) -> Option<Commands> {
        let kind = CommandKind { machine: self.machine?, codec: CODEC_DISK, version: 1 };
        Some(Commands::one(kind, bytes))
    }

    /// Whether the state may be read, and has all commands that the host has passed on.
    pub fn is_current(&self) -> bool {
        self.replica.readable().is_some_and(|bookmark| bookmark.last() >= self.backlog.last())
    }

    pub fn has_failed(&self) -> bool {
        matches!(self.replica.trouble(), Some(Trouble::Failed(_)))
    }

    pub fn ids(&self) -> Vec<u64> {
        let Users::Notebook(callers) = &self.users else { return Vec::new() };
        callers.seen.lock().lines.iter().map(|line| line.id).collect()
    }

    pub fn program(&mut self) -> Option<&mut Program> {
        if let Users::Pages(program) = &mut self.users { Some(program) } else { None }
    }

    pub(super) fn callers(&mut self) -> Option<&mut Callers> {
        if let Users::Notebook(callers) = &mut self.users { Some(callers) } else { None }
    }
}
