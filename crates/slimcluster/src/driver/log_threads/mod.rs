//! The threads that call the storage, so that a slow disk never delays a heartbeat.
//!
//! * `wal_thread` writes and syncs the log.
//! * `read_thread` reads the log and snapshots back.

mod read_thread;
mod wal_thread;

pub(super) use read_thread::ReadThread;
pub(super) use wal_thread::WalThread;
