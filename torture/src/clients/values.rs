//! Unique values, and the keys that are in use.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use fastrand::Rng;
use torture_node::Key;

/// Few keys are in use at a time, so most calls conflict.
const KEYS_IN_USE: Key = 4;
/// A new key replaces the oldest one after this many values, so lists and searches stay short.
const VALUES_PER_KEY: u32 = 128;

static NEXT: AtomicU32 = AtomicU32::new(0);

pub fn new_value() -> u32 {
    NEXT.fetch_add(1, Relaxed)
}

pub fn random_key(rng: &mut Rng) -> Key {
    all_keys().end - rng.u32(1..=KEYS_IN_USE)
}

pub fn all_keys() -> Range<Key> {
    0..NEXT.load(Relaxed) / VALUES_PER_KEY + KEYS_IN_USE
}
