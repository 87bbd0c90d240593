//! The logic of etcd's watches, without I/O.
//!
//! A client opens a *stream* (one Watch call), and creates any number of *watchers* on it, each for a key or a key
//! range. A watcher is only a position in the store's history. It reads events from there when its client is ready for
//! them, so a slow client needs no buffer.
//!
//! A watcher is in one of two states:
//!
//! * *Ready*: it may lack events, and waits in its stream for its turn to read the history.
//! * *Waiting*: it has all events. It is registered in the node's `notifier`, and costs no work until one of its keys
//!   changes.
//!
//! Reading order: `watcher`, `stream` (the watchers of one call), `notifier`.

mod notifier;
mod stream;
mod watcher;

pub use notifier::Notifier;
pub use stream::WatchStream;
