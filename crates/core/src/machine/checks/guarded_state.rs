//! Ends the loading of a state early. Serde has no way to cancel, so the reader of the bytes fails instead.

use std::cell::Cell;
use std::io::{self, Read};

use crate::machine::host::snapshot::EncodedState;

/// An encoded state that can only be read while its guard agrees.
pub(in crate::machine) struct GuardedState<'a, G> {
    state: &'a dyn EncodedState,
    may_continue: G,
    /// Stays set, because the `Deserialize` of a user could swallow the error.
    has_stopped: Cell<bool>,
    /// The guard is asked for each buffer of this size. With 0, it is asked for each read.
    buffer_bytes: usize,
}

impl<'a, G: Fn() -> bool> GuardedState<'a, G> {
    pub(in crate::machine) fn new(state: &'a dyn EncodedState, buffer_bytes: usize, may_continue: G) -> Self {
        GuardedState { state, may_continue, has_stopped: Cell::new(false), buffer_bytes }
    }

    pub(in crate::machine) fn has_stopped(&self) -> bool {
        self.has_stopped.get()
    }

    #[inline]
    fn check(&self) -> io::Result<()> {
        if self.has_stopped() || !(self.may_continue)() {
            self.has_stopped.set(true);
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        Ok(())
    }
}

impl<G: Fn() -> bool> EncodedState for GuardedState<'_, G> {
    fn open(&self) -> Box<dyn Read + '_> {
        let reader = GuardedReader { bytes: self.state.open(), state: self };
        match self.buffer_bytes {
            0 => Box::new(reader),
            bytes => Box::new(io::BufReader::with_capacity(bytes, reader)),
        }
    }

    fn compact_forms(&self) -> Option<u64> {
        self.state.compact_forms()
    }
}

struct GuardedReader<'a, G> {
    bytes: Box<dyn Read + 'a>,
    state: &'a GuardedState<'a, G>,
}

impl<G: Fn() -> bool> Read for GuardedReader<'_, G> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.state.check()?;
        self.bytes.read(buffer)
    }

    fn read_exact(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        self.state.check()?;
        self.bytes.read_exact(buffer)
    }
}
