//! The conformance tests for a [`Codec`]. Each function tests one *promise*, a property that this library relies on,
//! and says why it matters. The numbered rules are in `RULES.md`.
//!
//! This example encodes commands of type `u64`, and needs the crate `bytes`. To use it, attach the state machine on
//! every node with `cluster.replicate_with(name, EightBytes)`.
//!
//! ```
//! use slimcluster::{Codec, CodecError};
//!
//! /// A number as its eight bytes.
//! #[derive(Clone)]
//! struct EightBytes;
//!
//! impl Codec<u64> for EightBytes {
//!     fn id(&self) -> u8 { 128 } // 128 to 255 are for your codecs. Never change the id: the log stores it
//!     fn encode(&self, command: &u64) -> Result<bytes::Bytes, CodecError> {
//!         Ok(command.to_be_bytes().to_vec().into())
//!     }
//!     fn decode(&self, bytes: &[u8]) -> Result<u64, CodecError> {
//!         let bytes = bytes.try_into().map_err(|_| CodecError(format!("{} bytes instead of 8", bytes.len())))?;
//!         Ok(u64::from_be_bytes(bytes))
//!     }
//! }
//! slimcluster::contract::codec_tests!(EightBytes, [0, 7, u64::MAX]);
//! ```

use std::fmt::Debug;
use std::time::{Duration, Instant};

use bytes::Bytes;
use slimcluster_core::machine::{CODEC_USER_MIN, Codec};

/// A command that a test can compare and print.
pub trait Command: PartialEq + Debug + Sync {}

impl<C: PartialEq + Debug + Sync> Command for C {}

/// Every node applies the decoded command, so it must equal the submitted one.
pub fn a_command_survives<C: Command>(codec: &impl Codec<C>, samples: &[C]) {
    for sample in samples {
        assert_eq!(codec.decode(&encode(codec, sample)).as_ref(), Ok(sample));
    }
}

/// Nodes compare their data by hash, and a command that is sent again must have the same bytes (rules 16, 36).
pub fn equal_commands_have_equal_bytes<C: Command>(codec: &impl Codec<C>, samples: &[C]) {
    for sample in samples {
        let bytes = encode(codec, sample);
        // A `HashMap` has another order each time it is decoded.
        for _ in 0..REPEATS {
            assert_eq!(encode(codec, sample), bytes, "{sample:?} was encoded again");
            let decoded = codec.decode(&bytes).expect("a sample can be decoded");
            assert_eq!(encode(codec, &decoded), bytes, "{sample:?} was decoded and encoded again");
        }
    }
}

/// Commands are decoded years later, by other processes, in any order and on any thread. `other` is a second instance.
pub fn a_codec_has_no_state<C: Command, K: Codec<C>>(codec: &K, other: &K, samples: &[C]) {
    let encoded: Vec<Bytes> = samples.iter().map(|sample| encode(codec, sample)).collect();
    let read_backwards = |codec: &K| {
        for (sample, bytes) in samples.iter().zip(&encoded).rev() {
            assert_eq!(codec.decode(bytes).as_ref(), Ok(sample));
            assert_eq!(encode(codec, sample), bytes);
        }
    };
    read_backwards(other);
    std::thread::scope(|scope| {
        for _ in 0..REPEATS {
            scope.spawn(|| read_backwards(codec));
        }
    });
    assert_eq!(codec.id(), other.id());
}

/// The log names the codec of each command only by its id. The library reserves the ids below 128 (rule 36).
pub fn the_id_is_not_reserved<C: Command>(codec: &impl Codec<C>, _: &[C]) {
    assert!(codec.id() >= CODEC_USER_MIN, "the id {} is reserved: use one from {CODEC_USER_MIN} to 255", codec.id());
}

/// Wrong bytes from another node must not end this process (architecture invariant 7).
pub fn garbage_never_panics<C: Command>(codec: &impl Codec<C>, samples: &[C]) {
    for_garbage(codec, samples, |bytes| {
        let started = Instant::now();
        drop(codec.decode(bytes));
        assert!(started.elapsed() < DECODE_TIME_MAX, "decoding took {:?}", started.elapsed());
    });
}

/// A state machine that keeps a command must be able to write it into its snapshot (rule 20).
pub fn a_decoded_command_can_be_encoded<C: Command>(codec: &impl Codec<C>, samples: &[C]) {
    for_garbage(codec, samples, |bytes| {
        let Ok(command) = codec.decode(bytes) else { return };
        let encoded = encode(codec, &command);
        let again = codec.decode(&encoded).expect("an encoded command can be decoded");
        assert_eq!(encode(codec, &again), encoded, "{command:?} was decoded and encoded again");
    });
}

/// Garbage may state a huge length. Reserving memory for it can end the process (architecture invariant 8).
///
/// `peak_bytes` must call its argument, and return the maximum number of bytes that this thread held during the call.
/// This needs a global allocator that counts bytes.
pub fn garbage_costs_little_memory<C: Command>(
    codec: &impl Codec<C>,
    samples: &[C],
    peak_bytes: impl Fn(&mut dyn FnMut()) -> u64,
) {
    for_garbage(codec, samples, |bytes| {
        let peak = peak_bytes(&mut || drop(codec.decode(bytes)));
        let peak_max = PEAK_BYTES_MAX + PEAK_BYTES_PER_BYTE * bytes.len() as u64;
        assert!(peak <= peak_max, "{peak} bytes were allocated, and at most {peak_max} are allowed");
    });
}

/// A command stays in the log for years, and a cluster is upgraded node by node (rule 36). Pass `bytes` that an earlier
/// release wrote for `command`. In each release, add such a check for each kind of command.
pub fn earlier_bytes_are_read<C: Command>(codec: &impl Codec<C>, bytes: &[u8], command: C) {
    assert_eq!(codec.decode(bytes), Ok(command));
}

/// If an old release decoded a new command as a different command, the states of the nodes would differ. After an
/// error, the old node only stops applying commands (rule 20). Pass `bytes` that only a later release can read.
pub fn later_bytes_are_refused<C: Command>(codec: &impl Codec<C>, bytes: &[u8]) {
    let error = codec.decode(bytes).expect_err("the bytes of a later release must be refused");
    assert!(!error.0.is_empty(), "the error must say what is wrong");
}

fn encode<C: Command>(codec: &impl Codec<C>, command: &C) -> Bytes {
    codec.encode(command).unwrap_or_else(|error| panic!("{command:?} cannot be encoded: {error}"))
}

/// Calls `check` with bytes that no encoder wrote: samples that are cut, changed or mixed, and noise.
fn for_garbage<C: Command>(codec: &impl Codec<C>, samples: &[C], check: impl Fn(&[u8])) {
    assert!(!samples.is_empty(), "the tests of a codec need a sample of each kind of command");
    let check = |bytes: &[u8]| {
        let _shown = ShownOnPanic(bytes);
        check(bytes);
    };
    let mut random = super::random();
    let encoded: Vec<Bytes> = samples.iter().map(|sample| encode(codec, sample)).collect();
    for bytes in &encoded {
        let step = (bytes.len() / DAMAGED_POSITIONS).max(1);
        for at in (0..bytes.len()).step_by(step) {
            let (before, behind) = bytes.split_at(at);
            check(before);
            // Replace one byte: by itself with a flipped bit, and by values at the limits of signed and unsigned bytes.
            for broken in [bytes[at] ^ 1 << random.below(8), 0, 0x7f, 0x80, 0xff] {
                check(&[before, &[broken], &behind[1..]].concat());
            }
            // Insert the largest length that a decoder could read.
            check(&[before, &[0xff; 9], &[1], behind].concat());
            // Continue with the second half of a random sample.
            let other = &encoded[random.below(encoded.len() as u64) as usize];
            check(&[before, &other[other.len() / 2..]].concat());
        }
    }
    for _ in 0..RANDOM_INPUTS {
        let noise: Vec<u8> = (0..random.below(200)).map(|_| random.next() as u8).collect();
        check(&noise);
    }
}

/// Prints the garbage if the codec panics.
struct ShownOnPanic<'a>(&'a [u8]);

impl Drop for ShownOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("this happened with the bytes {:?}", self.0);
        }
    }
}

/// How often a test repeats an encoding, and how many threads decode at once.
const REPEATS: usize = 4;
/// The number of inputs that consist only of random bytes.
const RANDOM_INPUTS: usize = 2000;
/// A long sample is damaged at about this many positions, instead of at each byte.
const DAMAGED_POSITIONS: usize = 300;
const DECODE_TIME_MAX: Duration = Duration::from_secs(5);
// serde reserves up to 1 MiB for a sequence, and a few sequences may be nested.
const PEAK_BYTES_MAX: u64 = 8 << 20;
// A value may be much larger than its bytes, for example a vector of empty strings.
const PEAK_BYTES_PER_BYTE: u64 = 256;
