//! The work of the Raft group outside the event loop. A node without consensus has none.
//!
//! * `workers` owns the threads, and gives each output of the core to the right one.
//! * `apply_thread` runs the state machines, and writes their snapshots.
//! * `traced` gives each command a span for log lines, and tells `wakers` of each change.

mod apply_thread;
mod traced;
mod wakers;
mod workers;

pub(crate) use traced::Traced;
pub(crate) use wakers::Wakers;
pub(super) use workers::{Store, Workers};
