//! A *sample* has a digest (a hash) of each of the application's states at one log index. Nodes compare their samples
//! to detect a state machine that is not deterministic.
//!
//! Taking a sample also decodes each small state again. That shows a state which cannot be loaded, long before its
//! first snapshot.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::codec::{encode_message_pack, read_plain_message_pack};
use super::host::catch_panic;
use super::scan::Scanner;
use super::typed::{Machine, MachineError};
use crate::Index;

/// A larger state is sampled only on request, because all nodes pause at the same log entry while they encode it.
pub const SMALL_BYTES_MAX: usize = 4 << 20;

/// Nodes send this to each other, so only additive changes are allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The states are the same after each entry from `first` through `last`.
    pub first: Index,
    pub last: Index,
    pub states: Vec<StateDigest>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateDigest {
    pub machine: String,
    /// A hash of the program and of the machine's type. Another build may encode the same state differently, for
    /// example with a new field.
    pub build: u64,
    pub digest: u64,
}

impl Sample {
    pub fn encode_all(samples: &[Sample]) -> Bytes {
        encode_message_pack(&samples).unwrap_or_default()
    }

    /// Ignores unknown fields. Bytes that cannot be read hold no sample.
    pub fn decode_all(bytes: &[u8]) -> Vec<Sample> {
        read_plain_message_pack(rmp_serde::Deserializer::from_read_ref(bytes)).unwrap_or_default()
    }
}

/// A sample whose states no longer change. Any thread may finish it.
pub struct NewSample {
    sample: Sample,
    /// Tells this build of the application from others.
    program: u64,
    /// A state with a longer encoding is left out. Only a sample that an operator has requested exceeds
    /// [`SMALL_BYTES_MAX`].
    bytes_max: usize,
    states: Vec<(String, Arc<dyn Machine>, Captured)>,
}

/// How a state was kept from changing until the sample is finished.
enum Captured {
    /// The machine is a copy that never changes.
    Frozen,
    /// The machine offers no copy, so it was encoded at once.
    Encoded(Encoded),
}

/// The result of encoding one state.
enum Encoded {
    /// The scanner computes the digest, and also keeps the bytes of a small state.
    Scanned(Scanner),
    TooLarge,
    Failed(MachineError),
}

/// The result of [`NewSample::finish`].
pub struct Sampled {
    pub sample: Sample,
    /// An operator has requested the sample, so it has the large states, too.
    pub is_requested: bool,
    /// For each small state, whether it can be written and loaded again.
    pub checks: Vec<(String, Result<(), MachineError>)>,
    pub(super) too_large: Vec<String>,
}

impl NewSample {
    pub(super) fn new(first: Index, last: Index, program: u64, bytes_max: usize) -> Self {
        NewSample { sample: Sample { first, last, states: Vec::new() }, program, bytes_max, states: Vec::new() }
    }

    pub(super) fn add(&mut self, name: &str, machine: Arc<dyn Machine>) {
        // `frozen` asks the user's state machine for a cheap copy that later commands do not change.
        let (machine, captured) = match catch_panic(|| machine.frozen()) {
            Ok(Some(copy)) => (copy, Captured::Frozen),
            Ok(None) => (Arc::clone(&machine), Captured::Encoded(encode(&*machine, self.bytes_max))),
            Err(error) => (machine, Captured::Encoded(Encoded::Failed(error))),
        };
        self.states.push((name.to_owned(), machine, captured));
    }

    /// Computes the digests, and loads the small states again.
    pub fn finish(self) -> Sampled {
        let NewSample { sample, program, bytes_max, states } = self;
        let is_requested = bytes_max > SMALL_BYTES_MAX;
        let mut sampled = Sampled { sample, is_requested, checks: Vec::new(), too_large: Vec::new() };
        for (name, machine, captured) in states {
            let encoded = match captured {
                Captured::Frozen => encode(&*machine, bytes_max),
                Captured::Encoded(encoded) => encoded,
            };
            match encoded {
                Encoded::Scanned(scanner) => {
                    let (summary, bytes) = scanner.finish();
                    // `bytes` is `None` for a large state. Such a state gets a digest, but is not loaded again.
                    let check = |bytes| (name.clone(), catch_panic(|| machine.check_state(&Bytes::from(bytes))));
                    sampled.checks.extend(bytes.map(check));
                    let build = xxh3_64_with_seed(machine.type_name().as_bytes(), program);
                    sampled.sample.states.push(StateDigest { machine: name, build, digest: summary.digest });
                }
                Encoded::TooLarge => sampled.too_large.push(name),
                Encoded::Failed(error) => sampled.checks.push((name, Err(error))),
            }
        }
        sampled
    }
}

fn encode(machine: &dyn Machine, bytes_max: usize) -> Encoded {
    let mut out = LimitedWriter { scanner: Scanner::new(SMALL_BYTES_MAX), room: Some(bytes_max) };
    let written = catch_panic(|| machine.write_state(&mut out));
    match (out.room, written) {
        (None, _) => Encoded::TooLarge,
        (_, Ok(())) => Encoded::Scanned(out.scanner),
        (_, Err(error)) => Encoded::Failed(error),
    }
}

/// A writer that fails at a size limit, and so ends the encoding of a state that is too large.
struct LimitedWriter {
    scanner: Scanner,
    /// `None` once a write did not fit.
    room: Option<usize>,
}

impl io::Write for LimitedWriter {
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.room = self.room.and_then(|room| room.checked_sub(bytes.len()));
        if self.room.is_some() { self.scanner.write_all(bytes) } else { Err(io::ErrorKind::FileTooLarge.into()) }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
