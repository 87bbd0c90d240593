//! The built-in key-value store.
//!
//! * `kv` has the handles that read and write. A write is one command of the built-in state machine.
//! * `watch` is the handle that follows changes; `watchers` is the one task that wakes all watches of a node.
//! * `revisions` reads the keys for both, and gives the revisions a new base after a recovery.
//! * `state` is what the handles share; `on_loop` reports that the keys are full.

mod kv;
mod on_loop;
mod revisions;
mod state;
mod watch;
mod watchers;

pub use kv::{Entry, Kv, Write, WriteError};
#[cfg(feature = "http")]
pub(crate) use kv::{KEY_BYTES_MAX, Page, VALUES_BYTES_MAX};
pub(super) use on_loop::KeysOnLoop;
pub(super) use state::KeyState;
pub use watch::{Change, Watch};
