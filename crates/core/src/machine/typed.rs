//! The user's state machine behind one lock, and the type-erased interface that the host uses.

use std::any::Any;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, LockResult, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, TryLockError};

use bytes::Bytes;

use super::codec::{CODEC_USER_MIN, Codec, CodecError};
use super::disk::Backlog;
use super::encoding::is_of_the_library;
use super::journal::Journal;
use super::readable::ReadableCommands;
use super::snapshot::EncodedState;
use super::state_machine::{ApplyContext, StateMachine};
use super::to_apply::ToApply;
use crate::format::{LogFormat, UnknownFormat};
use crate::storage::Reply;
use crate::{Index, LogTime};

/// A command as it is in the log.
#[derive(Clone, Copy, Debug)]
pub struct Command<'a> {
    pub codec: u8,
    pub bytes: &'a [u8],
}

/// Why a machine cannot continue. After an error of `apply`, the host halts, but nothing is lost.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MachineError {
    #[error("version {found} is in force, and this build knows versions up to {known}: upgrade this node")]
    Version {
        found: u32,
        /// The highest known version.
        known: u32,
    },
    #[error("the command is written with codec {0}, which this node was not given")]
    UnknownCodec(u8),
    #[error("the {what} cannot be {done}: {error}")]
    Codec {
        /// `command`, `reply` or `state`.
        what: &'static str,
        /// `read`, `read back` or `written`.
        done: &'static str,
        error: CodecError,
    },
    /// The state may be half changed, so nobody can read it any more.
    #[error("it panicked: {0}")]
    Panicked(String),
    /// Nothing was restored.
    #[error("the snapshot cannot be read: {0}")]
    Malformed(&'static str),
    /// Nothing was restored.
    #[error("the snapshot {0}")]
    Format(UnknownFormat),
    /// One build keeps the machine in memory, and another one on disk. `is_on_disk` describes this build.
    #[error(
        "this build keeps it {}, unlike the build that wrote its data: give the new machine another name",
        if *is_on_disk { "on disk" } else { "in memory" }
    )]
    OtherKind { is_on_disk: bool },
    /// The first machine of this name stays registered.
    #[error("a machine named {0:?} is registered already")]
    AlreadyRegistered(String),
}

impl MachineError {
    /// Takes the result of `catch_unwind`.
    pub fn panicked(panic: Box<dyn Any + Send>) -> Self {
        let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
        let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
        MachineError::Panicked(text.unwrap_or_else(|| "without a message".to_owned()))
    }
}

/// A state machine without its types. Its methods take the lock: apply and restore exclusively, the others shared.
pub trait Machine: Send + Sync {
    fn inline(&self) -> bool;

    /// The commands that this build can read.
    fn readable(&self) -> ReadableCommands;

    /// The backlog of a machine on disk.
    fn backlog(&self) -> Option<Arc<Backlog>> {
        None
    }

    /// Applies one command and returns the encoded reply. After an error, only `restore` may follow.
    ///
    /// Panics if the user's code does. The host catches the panic, and the state cannot be read any more.
    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError>;

    /// Applies the commands of a run: it calls [`ToApply::apply_each`] once. The host applies commands only this way.
    /// Errors and panics are treated like those of [`Machine::apply`].
    ///
    /// The default takes the lock for each command. It suits a wrapper that looks at the state between two commands.
    fn apply_run(&self, commands: &mut ToApply<'_>) -> Result<(), MachineError> {
        commands.apply_each(|cx, command| Ok((self.apply(cx, command)?, self.deadline(cx)?)))
    }

    /// When [`Machine::on_deadline`] is due.
    fn deadline(&self, _cx: &ApplyContext) -> Result<Option<LogTime>, MachineError> {
        Ok(None)
    }

    /// Passes a deadline. Errors and panics are treated like those of [`Machine::apply`].
    fn on_deadline(&self, _cx: &ApplyContext) -> Result<(), MachineError> {
        Ok(())
    }

    /// A copy of the state that never changes, so that another thread can write it. `None` if no copy is cheap.
    ///
    /// Panics if the user's code does.
    fn frozen(&self) -> Result<Option<Arc<dyn Machine>>, MachineError> {
        Ok(None)
    }

    /// Writes the encoded state to `out`.
    fn write_state(&self, out: &mut dyn io::Write) -> Result<(), MachineError>;

    /// The encoded state. It may be large, so a node only uses [`Machine::write_state`].
    fn snapshot(&self) -> Result<Bytes, MachineError> {
        let mut state = Vec::new();
        self.write_state(&mut state)?;
        Ok(state.into())
    }

    /// Replaces the state; `None` is the state before the first command. After an error the old state is unchanged.
    fn restore(&self, state: Option<&dyn EncodedState>) -> Result<(), MachineError>;

    /// The host has restored the state after the entry `index`, so the events up to there are lost.
    fn continue_after(&self, _index: Index) {}
}

/// The user's state machine behind one lock. Clones share it.
pub struct Typed<S: StateMachine> {
    state: Arc<FairLock<S>>,
    /// Events are added under the lock of the state. Subscribers take only this lock, so they never delay a run.
    journal: Arc<RwLock<Journal>>,
    codecs: Arc<Vec<Box<dyn Codec<S::Command>>>>,
}

impl<S: StateMachine> Clone for Typed<S> {
    fn clone(&self) -> Self {
        Typed { state: Arc::clone(&self.state), journal: Arc::clone(&self.journal), codecs: Arc::clone(&self.codecs) }
    }
}

impl<S: StateMachine> Default for Typed<S> {
    fn default() -> Self {
        Typed::new()
    }
}

impl<S: StateMachine> Typed<S> {
    /// Accepts MessagePack and JSON commands.
    pub fn new() -> Self {
        Typed::with_codecs(Vec::new())
    }

    /// Also accepts commands of the user's own codecs.
    pub fn with_codecs(codecs: Vec<Box<dyn Codec<S::Command>>>) -> Self {
        Typed { state: Arc::new(FairLock::new(S::default())), journal: Arc::default(), codecs: Arc::new(codecs) }
    }

    /// Whether `codec` is one of the library's ids or was given to this machine.
    pub fn reads(&self, codec: u8) -> bool {
        codec < CODEC_USER_MIN || self.codecs.iter().any(|known| known.id() == codec)
    }

    /// Runs `read` on the caller's thread, under the shared lock. Apply waits meanwhile.
    pub fn read<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, MachineError> {
        match self.state.read() {
            Ok(state) => Ok(read(&state)),
            Err(_) => Err(half_changed()),
        }
    }

    /// The latest events. Within [`Typed::read`], the journal ends where the state is.
    pub fn journal(&self) -> RwLockReadGuard<'_, Journal> {
        self.journal.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The journal alone, for a subscriber.
    pub fn shared_journal(&self) -> Arc<RwLock<Journal>> {
        Arc::clone(&self.journal)
    }

    /// Runs `apply` or `on_deadline`, and keeps the events that it emits. The caller must hold the lock of the state.
    #[inline]
    fn emitting<R>(&self, cx: &ApplyContext, change: impl FnOnce() -> R) -> R {
        // Replicas ask for the deadline at different times, so its events must not count.
        cx.emitted.borrow_mut().clear();
        let result = change();
        if !cx.emitted.borrow().is_empty() {
            let mut journal = self.journal.write().unwrap_or_else(PoisonError::into_inner);
            cx.emitted.borrow_mut().drain(..).for_each(|event| journal.push(cx.index, event));
        }
        result
    }

    /// Like [`Machine::apply_run`]. `enter` is called before each command, and its result lives until the command ends.
    pub fn apply_run_within<G>(
        &self,
        commands: &mut ToApply<'_>,
        mut enter: impl FnMut(&ApplyContext) -> G,
    ) -> Result<(), MachineError> {
        let mut locked = self.state.write();
        let mut is_changing = false;
        let apply = |cx: &ApplyContext, command: Command<'_>| {
            let _entered = enter(cx);
            let decoded = self.decode(cx, command)?;
            let state = locked.as_mut().map_err(|_| half_changed())?;
            is_changing = true;
            let reply = self.emitting(cx, || state.apply(cx, decoded));
            is_changing = false;
            Ok((Self::encode_reply(command.codec, &reply)?, state.deadline(cx)))
        };
        catch_unwind(AssertUnwindSafe(|| commands.apply_each(apply))).unwrap_or_else(|panic| {
            // Only a panic of `apply` may poison the lock. After a panic in a codec, the state is still whole.
            if !is_changing {
                drop(locked);
            }
            resume_unwind(panic)
        })
    }

    fn check_version(cx: &ApplyContext) -> Result<(), MachineError> {
        let known = S::VERSION;
        if cx.version > known { Err(MachineError::Version { found: cx.version, known }) } else { Ok(()) }
    }

    #[inline]
    fn decode(&self, cx: &ApplyContext, command: Command<'_>) -> Result<S::Command, MachineError> {
        Self::check_version(cx)?;
        let Command { codec, bytes } = command;
        let format = cx.format;
        let decoded = if is_of_the_library(codec) {
            (S::ENCODING.decode_command)(format, codec, bytes)
        } else {
            self.codecs.iter().find(|own| own.id() == codec).ok_or(MachineError::UnknownCodec(codec))?.decode(bytes)
        };
        decoded.map_err(|error| unreadable_command(format, &error))
    }

    #[inline]
    fn encode_reply(codec: u8, reply: &S::Reply) -> Result<Reply, MachineError> {
        (S::ENCODING.encode_reply)(codec, reply).map_err(|error| MachineError::Codec {
            what: "reply",
            done: "written",
            error,
        })
    }
}

impl<S: StateMachine> Machine for Typed<S> {
    fn inline(&self) -> bool {
        S::INLINE
    }

    fn readable(&self) -> ReadableCommands {
        let codecs = self.codecs.iter().map(|codec| codec.id()).collect();
        ReadableCommands { codecs, ..ReadableCommands::of::<S::Command>(S::VERSION) }
    }

    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError> {
        let decoded = self.decode(cx, command)?;
        let mut state = self.state.write().map_err(|_| half_changed())?;
        let reply = self.emitting(cx, || state.apply(cx, decoded));
        drop(state);
        Self::encode_reply(command.codec, &reply)
    }

    fn apply_run(&self, commands: &mut ToApply<'_>) -> Result<(), MachineError> {
        self.apply_run_within(commands, |_| ())
    }

    fn deadline(&self, cx: &ApplyContext) -> Result<Option<LogTime>, MachineError> {
        self.read(|state| state.deadline(cx))
    }

    fn on_deadline(&self, cx: &ApplyContext) -> Result<(), MachineError> {
        Self::check_version(cx)?;
        let mut state = self.state.write().map_err(|_| half_changed())?;
        self.emitting(cx, || state.on_deadline(cx));
        Ok(())
    }

    fn frozen(&self) -> Result<Option<Arc<dyn Machine>>, MachineError> {
        let Some(copy) = self.read(S::frozen)? else { return Ok(None) };
        let state = Arc::new(FairLock::new(copy));
        Ok(Some(Arc::new(Typed { state, journal: Arc::default(), codecs: Arc::clone(&self.codecs) })))
    }

    fn write_state(&self, out: &mut dyn io::Write) -> Result<(), MachineError> {
        let state = self.state.read().map_err(|_| half_changed())?;
        let mut copied = Copied { out, copy: Vec::new() };
        (S::ENCODING.write_state)(&state, &mut copied).map_err(|error| MachineError::Codec {
            what: "state",
            done: "written",
            error,
        })?;
        // A state that cannot be read back would halt this node at its next start.
        if copied.copy.len() < CHECKED_BYTES_MAX {
            (S::ENCODING.read_state)(&Bytes::from(copied.copy)).map_err(|error| MachineError::Codec {
                what: "state",
                done: "read back",
                error,
            })?;
        }
        Ok(())
    }

    fn restore(&self, state: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        let restored = match state {
            None => S::default(),
            Some(state) => (S::ENCODING.read_state)(state).map_err(|error| MachineError::Codec {
                what: "state",
                done: "read",
                error,
            })?,
        };
        // The state is replaced as a whole, so it is valid again even after a panic.
        let mut state = self.state.write().unwrap_or_else(|poisoned| poisoned.into_inner());
        *state = restored;
        drop(state);
        self.state.value.clear_poison();
        Ok(())
    }

    fn continue_after(&self, index: Index) {
        self.journal.write().unwrap_or_else(PoisonError::into_inner).continue_after(index);
    }
}

/// A lock that lets waiting readers in before the next write. With a plain `RwLock`, a busy writer would take the lock
/// again before the readers have woken up.
struct FairLock<S> {
    value: RwLock<S>,
    /// Readers hold this lock while they wait for the other one.
    waiting: RwLock<()>,
}

impl<S> FairLock<S> {
    fn new(value: S) -> Self {
        FairLock { value: RwLock::new(value), waiting: RwLock::new(()) }
    }

    fn read(&self) -> LockResult<RwLockReadGuard<'_, S>> {
        match self.value.try_read() {
            Ok(value) => Ok(value),
            // This error holds the lock. Asking for it again could wait for a writer that waits for this reader.
            Err(TryLockError::Poisoned(poisoned)) => Err(poisoned),
            Err(TryLockError::WouldBlock) => {
                let _waiting = self.waiting.read();
                self.value.read()
            }
        }
    }

    fn write(&self) -> LockResult<RwLockWriteGuard<'_, S>> {
        drop(self.waiting.write());
        self.value.write()
    }
}

/// States from this size on are not read back, because that would take too much memory. Usually the type is the cause
/// of a failure, and then it shows while the state is small.
const CHECKED_BYTES_MAX: usize = 16 << 20;

/// Passes everything on, and keeps a copy of the first bytes.
struct Copied<'a> {
    out: &'a mut dyn io::Write,
    copy: Vec<u8>,
}

impl io::Write for Copied<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.out.write(bytes)?;
        let room = CHECKED_BYTES_MAX - self.copy.len();
        self.copy.extend_from_slice(&bytes[..count.min(room)]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

fn unreadable_command(format: LogFormat, error: &CodecError) -> MachineError {
    let remedy = match format {
        LogFormat::Postcard => "release 0.1.0 wrote it, so start a build whose `Command` is as it was then",
        _ => "if a newer build wrote it, upgrade this node",
    };
    MachineError::Codec { what: "command", done: "read", error: CodecError(format!("{error}; {remedy}")) }
}

fn half_changed() -> MachineError {
    MachineError::Panicked("an earlier command left the state half changed".to_owned())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use super::*;

    /// After a panic in `apply`, the application goes on reading while a snapshot replaces the state.
    #[test]
    #[expect(clippy::disallowed_methods, reason = "only a second thread can show that a reader does not wait")]
    fn a_reader_of_a_poisoned_state_does_not_block_the_next_write() {
        let lock = Arc::new(FairLock::new(()));
        let poisoned = catch_unwind(|| {
            let _locked = lock.write();
            panic!("the state is half changed");
        });
        assert!(poisoned.is_err());
        // A reader that waited here would hold the state meanwhile.
        let _gate = lock.waiting.write();
        let (reader, (done, is_done)) = (Arc::clone(&lock), mpsc::channel());
        thread::spawn(move || done.send(reader.read().is_err()));
        assert_eq!(is_done.recv_timeout(Duration::from_secs(10)), Ok(true));
    }
}
