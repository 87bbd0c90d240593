//! The writers of one process, as a plain value.
//!
//! A connection needs the *write lock* of its process, and the process needs the *write token* of the cluster. A commit
//! releases the lock at once, and is *pending* until the log has decided it. The next writer builds on it meanwhile.
//!
//! Reading order: `write_lock`, `token`, `restraint`, `pending`, `outgoing`, `in_flight`, `writers` (joins them).

mod in_flight;
mod outgoing;
mod pending;
mod restraint;
#[cfg(test)]
mod tests;
mod token;
mod write_lock;
#[allow(clippy::module_inception)]
mod writers;

pub(crate) use pending::Tip;
pub use write_lock::LockTimes;
pub(crate) use write_lock::{Claim, LockId};
pub(crate) use writers::{Verdict, Writers};

/// The callers that must be woken, each with its result.
type Answers = Vec<(crate::answer::Answer, crate::answer::Outcome)>;
