//! Locks and semaphores.
//!
//! * `lock` has the handles of the application. A process holds such a lock as long as it lives and wants it.
//! * `task_lock` acquires and keeps the locks behind `Cluster::run_on_one`.
//! * `on_loop` passes their requests to the core, and turns its lock events into grants (leases).
//! * `clients` has the client locks, which HTTP clients hold for a time. They are plain commands.
//! * `state` is what the handles share.
//!
//! # The path of a lock request
//!
//! The folder `coordination` is in the crate `slimcluster-core`.
//!
//! 1. `locks/lock.rs` puts a request into `driver/inbox.rs`. `services/dispatch.rs` passes it to `locks/on_loop.rs`,
//!    which remembers the caller and gives the core an input.
//! 2. `coordination/holder.rs` records the request as a *waiter* and creates a command. `coordination/client.rs`
//!    submits it like any other command; see `core/src/group/mod.rs`.
//! 3. On every node, `coordination/state.rs` applies the command. `core/src/coordination/locks.rs` adds the waiter to
//!    the lock's queue, and chooses which waiter gets the lock next.
//! 4. After each step of applying, `coordination/observer.rs` finds the locks of this process, and tells the `Holder`.
//! 5. The `Holder` reports that the lock is granted. `locks/on_loop.rs` wakes the caller with a `Hold`
//!    (`services/hold.rs`).
//! 6. The `Holder` keeps renewing the *presence*: the record in the log that this process is alive. Each renewal
//!    extends the time for which the `Hold` is valid (`services/grant.rs`).
//!
//! A request for a client lock goes from `api/locks.rs` to `locks/clients.rs`. `coordination/client_locks.rs` applies
//! its commands.

#[cfg(feature = "http")]
mod clients;
mod lock;
mod on_loop;
mod state;
mod task_lock;

#[cfg(feature = "http")]
pub(crate) use clients::{ClientAnswer, HeldLock};
#[cfg(feature = "http")]
pub(crate) use lock::NAME_BYTES_MAX;
pub use lock::{Guard, Holder, Lock, LockError};
pub(super) use on_loop::LocksOnLoop;
#[cfg(feature = "testing")]
pub(super) use on_loop::Request;
pub(super) use state::LockState;
