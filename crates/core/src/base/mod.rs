//! Small values and tools that know nothing of a protocol.
//!
//! * [`types`] has the newtypes, [`time`] the clocks, and [`timeouts`] derives the timeouts from measured delays.
//! * [`random`] and [`sorted`] keep the code deterministic.
//! * [`invariant`] reports a bug without a panic.
//! * For tests, [`mutants`] marks deliberate bugs, and [`situations`] counts rare cases.

pub mod invariant;
pub mod mutants;
pub mod random;
pub mod situations;
pub mod sorted;
pub mod time;
pub mod timeouts;
pub mod types;
