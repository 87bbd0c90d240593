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

use super::loadability::Load;
use super::reproduction::{Doubt, Reproduced};
use crate::machine::encoding::codec::{encode_message_pack, read_plain_message_pack};
use crate::machine::encoding::nesting::count_compact_forms;
use crate::machine::encoding::scan::Scanner;
use crate::machine::host::snapshot::WrittenState;
use crate::machine::typed::typed::catch_panic;
use crate::machine::typed::typed::{Machine, MachineError};
use crate::{Index, MachineId};

/// A larger state is sampled only on request, because all nodes pause at the same log entry while they encode it.
/// This is also the most that a periodic sample encodes during that pause, for all machines together.
pub const SMALL_BYTES_MAX: usize = 4 << 20;

/// Nodes send this to each other, so only additive changes are allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The states are the same after each entry from `first` through `last`.
    pub first: Index,
    pub last: Index,
    pub states: Vec<StateDigest>,
    /// The machines whose checks are switched off.
    #[serde(skip)]
    pub unchecked: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateDigest {
    pub machine: String,
    /// A hash of the program and of the machine's type. Another build may encode the same state differently, for
    /// example with a new field.
    pub build: u64,
    /// Ignores the order within sequences.
    pub digest: u64,
    /// Keeps that order. A large state has none.
    #[serde(default)]
    pub ordered: Option<u64>,
    #[serde(default)]
    pub reproduced: Reproduced,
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
    /// Already has the digests of the unchanged states.
    pub(in crate::machine) sample: Sample,
    /// Tells this build of the application from others.
    program: u64,
    /// A state with a longer encoding is left out. Only a sample that an operator has requested exceeds
    /// [`SMALL_BYTES_MAX`].
    bytes_max: usize,
    /// The part of `bytes_max` that may still be encoded while commands wait.
    room: usize,
    states: Vec<(SampledMachine, Captured)>,
}

pub(in crate::machine) struct SampledMachine {
    pub(in crate::machine) id: MachineId,
    pub(in crate::machine) name: String,
    pub(in crate::machine) machine: Arc<dyn Machine>,
    pub(in crate::machine) doubt: Option<Doubt>,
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
    /// With the number of compact forms.
    Scanned(Scanner, u64),
    TooLarge,
    Failed(MachineError),
}

/// The result of [`NewSample::finish`].
pub struct Sampled {
    pub sample: Sample,
    /// An operator has requested the sample, so it has the large states, too.
    pub is_requested: bool,
    /// For each small state that was encoded, whether it can be written and loaded again.
    pub(in crate::machine) checks: Vec<(String, Load)>,
    /// The machines that were encoded, with their digests if that has succeeded.
    pub(in crate::machine) encoded: Vec<(MachineId, Option<StateDigest>)>,
    pub(in crate::machine) too_large: Vec<MachineId>,
}

impl NewSample {
    pub(in crate::machine) fn new(first: Index, last: Index, program: u64, bytes_max: usize) -> Self {
        let sample = Sample { first, last, ..Sample::default() };
        NewSample { sample, program, bytes_max, room: bytes_max, states: Vec::new() }
    }

    /// Returns false if the earlier states have left no room for this one. `expected_bytes` is the room that the state
    /// has taken in its last attempt, and is updated.
    pub(in crate::machine) fn add(&mut self, mut state: SampledMachine, expected_bytes: &mut usize) -> bool {
        let has_all_room = self.room == self.bytes_max;
        // `frozen` asks the user's state machine for a cheap copy that later commands do not change.
        let captured = match catch_panic(|| state.machine.frozen()) {
            Ok(Some(copy)) => {
                state.machine = copy;
                Captured::Frozen
            }
            Ok(None) if !has_all_room && *expected_bytes >= self.room => return false,
            Ok(None) => {
                let (encoded, bytes) = encode(&*state.machine, self.room);
                self.room -= bytes;
                *expected_bytes = bytes;
                if !has_all_room && matches!(encoded, Encoded::TooLarge) {
                    return false;
                }
                Captured::Encoded(encoded)
            }
            Err(error) => Captured::Encoded(Encoded::Failed(error)),
        };
        self.states.push((state, captured));
        true
    }

    /// Computes the digests, and loads the small states again.
    pub fn finish(self) -> Sampled {
        let NewSample { sample, program, bytes_max, states, .. } = self;
        let is_requested = bytes_max > SMALL_BYTES_MAX;
        let mut sampled =
            Sampled { sample, is_requested, checks: Vec::new(), encoded: Vec::new(), too_large: Vec::new() };
        for (state, captured) in states {
            let encoded = match captured {
                Captured::Frozen => encode(&*state.machine, bytes_max).0,
                Captured::Encoded(encoded) => encoded,
            };
            let mut digest = None;
            match encoded {
                Encoded::Scanned(scanner, compact_forms) => {
                    digest = Some(sampled.check(&state, scanner, compact_forms, program))
                }
                Encoded::TooLarge => sampled.too_large.push(state.id),
                Encoded::Failed(error) => {
                    // An operator must not miss this machine in the comparison.
                    sampled.sample.unchecked.extend(is_requested.then(|| state.name.clone()));
                    sampled.checks.push((state.name, Load::Failed(error)));
                }
            }
            sampled.sample.states.extend(digest.clone());
            sampled.encoded.push((state.id, digest));
        }
        sampled
    }
}

impl Sampled {
    /// Records whether the state can be loaded, and returns its digests.
    fn check(&mut self, state: &SampledMachine, scanner: Scanner, compact_forms: u64, program: u64) -> StateDigest {
        let SampledMachine { name, machine, doubt, .. } = state;
        let (summary, bytes) = scanner.finish();
        let build = xxh3_64_with_seed(machine.type_name().as_bytes(), program);
        let digest = StateDigest { machine: name.clone(), build, digest: summary.digest, ..StateDigest::default() };
        // A large state is not loaded again, so its order cannot count.
        let Some(bytes) = bytes.map(Bytes::from) else { return digest };
        let check = catch_panic(|| machine.check_state(&WrittenState { state: &bytes, compact_forms }));
        let reproduced = match doubt {
            _ if check.is_err() => Reproduced::NEITHER,
            Some(doubt) => Reproduced::test(&**machine, &bytes, summary, *doubt),
            None => Reproduced::default(),
        };
        self.checks.push((name.clone(), check.into()));
        StateDigest { ordered: Some(summary.ordered), reproduced, ..digest }
    }
}

/// Also returns the part of `bytes_max` that is used up.
fn encode(machine: &dyn Machine, bytes_max: usize) -> (Encoded, usize) {
    let mut out = LimitedWriter { scanner: Scanner::new(SMALL_BYTES_MAX), room: Some(bytes_max) };
    let (written, compact_forms) = count_compact_forms(|| catch_panic(|| machine.write_state(&mut out)));
    let encoded = match (out.room, written) {
        (None, _) => Encoded::TooLarge,
        (_, Ok(())) => Encoded::Scanned(out.scanner, compact_forms),
        (_, Err(error)) => Encoded::Failed(error),
    };
    (encoded, bytes_max - out.room.unwrap_or(0))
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
