//! Passes the commands of one run (consecutive log entries for one state machine) to that machine in a single call. The
//! machine sees only the commands that it must apply. A command is left out if its session is unknown, if it is a
//! duplicate, if some node cannot read it, or if its sender has lost the lock or leadership that it requires
//! (its *fence*).
//!
//! Each entry is finished before the next one begins. So the state does not depend on how the log is cut, and after an
//! error or a panic, all earlier commands count as applied.
//!
//! A *session* remembers the applied commands of one process by their numbers. Each entry has `acked_below`: the sender
//! no longer waits for lower numbers. A *slice* is the bounded work of one step of the apply loop.

use super::fenced::{self, CODEC_FENCED, Fences};
use super::state_machine::ApplyContext;
use super::typed::Command;
use crate::LogId;
use crate::MachineId;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::log::run::{Cursor, Entries};
use crate::log::storage::Reply;
use crate::machine::builds::admission::Admission;
use crate::machine::host::outcome::CommandOutcome;
use crate::machine::host::replicated::Replicated;
use crate::machine::host::session::{Lookup, Session, Sessions};
use crate::machine::host::slice::Slice;
use crate::{CommandId, Index, LogTime, SessionId};

/// The rest of a run. It ends early where the slice is full, or where a deadline comes between two commands.
pub struct ToApply<'a> {
    rest: Entries<'a>,
    codec: u8,
    /// The context of the current command.
    cx: ApplyContext,
    sessions: &'a mut Sessions,
    /// Checks that all nodes can read a command.
    admission: Admission<'a>,
    fences: Option<&'a dyn Fences>,
    slice: &'a mut Slice,
    /// The session of this process.
    own_session: Option<SessionId>,
    outcomes: &'a mut Vec<(CommandId, Index, CommandOutcome)>,
    /// All nodes have the machine, so its deadlines (timers in log time) can run.
    has_deadlines: bool,
    /// Some machine has a deadline that comes before the next entry.
    is_deadline_due: bool,
    progress: Progress,
}

/// How far the commands have come.
#[derive(Clone, Copy)]
pub(in crate::machine) struct Progress {
    /// The last entry that is finished, and the position after it.
    pub(in crate::machine) applied: Index,
    pub(in crate::machine) cursor: Cursor,
    /// `None` if the machine has applied no command.
    pub(in crate::machine) last_change: Option<LastChange>,
}

/// The last command that the machine has applied, with the version in force and the machine's deadline after it.
#[derive(Clone, Copy)]
pub(in crate::machine) struct LastChange {
    pub(in crate::machine) command: LogId,
    pub(in crate::machine) version: u32,
    pub(in crate::machine) deadline: Option<LogTime>,
}

impl<'a> ToApply<'a> {
    /// The deadlines before the first entry of `rest` must have passed. `own_version` is the version of this build.
    /// The announcements of the machine `announced` admit the commands.
    pub(in crate::machine) fn new(
        rest: Entries<'a>,
        (replicated, announced): (&'a mut Replicated, MachineId),
        slice: &'a mut Slice,
        own_session: Option<SessionId>,
        outcomes: &'a mut Vec<(CommandId, Index, CommandOutcome)>,
        own_version: Option<u32>,
        fences: Option<&'a dyn Fences>,
    ) -> Self {
        let header = rest.header();
        // A machine may do only a part of its work and leave its deadline in the past.
        let is_deadline_due = replicated.due_at(header.log_time).next().is_some();
        let Replicated { applied, sessions, machines, nodes, format, era, .. } = replicated;
        let info = machines.get(&announced);
        let admission = Admission::new(header, info, nodes, *format);
        let version = match own_version {
            Some(own) if mutant!(VersionOfTheBuild) => own,
            _ => admission.version(),
        };
        ToApply {
            codec: header.codec,
            cx: ApplyContext {
                format: *format,
                era: *era,
                // `apply_each` sets the index and the id of each command before it uses the context.
                ..ApplyContext::without_command(header, applied.next(), version)
            },
            sessions,
            admission,
            fences,
            slice,
            own_session,
            outcomes,
            has_deadlines: info.is_some_and(|info| info.is_on_all_nodes),
            is_deadline_due,
            progress: Progress { applied: *applied, cursor: rest.cursor(), last_change: None },
            rest,
        }
    }

    /// Calls `apply` for each command that is new, that all nodes can read, and whose fence holds. `apply` returns the
    /// encoded reply, and the machine's deadline after the command. The first error ends the commands.
    pub fn apply_each<E>(
        &mut self,
        mut apply: impl FnMut(&ApplyContext, Command<'_>) -> Result<(Reply, Option<LogTime>), E>,
    ) -> Result<(), E> {
        let mut rest = self.rest.clone();
        let mut block = None;
        let mut session = None;
        let mut is_own = false;
        let mut is_fresh = false;
        while let Some(entry) = rest.next()
            && self.slice.has_room_for(entry.payload)
        {
            // Every command names its sender. The host halts at one that does not, when that comes first in a call.
            let Some(id) = entry.command else { break };
            // A block is a sequence of commands of one session with consecutive numbers. So the session is looked up
            // once for each block.
            if block != entry.block {
                block = entry.block;
                session = self.sessions.get_mut(id.session);
                is_own = self.own_session == Some(id.session);
                self.cx.is_own = is_own;
                // If the first number of a block is above all that the session knows, the block has no duplicate, and
                // its commands need no lookup.
                is_fresh = session.as_ref().is_some_and(|session| session.is_fresh(id.number, entry.acked_below));
                if is_own {
                    // Room for the rest of the run. The `+ 1` is the current entry, which `rest` has passed.
                    self.outcomes.reserve(self.slice.entries_left().min(rest.left() + 1));
                }
            }
            // Only the outcomes of this process's own commands have a caller who waits for them.
            let mut report = |index, outcome| {
                if is_own {
                    self.outcomes.push((id, index, outcome));
                }
            };
            if let Some(session) = &mut session {
                self.cx.move_to(entry.index, id);
                // This becomes `None` if the command's fence no longer holds.
                let mut command = Some(Command { codec: self.codec, bytes: entry.payload });
                if self.codec == CODEC_FENCED {
                    command = within_fence(self.fences, &self.cx, entry.payload);
                }
                if !is_fresh && let Some((index, outcome)) = settled(session, id.number, entry.acked_below) {
                    report(index.unwrap_or(entry.index), outcome);
                } else if let Some(Err(unable)) = command.map(|command| self.admission.admit(command)) {
                    sometimes(Situation::CommandUnreadable);
                    // Remember the refusal, so that a later copy is not applied after the nodes have been upgraded.
                    session.refuse(id.number, entry.acked_below);
                    report(entry.index, CommandOutcome::Unreadable(unable));
                } else if let Some(command) = command {
                    let (reply, deadline) = apply(&self.cx, command)?;
                    if is_own {
                        report(entry.index, CommandOutcome::Applied(reply.clone()));
                    }
                    session.record(id.number, entry.acked_below, entry.index, reply);
                    let command = LogId::new(self.cx.term, self.cx.index);
                    self.progress.last_change = Some(LastChange { command, version: self.cx.version, deadline });
                    self.is_deadline_due |= self.has_deadlines && deadline.is_some_and(|at| at <= self.cx.log_time);
                } else {
                    // The fence no longer holds. Store the refusal like a reply, so that a duplicate gets the same
                    // answer.
                    sometimes(Situation::CommandAfterTheHold);
                    report(entry.index, CommandOutcome::Applied(fenced::refusal()));
                    session.record(id.number, entry.acked_below, entry.index, fenced::refusal());
                }
            } else {
                report(entry.index, CommandOutcome::UnknownSession);
            }
            self.slice.add(entry.payload);
            self.progress.applied = entry.index;
            self.progress.cursor = rest.cursor();
            // The host must run the deadline before the next command.
            if self.is_deadline_due {
                break;
            }
        }
        Ok(())
    }

    pub(in crate::machine) fn admission(&self) -> &Admission<'a> {
        &self.admission
    }

    pub(in crate::machine) fn progress(self) -> Progress {
        self.progress
    }
}

/// The command within a fenced command, if its fence holds.
fn within_fence<'a>(fences: Option<&dyn Fences>, cx: &ApplyContext, payload: &'a [u8]) -> Option<Command<'a>> {
    let (fence, command) = fenced::unwrap(payload)?;
    (fences?.holds(cx, fence) || mutant!(CommandFenceIgnored)).then_some(command)
}

/// The outcome of a command that must not be applied again, with its index if that is known. `None` if it is new.
fn settled(session: &mut Session, number: u64, acked_below: u64) -> Option<(Option<Index>, CommandOutcome)> {
    mutant!(SessionDedupSkipped => return None);
    let Lookup::Settled(index, outcome) = session.look_up(number, acked_below) else { return None };
    // A duplicate also tells which replies its sender no longer needs.
    session.forget_below(acked_below);
    Some((index, outcome))
}
