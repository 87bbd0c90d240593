//! The thread that reads the log and snapshots back. It does nothing else, so that a read never waits for a sync.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};

use slimcluster_core::io::Input;
use slimcluster_core::storage::Fetched;
use slimcluster_core::{GroupId, Index, NodeId};

use crate::driver::shared::Shared;
use crate::driver::threads::spawn_for_storage;
use crate::log;
use crate::storage::{SnapshotStore, StorageReader};

/// Dropping this value ends the thread after all queued reads.
pub(in crate::driver) struct ReadThread {
    // This queue needs no limit, because the core requests only a few reads at a time.
    wanted: Sender<Wanted>,
}

enum Wanted {
    /// The arguments of [`StorageReader::fetch`].
    Runs { group: GroupId, first: Index, last: Index, bytes_max: usize },
    /// A piece of a snapshot for a peer.
    Piece { to: NodeId, index: Index, piece: u64 },
}

impl ReadThread {
    pub fn start(
        node_name: &str,
        reader: Arc<dyn StorageReader>,
        snapshots: Arc<dyn SnapshotStore>,
        shared: Arc<Shared>,
    ) -> io::Result<Self> {
        let (wanted, waiting) = mpsc::channel();
        let answers = Arc::clone(&shared);
        spawn_for_storage(format!("read-{node_name}"), shared, move || {
            for wanted in waiting {
                answers.inbox.report(match wanted {
                    Wanted::Runs { group, first, last, bytes_max } => {
                        let fetched = reader.fetch(group, first, last, bytes_max).unwrap_or_else(|error| {
                            let node = &answers.settings.node_name;
                            log!(ERROR, node, "entries {first} to {last} cannot be read back: {error}");
                            // An empty answer tells the core that nothing could be read.
                            Fetched { group, first, runs: Vec::new() }
                        });
                        Input::Fetched(fetched)
                    }
                    Wanted::Piece { to, index, piece } => {
                        let opened = snapshots.open(index);
                        let read = opened.and_then(|snapshot| Ok((snapshot.read(piece)?, snapshot.pieces()?)));
                        Input::PieceRead { to, index, piece, read }
                    }
                });
            }
        })?;
        Ok(ReadThread { wanted })
    }

    pub fn fetch(&self, group: GroupId, first: Index, last: Index, bytes_max: usize) {
        self.want(Wanted::Runs { group, first, last, bytes_max });
    }

    pub fn read_piece(&self, to: NodeId, index: Index, piece: u64) {
        self.want(Wanted::Piece { to, index, piece });
    }

    fn want(&self, wanted: Wanted) {
        // The send fails only if the storage panicked, which the thread has already reported.
        let _ = self.wanted.send(wanted);
    }
}
