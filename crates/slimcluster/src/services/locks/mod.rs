//! Locks and semaphores.
//!
//! * `lock` has the handles of the application. A process holds such a lock as long as it lives and wants it.
//! * `share` takes and keeps the locks of shared tasks.
//! * `on_loop` passes their requests to the core, and turns its lock events into grants.
//! * `clients` has the client locks, which HTTP clients hold for a time. They are plain commands.
//! * `state` is what the handles share.

#[cfg(feature = "http")]
mod clients;
mod lock;
mod on_loop;
mod share;
mod state;

#[cfg(feature = "http")]
pub(crate) use clients::{ClientAnswer, HeldLock};
#[cfg(feature = "http")]
pub(crate) use lock::NAME_BYTES_MAX;
pub use lock::{Guard, Holder, Lock, LockError};
pub(super) use on_loop::LocksOnLoop;
#[cfg(feature = "testing")]
pub(super) use on_loop::Request;
pub(super) use state::LockState;
