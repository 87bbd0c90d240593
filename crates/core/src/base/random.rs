//! The seeded random generator of the core.

use std::time::Duration;

use rand::{Rng as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;

/// A small, fast generator (xoshiro256++). A seed gives the same sequence in every version of the library.
#[derive(Clone, Debug)]
pub struct Random(Xoshiro256PlusPlus);

impl Random {
    pub fn new(rng_seed: u64) -> Self {
        Random(Xoshiro256PlusPlus::seed_from_u64(rng_seed))
    }

    /// Returns a separate generator for one part of the node. Later draws from it do not change the sequence of `self`.
    /// `concern` is any number that tells the parts apart.
    #[must_use]
    pub fn fork(&mut self, concern: u64) -> Self {
        // The factor, 2^64 divided by the golden ratio, spreads small numbers over all bits.
        Random::new(self.next() ^ concern.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    #[expect(clippy::should_implement_trait, reason = "a generator is not an iterator to its users")]
    pub fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    pub fn next_u128(&mut self) -> u128 {
        u128::from(self.next()) << 64 | u128::from(self.next())
    }

    /// Returns a uniform number in `0..bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        // Multiply-shift. The bias is below 2^-32 for every bound used here.
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a uniform number of microseconds from `low` to `high`.
    pub fn duration(&mut self, low: Duration, high: Duration) -> Duration {
        let span = high.saturating_sub(low).as_micros() as u64;
        low + Duration::from_micros(self.below(span + 1))
    }

    /// Returns true with probability `numerator / denominator`.
    pub fn chance(&mut self, numerator: u64, denominator: u64) -> bool {
        self.below(denominator) < numerator
    }

    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        if items.is_empty() { None } else { items.get(self.below(items.len() as u64) as usize) }
    }

    /// Shuffles with the Fisher-Yates algorithm.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for i in (1..items.len()).rev() {
            items.swap(i, self.below(i as u64 + 1) as usize);
        }
    }
}
