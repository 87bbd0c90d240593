//! Replays the log of a stopped node for `slimcluster extract`. It finds the commands that the node would apply to one
//! on-disk state machine, if its whole log were committed.
//!
//! A log also holds duplicates and refused commands. So it runs through a real [`Host`] (the part of a node that
//! applies the log to the state machines), which filters them, with a stub for each state machine of the application.
//! The built-in state machine is real, because its locks decide whether a command that was submitted through a hold
//! applies.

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

use super::error_text;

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
    // This host belongs to no node, so its id and generation are 0. With `u64::MAX`, it never writes a snapshot.
    let mut host = Host::new(NodeId(0), Generation(0), Arc::new(history.snapshots.clone()), u64::MAX);
    let built_in = Typed::<Coordination>::new();
    // A fence is the condition "this hold is still valid". The built-in state machine checks it.
    host.judge_fences_by(Box::new(built_in.clone()));
    host.register(BUILT_IN, Box::new(built_in)).map_err(error_text)?;
    // Begin at the snapshot that precedes the log.
    host.restore(history.baseline.clone()).map_err(error_text)?;
    // Only the stub of the wanted state machine gets the channel, and so passes its commands on.
    host.register(machine, Box::new(StubMachine(Some(sender)))).map_err(error_text)?;
    while host.applied() < history.last {
        let first = host.applied().next();
        // A cluster has only the default Raft group. A *run* is a batch of consecutive entries.
        host.apply(history.reader.fetch(GroupId::DEFAULT, first, history.last, FETCH_BYTES).map_err(error_text)?.runs);
        apply_all(&mut host)?;
        if host.applied() < first {
            return Err(format!("the log lacks entry {first}: use the directory of another node, or a backup"));
        }
        for (index, bytes) in commands.try_iter().filter(|(index, _)| *index > after) {
            apply(&bytes).map_err(|reason| format!("entry {index} cannot be applied: {reason}"))?;
        }
    }
    Ok(())
}

/// Applies all entries that the host has, and registers a stub for each state machine that it meets.
fn apply_all(host: &mut Host) -> Result<(), String> {
    while let Some(applied) = host.step(Budget { entries_max: usize::MAX, bytes_max: usize::MAX }) {
        match applied.waiting {
            // The next entry is for another state machine. A stub without a channel lets the replay continue.
            Some(Waiting::Unregistered(name)) => {
                host.register(name, Box::new(StubMachine(None))).map_err(error_text)?
            }
            Some(Waiting::Halted(reason)) => return Err(reason),
            None => {}
        }
    }
    Ok(())
}

/// A state machine that sends its commands to the channel, or ignores them if it has none.
struct StubMachine(Option<Sender<(Index, Vec<u8>)>>);

impl Machine for StubMachine {
    /// The stub is always fast.
    fn inline(&self) -> bool {
        true
    }

    fn readable(&self) -> ReadableCommands {
        ReadableCommands::default()
    }

    /// The queue of commands that an on-disk state machine has yet to write. The host requires one if the snapshot says
    /// that the machine is on disk. It stays empty.
    fn backlog(&self) -> Option<Arc<Backlog>> {
        Some(Arc::new(Backlog::new(usize::MAX, Box::new(|| {}))))
    }

    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError> {
        if let Some(commands) = &self.0 {
            // The receiver outlives the host.
            let _ = commands.send((cx.index(), command.bytes.to_vec()));
        }
        Ok(Reply::new())
    }

    fn write_state(&self, _: &mut dyn io::Write) -> Result<(), MachineError> {
        Ok(())
    }

    fn restore(&self, _: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        Ok(())
    }
}
