//! Replays the log of a stopped node, as if all of it were committed. That finds the commands of one on-disk state
//! machine, and the entries that create and remove databases.
//!
//! A log also holds duplicates and refused commands. So it runs through a real [`Host`] (the part of a node that
//! applies the log to the state machines), which filters them, with a stub for each state machine of the application.
//! The built-in state machine is real, because its locks decide whether a command that was submitted through a hold
//! applies.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};

use slimcluster_core::coordination::Coordination;
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::disk::{Backlog, Backlogs, Listing};
use slimcluster_core::machine::{
    ApplyContext, BUILT_IN, Budget, CATALOG, CatalogMachine, Command, EncodedState, Host, Machine, MachineError,
    ReadableCommands, Typed, Waiting,
};
use slimcluster_core::{Generation, GroupId, Index, LogId, NodeId};
use slimcluster_wal::{Agreement, Disk, History, StateOnDisk};

use super::error_text;

/// Limits the entries and the commands in memory.
const FETCH_BYTES: usize = 4 << 20;

/// The state of one name in the catalog of databases, at the end of the log.
#[derive(Clone, Copy)]
pub(super) struct Life {
    /// The last creation or removal. The default, if the machine is older than the catalog, or none of its databases.
    pub begins_after: LogId,
    pub is_listed: bool,
}

pub(super) fn lives(history: &History, names: &[&str]) -> Result<Vec<Life>, String> {
    let backlogs = Arc::new(Backlogs::default());
    // A claimed backlog stays the same one through removals.
    let claimed: Vec<_> = names.iter().filter_map(|name| backlogs.claim(name)).collect();
    replay(history, &backlogs, "", |_, _| Ok(()))?;
    let is_listed = |backlog: &Backlog| matches!(backlog.listing(), Listing::Listed(_));
    Ok(claimed.iter().map(|it| Life { begins_after: it.begins_after(), is_listed: is_listed(it) }).collect())
}

/// The files of a database that the log removes are deleted, although the snapshot names them. That is no flaw.
pub fn excuse_removed(disk: Arc<dyn Disk>, states: &mut [StateOnDisk]) {
    let mut flawed: Vec<_> = states.iter_mut().filter(|it| matches!(it.agreement, Agreement::Flawed(_))).collect();
    // Without a replay, the flaws stand.
    if !flawed.is_empty()
        && let Ok(history) = History::open(disk)
        && let Ok(lives) = lives(&history, &flawed.iter().map(|state| &*state.name).collect::<Vec<_>>())
    {
        let removed = flawed.iter_mut().zip(lives).filter(|(_, life)| life.begins_after > history.baseline.last);
        removed.for_each(|(state, _)| state.on_removed_by_log());
    }
}

/// Calls `apply` for each command after the entry `after`.
pub(super) fn for_each_command(
    history: &History,
    machine: &str,
    after: Index,
    mut apply: impl FnMut(&[u8]) -> Result<(), String>,
) -> Result<(), String> {
    replay(history, &Arc::default(), machine, |index, bytes| match index > after {
        true => apply(bytes).map_err(|reason| format!("entry {index} cannot be applied: {reason}")),
        false => Ok(()),
    })
}

/// Passes the commands of `machine` to `take`.
fn replay(
    history: &History,
    backlogs: &Arc<Backlogs>,
    machine: &str,
    mut take: impl FnMut(Index, &[u8]) -> Result<(), String>,
) -> Result<(), String> {
    let (sender, commands) = channel();
    // This host belongs to no node, so its id and generation are 0. With `u64::MAX`, it never writes a snapshot.
    let mut host = Host::new(NodeId(0), Generation(0), Arc::new(history.snapshots.clone()), u64::MAX);
    host.share_backlogs(Arc::clone(backlogs));
    let built_in = Typed::<Coordination>::new();
    // A fence is the condition "this hold is still valid". The built-in state machine checks it.
    host.judge_fences_by(Box::new(built_in.clone()));
    host.register(BUILT_IN, Box::new(built_in)).map_err(error_text)?;
    host.register(CATALOG, Box::new(CatalogMachine::new(u32::MAX, ""))).map_err(error_text)?;
    // Begin at the snapshot that precedes the log.
    host.restore(history.baseline.clone()).map_err(error_text)?;
    // Only the stub of the wanted state machine gets the channel, and so passes its commands on.
    let stub = |name: &str| StubMachine((name == machine).then(|| sender.clone()), backlogs.claim(name));
    while host.applied() < history.last {
        let first = host.applied().next();
        // A cluster has only the default Raft group. A *run* is a batch of consecutive entries.
        host.apply(history.reader.fetch(GroupId::DEFAULT, first, history.last, FETCH_BYTES).map_err(error_text)?.runs);
        apply_all(&mut host, stub)?;
        if host.applied() < first {
            return Err(format!("the log lacks entry {first}: use the directory of another node, or a backup"));
        }
        commands.try_iter().try_for_each(|(index, bytes)| take(index, &bytes))?;
        // The commands of the catalog's databases go to their backlogs instead of a stub.
        for (name, backlog) in backlogs.all() {
            let queued = backlog.drain();
            queued.iter().filter(|_| *name == *machine).try_for_each(|(index, bytes)| take(*index, bytes))?;
        }
    }
    Ok(())
}

/// Applies all entries that the host has, and registers a stub for each state machine that it meets.
fn apply_all(host: &mut Host, stub: impl Fn(&str) -> StubMachine) -> Result<(), String> {
    while let Some(applied) = host.step(Budget { entries_max: usize::MAX, bytes_max: usize::MAX }) {
        match applied.waiting {
            Some(Waiting::Unregistered(name)) => host.register(&name, Box::new(stub(&name))).map_err(error_text)?,
            Some(Waiting::Halted(reason)) => return Err(reason),
            None => {}
        }
    }
    Ok(())
}

/// A state machine that sends its commands to the channel, or ignores them if it has none.
struct StubMachine(Option<Sender<(Index, Vec<u8>)>>, Option<Arc<Backlog>>);

impl Machine for StubMachine {
    /// The stub is always fast.
    fn inline(&self) -> bool {
        true
    }

    fn readable(&self) -> ReadableCommands {
        ReadableCommands::default()
    }

    /// The queue of commands that an on-disk state machine has yet to write. The host requires one if the snapshot says
    /// that the machine is on disk. It stays empty, unless the catalog adopts the machine.
    fn backlog(&self) -> Option<Arc<Backlog>> {
        self.1.clone()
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
