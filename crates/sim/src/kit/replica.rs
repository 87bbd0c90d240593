//! A replica of the state machine under test. It runs the new build, or the old one during an upgrade.

use std::io;
use std::marker::PhantomData;

use bytes::Bytes;
use slimcluster_core::LogTime;
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::{
    ApplyContext, Command, EncodedState, Encoding, Machine, MachineError, ReadableCommands, StateMachine, Typed,
    decode_reply, encode_reply,
};

/// A machine whose states and replies are those of `S`.
pub(super) trait Replica<S>: Machine {
    /// Calls `read` once, with the current state.
    fn read(&self, read: &mut dyn FnMut(&S)) -> Result<(), MachineError>;
}

impl<S: StateMachine> Replica<S> for Typed<S> {
    fn read(&self, read: &mut dyn FnMut(&S)) -> Result<(), MachineError> {
        Typed::read(self, read)
    }
}

/// The old build. It translates its states and replies into those of `S`, so that they can be compared.
pub(super) struct OldBuild<Old: StateMachine, S> {
    machine: Typed<Old>,
    new: PhantomData<fn() -> S>,
}

impl<Old: StateMachine, S> Default for OldBuild<Old, S> {
    fn default() -> Self {
        OldBuild { machine: Typed::new(), new: PhantomData }
    }
}

impl<Old: StateMachine, S: StateMachine> Machine for OldBuild<Old, S> {
    fn readable(&self) -> ReadableCommands {
        self.machine.readable()
    }

    fn inline(&self) -> bool {
        self.machine.inline()
    }

    fn apply(&self, cx: &ApplyContext, command: Command<'_>) -> Result<Reply, MachineError> {
        let reply = self.machine.apply(cx, command)?;
        let translated = decode_reply::<S::Reply>(&reply).and_then(|reply| encode_reply(Encoding::<S>::CODEC, &reply));
        translated.map_err(|error| MachineError::Codec { what: "reply of the old build", done: "read", error })
    }

    fn deadline(&self, cx: &ApplyContext) -> Result<Option<LogTime>, MachineError> {
        self.machine.deadline(cx)
    }

    fn on_deadline(&self, cx: &ApplyContext) -> Result<(), MachineError> {
        self.machine.on_deadline(cx)
    }

    /// The state of the new build that is equal to the present state.
    fn snapshot(&self) -> Result<Bytes, MachineError> {
        let (mut state, mut written) = (Vec::new(), Ok(()));
        self.read(&mut |new| written = (S::ENCODING.write_state)(Encoding::<S>::CODEC, new, &mut state))?;
        written.map(|()| state.into()).map_err(|error| MachineError::Codec { what: "state", done: "written", error })
    }

    fn write_state(&self, out: &mut dyn io::Write) -> Result<(), MachineError> {
        self.machine.write_state(out)
    }

    fn restore(&self, state: Option<&dyn EncodedState>) -> Result<(), MachineError> {
        self.machine.restore(state)
    }
}

impl<Old: StateMachine, S: StateMachine> Replica<S> for OldBuild<Old, S> {
    fn read(&self, read: &mut dyn FnMut(&S)) -> Result<(), MachineError> {
        let state = (S::ENCODING.read_state)(&self.machine.snapshot()?);
        read(&state.map_err(|error| MachineError::Codec { what: "state of the old build", done: "read", error })?);
        Ok(())
    }
}
