//! The phase in which a world is. [`crate::run::phases`] decides when the next one begins.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Faults and load.
    Faults,
    /// A majority is healthy and has the load. The rest is permanently broken.
    Majority,
    /// Load without faults.
    Healed,
    /// No load. The run waits until all nodes work.
    Settling,
    /// No load for a minute.
    Quiet,
    /// All machines have lost power and start again.
    Restarted,
    Done,
}
