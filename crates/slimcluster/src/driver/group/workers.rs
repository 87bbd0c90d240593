//! Owns the worker threads of a node, and dispatches each output of the core (the pure Raft and SWIM logic) to one.
//!
//! There are three: the WAL thread writes the log, the read thread reads it back, and the apply thread runs the state
//! machines. Each reports its results to the event loop through the inbox.
//!
//! A *run* is a batch of log entries, a *piece* is a part of a snapshot, and a *baseline* describes the last entry that
//! a snapshot covers. The `Host` owns the state machines, and the `observer` tells the built-in services what it has
//! applied. `shared.disks` has the on-disk state machines, with further threads.

use std::io;
use std::sync::Arc;

use slimcluster_core::io::Output;
use slimcluster_core::io::write_queue;
use slimcluster_core::machine::{CommandStatus, Doubts, Host, Machine};
use slimcluster_core::{CommandId, Durability, LogTime};
use tokio::sync::oneshot;

use super::apply_thread::{ApplyThread, Job};
use crate::driver::hooks::ApplyObserver;
use crate::driver::log_threads::{ReadThread, WalThread};
use crate::driver::shared::Shared;
use crate::storage::{SnapshotStore, StorageReader, StorageWriter};

/// An open storage.
pub(in crate::driver) struct Store {
    pub writer: Box<dyn StorageWriter>,
    pub reader: Arc<dyn StorageReader>,
    pub snapshots: Arc<dyn SnapshotStore>,
    pub description: String,
    pub durability: Durability,
}

/// The threads of a node with consensus.
pub(in crate::driver) struct Workers<O> {
    wal: WalThread,
    read: ReadThread,
    apply: ApplyThread<O>,
    reader: Arc<dyn StorageReader>,
    snapshots: Arc<dyn SnapshotStore>,
    description: String,
    shared: Arc<Shared>,
}

impl<O: ApplyObserver> Workers<O> {
    pub fn start(store: Store, host: Host, observer: O, shared: &Arc<Shared>) -> io::Result<Self> {
        let Store { writer, reader, snapshots, description, durability } = store;
        let name = &shared.settings.node_name;
        let workers = Workers {
            wal: WalThread::start(name, writer, Arc::clone(shared))?,
            read: ReadThread::start(name, Arc::clone(&reader), Arc::clone(&snapshots), Arc::clone(shared))?,
            apply: ApplyThread::start(name, host, observer, Arc::clone(shared))?,
            reader,
            snapshots,
            description,
            shared: Arc::clone(shared),
        };
        // On-disk state machines keep their files in the same data directory, and must be able to wake the apply
        // thread.
        shared.disks.start(workers.snapshots.folder(), durability, workers.apply.waker());
        shared.disks.backlogs().set_log(Some(workers.reader()));
        Ok(workers)
    }

    /// Returns the output if it is for none of the threads.
    pub fn carry_out(&self, output: Output) -> Option<Output> {
        match output {
            Output::Write(write) => self.wal.send(write_queue::Job::Write(write)),
            Output::RememberPeers(peers) => self.wal.send(write_queue::Job::RememberPeers(peers)),
            // A restart will begin with this snapshot.
            Output::KeepSnapshot(baseline) => self.wal.send(write_queue::Job::KeepSnapshot(baseline)),
            // The node has its data again from its peers, so the damaged files can be moved aside.
            Output::GiveUpDamaged => self.wal.send(write_queue::Job::GiveUpDamaged),
            Output::RefuseRestore => self.refuse_restore(),
            Output::FreeLog(baseline) => self.wal.send(write_queue::Job::FreeLog(baseline)),
            // Read these entries back from the log.
            Output::Fetch { group, first, last, bytes_max } => self.read.fetch(group, first, last, bytes_max),
            Output::ReadPiece { to, index, piece } => self.read.read_piece(to, index, piece),
            Output::Restore(baseline) => self.apply.send(Job::Restore(baseline)),
            Output::Apply(runs) => self.apply.apply(runs),
            // On-disk state machines may now apply the commands up to `index`, because the log has them durably.
            Output::Durable(index) => self.shared.disks.backlogs().on_durable(index),
            // The node has taken a new id.
            Output::Renamed { node, generation } => self.apply.send(Job::ChangeOwner(node, generation)),
            // `damaged` names a stored snapshot that the new one must replace.
            Output::TakeSnapshot { damaged } => self.apply.send(Job::TakeSnapshot { damaged }),
            // Store a piece of another node's snapshot.
            Output::Receive { index, piece } => self.apply.send(Job::Receive(index, piece)),
            output => return Some(output),
        }
        None
    }

    /// As an exception, the event loop waits for the disk here. The program may exit as soon as it sees the failure,
    /// and this node has no heartbeats to send.
    fn refuse_restore(&self) {
        if let Some(Err(error)) = self.shared.settings.data_directory.as_deref().map(slimcluster_wal::staging::refuse) {
            crate::log!(ERROR, "do not restart this restored node, because it could not store its refusal: {error}");
        }
    }

    pub fn register(&self, name: String, machine: Box<dyn Machine>) {
        self.apply.send(Job::Register(name, machine));
    }

    pub fn command_status(&self, id: CommandId, answer: oneshot::Sender<CommandStatus>) {
        self.apply.send(Job::CommandStatus(id, answer));
    }

    /// Asks for the digests of all states at this log time, to compare the replicas.
    pub fn request_sample(&self, at: Option<LogTime>, answer: oneshot::Sender<LogTime>) {
        self.apply.send(Job::Sample(at, answer));
    }

    pub fn set_doubts(&self, doubts: Doubts) {
        self.apply.send(Job::Doubts(doubts));
    }

    pub fn reader(&self) -> Arc<dyn StorageReader> {
        Arc::clone(&self.reader)
    }

    pub fn snapshots(&self) -> Arc<dyn SnapshotStore> {
        Arc::clone(&self.snapshots)
    }

    /// Ends the threads. Returns the description of the storage if its disk does not answer.
    pub fn end(self) -> Option<String> {
        // This only signals the threads, so that they end while the others do. `join` below waits for them.
        self.shared.disks.stop();
        // False if the WAL thread hangs, and so still holds the storage.
        let is_free = self.wal.end();
        self.apply.end();
        self.shared.disks.join();
        (!is_free).then_some(self.description)
    }
}
