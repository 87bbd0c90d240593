//! The host's side of an on-disk state machine.
//!
//! The host (the apply loop) must not wait for a disk. So it gets a [`Deferred`] in place of the real machine. That
//! only adds each command to the [`Backlog`], and returns a placeholder as the reply. A [`Replica`](super::Replica)
//! applies the command later on its own thread, and gives the real reply.
//!

//! A snapshot holds only the id of such a machine's last command. So it *counts* (may replace the log) only when the
//! machine's own files durably include that command.

use std::io;
use std::sync::Arc;

use super::backlog::{Backlog, BacklogState};
use crate::LogId;
use crate::machine::{ApplyContext, Command, EncodedState, Machine, MachineError, ReadableCommands, ToApply};

use crate::log::storage::Reply;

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
}

/// Adds the commands of a run to a backlog, and passes the id of each one to `on_command`. `version` is that of this
/// build. A machine without a backlog is removed later in the log, so its commands are dropped.
pub(in crate::machine) fn queue_commands(
    backlog: Option<&Backlog>,
    commands: &mut ToApply<'_>,
    version: u32,
    mut on_command: impl FnMut(LogId),
) -> Result<(), MachineError> {
    let mut queue = |mut state: Option<&mut BacklogState>| {
        commands.apply_each(|cx, command| {
            let reply = add(state.as_deref_mut(), cx, command, version)?;
            on_command(LogId::new(cx.term, cx.index));
            // The `None` is the deadline: a machine on disk has no timers.
            Ok((reply, None))
        })
    };
    match backlog {
        Some(backlog) => backlog.add(|state| queue(Some(state))),
        None => queue(None),
    }
}

fn add(
    state: Option<&mut BacklogState>,
    cx: &ApplyContext,
    command: Command<'_>,
    version: u32,
) -> Result<Reply, MachineError> {
    if command.codec != CODEC_DISK {
        return Err(MachineError::OtherKind { is_on_disk: true });
    }
    if cx.version > version {
        return Err(MachineError::Version { found: cx.version, known: version });
    }
    if let Some(state) = state {
        state.push(cx, command.bytes);
    }
    Ok(Reply::inline([CODEC_DISK]))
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
        self.backlog.add(|state| add(Some(state), cx, command, self.readable.version))
    }

    fn apply_run(&self, commands: &mut ToApply<'_>) -> Result<(), MachineError> {
        queue_commands(Some(&self.backlog), commands, self.readable.version, drop)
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
