//! Finds the commands that a stopped node would give to one machine on disk, if its whole log were committed.
//!
//! A log also holds duplicates and refused commands. So it runs through a [`Host`], with a stand-in for each machine
//! of the application. The built-in machine is real, because its locks decide about fenced commands.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};

use slimcluster_core::coordination::Coordination;
use slimcluster_core::machine::disk::Backlog;
use slimcluster_core::machine::{
    ApplyContext, BUILT_IN, Budget, Command, EncodedState, Host, Machine, MachineError, ReadableCommands, Typed,
    Waiting,
};
use slimcluster_core::storage::Reply;
use slimcluster_core::{Generation, GroupId, Index, NodeId};
use slimcluster_wal::History;

use super::said;

/// Limits the entries and the commands in memory.
const FETCH_BYTES: usize = 4 << 20;

/// Calls `apply` for each command after the entry `after`.
pub(super) fn for_each_command(
    history: &History,
    machine: &str,
    after: Index,
    mut apply: impl FnMut(&[u8]) -> Result<(), String>,
) -> Result<(), String> {
    let (sender, commands) = channel();
    let mut host = Host::new(NodeId(0), Generation(0), Arc::new(history.snapshots.clone()), u64::MAX);
    let built_in = Typed::<Coordination>::new();
    host.judge_fences_by(Box::new(built_in.clone()));
    host.register(BUILT_IN, Box::new(built_in)).map_err(said)?;
    host.restore(history.baseline.clone()).map_err(said)?;
    host.register(machine, Box::new(StandIn(Some(sender)))).map_err(said)?;
    while host.applied() < history.last {
        let first = host.applied().next();
        host.apply(history.reader.fetch(GroupId::DEFAULT, first, history.last, FETCH_BYTES).map_err(said)?.runs);
        work_off(&mut host)?;
        if host.applied() < first {
            return Err(format!("the log lacks entry {first}"));
        }
        for (index, bytes) in commands.try_iter().filter(|(index, _)| *index > after) {
            apply(&bytes).map_err(|reason| format!("entry {index} cannot be applied: {reason}"))?;
        }
    }
    Ok(())
}

fn work_off(host: &mut Host) -> Result<(), String> {
    while let Some(applied) = host.step(Budget { entries_max: usize::MAX, bytes_max: usize::MAX }) {
        match applied.waiting {
            Some(Waiting::Unregistered(name)) => host.register(name, Box::new(StandIn(None))).map_err(said)?,
            Some(Waiting::Halted(reason)) => return Err(reason),
            None => {}
        }
    }
    Ok(())
}

/// Passes its commands on, or ignores them.
struct StandIn(Option<Sender<(Index, Vec<u8>)>>);

impl Machine for StandIn {
    fn inline(&self) -> bool {
        true
    }

    fn readable(&self) -> ReadableCommands {
        ReadableCommands::default()
    }

    /// The host requires one if the snapshot says that the machine is on disk. It stays empty.
    fn backlog(&self) -> Option<Arc<Backlog>> {
        Some(Arc::new(Backlog::new(usize::MAX, Box::new(|| {}))))
    }

    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError> {
        if let Some(commands) = &self.0 {
            // The receiver outlives the host.
            let _ = commands.send((cx.index(), command.bytes.to_vec()));
        }
        Ok(Reply::from_slice(&[]))
    }

    fn write_state(&self, _: &mut dyn io::Write) -> Result<(), MachineError> {
        Ok(())
    }

    fn restore(&self, _: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        Ok(())
    }
}
