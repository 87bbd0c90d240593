//! The worker threads of the Raft group: they apply the log, and write snapshots. A node without consensus has none.
//!
//! * `workers` owns the threads, and gives each output of the core to the right one.
//! * `apply_thread` runs the state machines, and writes their snapshots. `snapshot_jobs` verifies those, while
//!   `check_memory` finds room for that.
//! * `disks` is the registry of on-disk state machines. Each has a `disk_runner` on the threads of a `pool`, and
//!   its callers wait in `disk_answers`. `batching` lets its commands accumulate while no caller waits.
//!   `returned_folder` asks for a restart when its vanished files are back.
//! * `traced` gives each command a tracing span. After each change, it uses `wakers` to wake the waiting callers.

mod apply_thread;
mod batching;
mod check_memory;
mod disk_answers;
mod disk_runner;
mod disks;
mod pool;
mod returned_folder;
mod snapshot_jobs;
mod traced;
mod wakers;
mod workers;

pub(crate) use disk_runner::{Availability, DiskRunner, Exchange};
pub(super) use disks::DiskReport;
pub(crate) use disks::Disks;
pub(crate) use traced::Traced;
pub(crate) use wakers::Wakers;
pub(super) use workers::{Store, Workers};
