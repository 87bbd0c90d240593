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
//! The *revision* counts the writes to the store. A *compaction* discards the history before a revision: new watchers
//! cannot start below `space.compacted`, and a little later the events below `space.floor` are freed. A *progress
//! notification* has no events, and tells the client the revision up to which it has all of them. A *tick* is the timer
//! for these notifications. A `Budget` limits the bytes that one poll reads.
//!
//! Reading order: `watcher`, `stream` (the watchers of one call), `notifier`.

mod notifier;
mod stream;
mod watcher;

pub use notifier::Notifier;
pub use stream::WatchStream;
