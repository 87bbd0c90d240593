//! The decisions of watches, without I/O.
//!
//! A watcher is a position in the history. It gets events only when its client reads, so a slow client has no queue. A
//! watcher that has all events waits in the `notifier` of the node, and costs nothing until one of its keys changes.
//!
//! Reading order: `watcher`, `stream` (the watchers of one call), `notifier`.

mod notifier;
mod stream;
mod watcher;

pub use notifier::Notifier;
pub use stream::WatchStream;
