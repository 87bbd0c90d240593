//! The bridge between the user's types and the host (the apply loop), which sees only bytes. [`Machine`] is the
//! type-erased interface that the host calls. [`Typed`] implements it for a [`StateMachine`]: it decodes commands,
//! encodes replies and states, and keeps the state behind one lock.

use std::any::Any;
use std::cell::Cell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use bytes::Bytes;

use super::journal::Journal;
use super::lock::StateLock;
use super::state_machine::{ApplyContext, StateMachine};
use super::to_apply::ToApply;
use crate::log::format::{Era, FORMAT_HUMAN_READABLE, LogFormat, UnknownFormat};
use crate::log::storage::Reply;
use crate::machine::builds::readable::ReadableCommands;
use crate::machine::checks::guarded_state::GuardedState;
use crate::machine::disk::Backlog;
use crate::machine::encoding::codec::{CODEC_HUMAN_READABLE, CODEC_MESSAGE_PACK, CODEC_USER_MIN, Codec, CodecError};
use crate::machine::encoding::encoding::{Encoding, codec_of_state, is_library_codec};
use crate::machine::encoding::nesting::{STACK_FULL, TOO_DEEP, count_compact_forms, is_stack_full};
use crate::machine::encoding::reply::reply_or_failure;
use crate::machine::host::snapshot::{EncodedState, WrittenState};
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
    #[error(
        "the command is written with codec {0}, which this node was not given: attach the state machine with that \
         codec, or upgrade this node"
    )]
    UnknownCodec(u8),
    #[error("the {what} cannot be {done}: {error}")]
    Codec {
        /// Such as `command` or `state`.
        what: &'static str,
        /// `read`, `read back` or `written`.
        done: &'static str,
        error: CodecError,
    },
    /// The state may be half changed, so nobody can read it any more.
    #[error("it panicked: {0}")]
    Panicked(String),
    /// Nothing was read, and the machine goes on.
    #[error("`apply` has tried to read its own state machine through a handle: use `self` there")]
    ReadInApply,
    /// Nothing was restored.
    #[error("the snapshot cannot be read: {0}. No correct node writes such a snapshot: report this as a bug")]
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
    #[error("a machine named {0:?} is registered already: attach each state machine once, under a name of its own")]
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
    /// Whether `apply` is always so fast that the node's event loop may run it.
    fn inline(&self) -> bool;

    /// The commands that this build can read.
    fn readable(&self) -> ReadableCommands;

    /// Tells two machines of one name apart within one program, as in the test of an upgrade.
    fn type_name(&self) -> &'static str {
        ""
    }

    /// Tells the machine the format version of the log (in the [`Era`]), which decides the encodings that it may write.
    fn follow_era(&self, _era: Era) {}

    /// The queue of unapplied commands, if this machine keeps its state on disk.
    fn backlog(&self) -> Option<Arc<Backlog>> {
        None
    }

    /// Applies one command and returns the encoded reply. After an error, only `restore` may follow.
    ///
    /// Panics if the user's code does. The host catches the panic, and the state cannot be read any more.
    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError>;

    /// Applies the commands of a run (consecutive log entries for this machine): it calls [`ToApply::apply_each`] once.
    /// The host applies commands only this way. Errors and panics are treated like those of [`Machine::apply`].
    ///
    /// The default takes the lock for each command. It suits a wrapper that looks at the state between two commands.
    fn apply_run(&self, commands: &mut ToApply<'_>) -> Result<(), MachineError> {
        commands.apply_each(|cx, command| Ok((self.apply(cx, command)?, self.deadline(cx)?)))
    }

    /// When [`Machine::on_deadline`] is due.
    fn deadline(&self, _cx: &ApplyContext) -> Result<Option<LogTime>, MachineError> {
        Ok(None)
    }

    /// Runs the work of a deadline that is due. Errors and panics are treated like those of [`Machine::apply`].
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

    /// Fails unless `state` can be loaded as it was written. It builds a second state, and takes no lock.
    ///
    /// Panics if the user's code does.
    fn check_state(&self, _state: &dyn EncodedState) -> Result<(), MachineError> {
        Ok(())
    }

    /// Loads `state` as a second state, and writes that to `out`. Returns whether both have succeeded.
    ///
    /// Panics if the user's code does.
    fn rewrite_state(&self, _state: &dyn EncodedState, _out: &mut dyn io::Write) -> bool {
        false
    }

    /// See [`StateMachine::BACKGROUND_CHECKS`].
    fn has_background_checks(&self) -> bool {
        true
    }

    /// The encoded and checked state. It may be large, so a node only uses [`Machine::write_state`].
    fn snapshot(&self) -> Result<Bytes, MachineError> {
        let mut state = Vec::new();
        let (written, compact_forms) = count_compact_forms(|| self.write_state(&mut state));
        written?;
        let state = Bytes::from(state);
        self.check_state(&WrittenState { state: &state, compact_forms }).map(|()| state)
    }

    /// Replaces the state; `None` is the state before the first command. After an error the old state is unchanged.
    fn restore(&self, state: Option<&dyn EncodedState>) -> Result<(), MachineError>;

    /// The host has restored the state from a snapshot at the entry `index`, so subscribers cannot get the events up to
    /// there.
    fn continue_after(&self, _index: Index) {}
}

/// The user's state machine behind one lock. Clones share it.
pub struct Typed<S: StateMachine> {
    state: Arc<StateLock<S>>,
    /// The buffer of the latest events. They are added under the lock of the state. Subscribers take only this lock, so
    /// they never delay apply.
    journal: Arc<RwLock<Journal>>,
    codecs: Arc<Vec<Box<dyn Codec<S::Command>>>>,
    /// The log does not have the format version for [`CODEC_HUMAN_READABLE`] yet, so some node may be unable to read
    /// that codec.
    is_log_too_old: Arc<AtomicBool>,
}

impl<S: StateMachine> Clone for Typed<S> {
    fn clone(&self) -> Self {
        Typed {
            state: Arc::clone(&self.state),
            journal: Arc::clone(&self.journal),
            codecs: Arc::clone(&self.codecs),
            is_log_too_old: Arc::clone(&self.is_log_too_old),
        }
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
        Typed {
            state: Arc::new(StateLock::new(S::default())),
            journal: Arc::default(),
            codecs: Arc::new(codecs),
            is_log_too_old: Arc::default(),
        }
    }

    /// Whether `codec` is one of the library's ids or was given to this machine.
    pub fn reads(&self, codec: u8) -> bool {
        codec < CODEC_USER_MIN || self.codecs.iter().any(|known| known.id() == codec)
    }

    /// The library's codec to write with now: the human-readable one if the machine wants it and the log allows it, and
    /// otherwise `usual`.
    #[inline]
    pub fn codec_for(&self, usual: u8) -> u8 {
        if S::HUMAN_READABLE && !self.is_log_too_old.load(Ordering::Relaxed) { CODEC_HUMAN_READABLE } else { usual }
    }

    /// Runs `read` on the caller's thread, under the shared lock. Apply waits meanwhile. `read` may read again.
    pub fn read<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, MachineError> {
        self.state.read(read)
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
        // Discard the events that `deadline` has emitted. Replicas call it at different times, so they would differ.
        cx.emitted.borrow_mut().clear();
        let result = change();
        if !cx.emitted.borrow().is_empty() {
            let mut journal = self.journal.write().unwrap_or_else(PoisonError::into_inner);
            cx.emitted.borrow_mut().drain(..).for_each(|event| journal.push(cx.index, event));
        }
        result
    }

    /// Like [`Machine::apply_run`]. `enter` is called before each command, and its result, such as an entered tracing
    /// span, lives until the command ends.
    pub fn apply_run_within<G>(
        &self,
        commands: &mut ToApply<'_>,
        mut enter: impl FnMut(&ApplyContext) -> G,
    ) -> Result<(), MachineError> {
        let mut locked = self.state.write();
        let is_changing = Cell::new(false);
        let apply = |cx: &ApplyContext, command: Command<'_>| {
            let _entered = enter(cx);
            let decoded = self.decode(cx, command)?;
            // This fails if an earlier panic has poisoned the lock.
            let state = locked.state()?;
            is_changing.set(true);
            let reply = self.emitting(cx, || state.apply(cx, decoded));
            is_changing.set(false);
            Ok((self.encode_reply(command.codec, &reply), state.deadline(cx)))
        };
        catch_unwind(AssertUnwindSafe(|| commands.apply_each(apply))).unwrap_or_else(|panic| {
            // Only a panic of `apply` may poison the lock. After a panic in a codec, the state is still whole.
            if !is_changing.get() {
                // A guard that is dropped before the unwinding resumes does not poison its lock.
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
        let decoded = if is_library_codec(codec) {
            (S::ENCODING.decode_command)(format, codec, bytes)
        } else {
            self.codecs.iter().find(|own| own.id() == codec).ok_or(MachineError::UnknownCodec(codec))?.decode(bytes)
        };
        decoded.map_err(|error| unreadable_command(format, &error))
    }

    #[inline]
    fn encode_reply(&self, command_codec: u8, reply: &S::Reply) -> Reply {
        reply_or_failure(|| (S::ENCODING.encode_reply)(self.codec_for(command_codec), reply))
    }
}

impl<S: StateMachine> Machine for Typed<S> {
    fn inline(&self) -> bool {
        S::INLINE
    }

    fn readable(&self) -> ReadableCommands {
        let own = self.codecs.iter().map(|codec| codec.id());
        let codecs = own.chain(S::HUMAN_READABLE.then_some(CODEC_HUMAN_READABLE)).collect();
        ReadableCommands { codecs, ..ReadableCommands::of::<S::Command>(S::VERSION) }
    }

    fn type_name(&self) -> &'static str {
        std::any::type_name::<S>()
    }

    fn follow_era(&self, era: Era) {
        self.is_log_too_old.store(era.raised_to < FORMAT_HUMAN_READABLE, Ordering::Relaxed);
    }

    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError> {
        let decoded = self.decode(cx, command)?;
        let mut locked = self.state.write();
        let state = locked.state()?;
        let reply = self.emitting(cx, || state.apply(cx, decoded));
        Ok(self.encode_reply(command.codec, &reply))
    }

    fn apply_run(&self, commands: &mut ToApply<'_>) -> Result<(), MachineError> {
        // The closure is `enter`: no tracing span is needed here.
        self.apply_run_within(commands, |_| ())
    }

    fn deadline(&self, cx: &ApplyContext) -> Result<Option<LogTime>, MachineError> {
        self.read(|state| state.deadline(cx))
    }

    fn on_deadline(&self, cx: &ApplyContext) -> Result<(), MachineError> {
        Self::check_version(cx)?;
        let mut locked = self.state.write();
        let state = locked.state()?;
        self.emitting(cx, || state.on_deadline(cx));
        Ok(())
    }

    fn frozen(&self) -> Result<Option<Arc<dyn Machine>>, MachineError> {
        let Some(copy) = self.read(S::frozen)? else { return Ok(None) };
        Ok(Some(Arc::new(Typed {
            state: Arc::new(StateLock::new(copy)),
            journal: Arc::default(),
            codecs: Arc::clone(&self.codecs),
            // The copy belongs to a snapshot of the present format, even if the log is raised before it is written.
            is_log_too_old: Arc::new(self.is_log_too_old.load(Ordering::Relaxed).into()),
        })))
    }

    fn write_state(&self, out: &mut dyn io::Write) -> Result<(), MachineError> {
        let written = self.read(|state| (S::ENCODING.write_state)(self.codec_for(CODEC_MESSAGE_PACK), state, out))?;
        written.map_err(|error| MachineError::Codec { what: "state", done: "written", error })
    }

    fn check_state(&self, state: &dyn EncodedState) -> Result<(), MachineError> {
        check_within_stack(state, S::ENCODING.check_state, Encoding::<S>::REMEDY)
    }

    fn rewrite_state(&self, state: &dyn EncodedState, out: &mut dyn io::Write) -> bool {
        let copy = (S::ENCODING.read_state)(state);
        copy.and_then(|copy| (S::ENCODING.write_state)(codec_of_state(state), &copy, out)).is_ok()
    }

    fn has_background_checks(&self) -> bool {
        S::BACKGROUND_CHECKS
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
        self.state.replace(restored);
        Ok(())
    }

    fn continue_after(&self, index: Index) {
        self.journal.write().unwrap_or_else(PoisonError::into_inner).continue_after(index);
    }
}

/// Runs `check`, and adds the `remedy` to its error. A state that is nested too deeply has a remedy of its own.
fn check_within_stack(
    state: &dyn EncodedState,
    check: fn(&dyn EncodedState) -> Result<(), CodecError>,
    remedy: &str,
) -> Result<(), MachineError> {
    let state = GuardedState::new(state, 0, || !is_stack_full());
    let text = match check(&state) {
        _ if state.has_stopped() => STACK_FULL.to_owned(),
        Ok(()) => return Ok(()),
        Err(error) if error.0 == rmp_serde::decode::Error::DepthLimitExceeded.to_string() => TOO_DEEP.to_owned(),
        Err(error) => format!("{error}; {remedy}"),
    };
    Err(MachineError::Codec { what: "state", done: "read back", error: CodecError(text) })
}

fn unreadable_command(format: LogFormat, error: &CodecError) -> MachineError {
    let remedy = match format {
        LogFormat::Postcard => "release 0.1.0 wrote it, so start a build whose `Command` is as it was then",
        _ => "if a newer build wrote it, upgrade this node",
    };
    MachineError::Codec { what: "command", done: "read", error: CodecError(format!("{error}; {remedy}")) }
}

/// Runs the user's code, and turns a panic into an error.
pub(in crate::machine) fn catch_panic<T>(
    user_code: impl FnOnce() -> Result<T, MachineError>,
) -> Result<T, MachineError> {
    // A panic may leave a state half changed. It also poisons the lock, so nobody reads that state any more.
    catch_unwind(AssertUnwindSafe(user_code)).unwrap_or_else(|panic| Err(MachineError::panicked(panic)))
}
