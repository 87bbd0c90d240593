//! The threads that do the blocking I/O of the Raft log, so that a slow disk never delays a heartbeat.
//!
//! * `wal_thread` appends to the write-ahead log (WAL), and fsyncs it.
//! * `read_thread` reads log entries and snapshots back, for example for a follower that is behind.

mod read_thread;
mod wal_thread;

pub(super) use read_thread::ReadThread;
pub(super) use wal_thread::WalThread;
