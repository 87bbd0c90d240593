pub(crate) mod read_thread;
pub(crate) mod wal_thread;
