//! The thread that reads log entries and snapshots from the storage, for example for a follower that is behind.
//!
//! It does nothing else, so that a read never waits for an fsync. Each result goes to the event loop through the inbox.
//!
//! The *core* is the pure Raft logic on the event loop, which asks for these reads. A snapshot is read in numbered
//! *pieces*.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};

use slimcluster_core::io::Input;
use slimcluster_core::log::storage::Fetched;
use slimcluster_core::{GroupId, Index, NodeId};

use crate::driver::shared::Shared;
use crate::driver::threads::spawn_for_storage;
use crate::log;
use crate::storage::{SnapshotStore, StorageReader};

/// Dropping this value ends the thread after all queued reads.
pub(in crate::driver) struct ReadThread {
    // This queue needs no limit, because the core requests only a few reads at a time.
    jobs: Sender<ReadJob>,
}

enum ReadJob {
    /// Read log entries, with [`StorageReader::fetch`]. A *run* is a sequence of consecutive entries.
    Runs { group: GroupId, first: Index, last: Index, bytes_max: usize },
    /// Read one piece of the snapshot at `index`, for the peer `to`.
    Piece { to: NodeId, index: Index, piece: u64 },
}

impl ReadThread {
    pub fn start(
        node_name: &str,
        reader: Arc<dyn StorageReader>,
        snapshots: Arc<dyn SnapshotStore>,
        shared: Arc<Shared>,
    ) -> io::Result<Self> {
        let (jobs, waiting) = mpsc::channel();
        let answers = Arc::clone(&shared);
        spawn_for_storage(format!("read-{node_name}"), shared, move || {
            for job in waiting {
                answers.inbox.report(match job {
                    ReadJob::Runs { group, first, last, bytes_max } => {
                        let fetched = reader.fetch(group, first, last, bytes_max).unwrap_or_else(|error| {
                            let node = &answers.settings.node_name;
                            log!(
                                ERROR,
                                node,
                                "entries {first} to {last} cannot be read back: {error}; check this node's disk"
                            );
                            // An empty answer tells the core that nothing could be read.
                            Fetched { group, first, runs: Vec::new() }
                        });
                        Input::Fetched(fetched)
                    }
                    ReadJob::Piece { to, index, piece } => {
                        let opened = snapshots.open(index);
                        // The bytes of this piece, and the number of all pieces.
                        let read = opened.and_then(|snapshot| Ok((snapshot.read(piece)?, snapshot.pieces()?)));
                        Input::PieceRead { to, index, piece, read }
                    }
                });
            }
        })?;
        Ok(ReadThread { jobs })
    }

    pub fn fetch(&self, group: GroupId, first: Index, last: Index, bytes_max: usize) {
        self.send_job(ReadJob::Runs { group, first, last, bytes_max });
    }

    pub fn read_piece(&self, to: NodeId, index: Index, piece: u64) {
        self.send_job(ReadJob::Piece { to, index, piece });
    }

    fn send_job(&self, job: ReadJob) {
        // The send fails only if the storage panicked, which the thread has already reported.
        let _ = self.jobs.send(job);
    }
}
