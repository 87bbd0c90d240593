//! `Cluster::replicate_on_disk`, which attaches an on-disk state machine to a node.
//!
//! It starts the machine's runner, registers the machine with the apply thread, and makes the node answer its peers
//! about images and digests.
//!
//! The *apply thread* takes the committed commands from the log. For this machine, it only puts them into a queue, the
//! *backlog*. On another thread, the core's `Replica` applies them from there. A *digest* is a hash of the
//! changes, with which the nodes detect diverging replicas.

use std::sync::Arc;

use slimcluster_core::machine::ReadableCommands;
use slimcluster_core::machine::disk::{Backlog, Deferred, Listing, Replica};
use slimcluster_wal::MachineFiles;
use tokio::runtime::Handle;

use super::erased::Erased;
use super::transfer::Peers;
use super::{DiskStateMachine, OnDisk, comparison, transfer};
use crate::base::spawn::boxed;
use crate::driver::{Attached, DiskRunner, Request};
use crate::replicated::Attachment;
use crate::services::RuntimeWatch;
use crate::{Cluster, ReplicateError};

/// # State on disk
impl Cluster {
    /// Attaches a state machine on disk. All nodes that use the same name share its state. Its files are in the data
    /// directory. A node with [`Memory`](crate::Memory) keeps them in a temporary folder.
    ///
    /// Returns immediately, like [`Cluster::replicate`]. The tasks that talk to other nodes run on the caller's tokio
    /// runtime.
    ///
    /// # Errors
    /// The node has no consensus or is stopping, or the name is in use. A name has 1 to 40 of the characters `a-z`,
    /// `0-9`, `-` and `_`. Nothing changed.
    pub async fn replicate_on_disk<M: DiskStateMachine>(
        &self,
        name: impl Into<String>,
        machine: M,
    ) -> Result<OnDisk<M>, ReplicateError> {
        let name = name.into();
        let handle = attach(self, &name, machine, None, Handle::current())?;
        // Reports a problem if the tokio runtime ends, on which this machine would fetch its state.
        let watch = RuntimeWatch::new(self, format!("the exchange of {name:?} with the other nodes"));
        let cluster = self.unowned();
        tokio::spawn(boxed(async move {
            cluster.stopped().await;
            watch.end();
        }));
        Ok(handle)
    }
}

/// The additions of a machine that the catalog may list.
pub(super) struct Listable<M> {
    pub backlog: Arc<Backlog>,
    pub close_for_removal: fn(&mut M),
}

/// Marks the name of such a machine as attached.
struct ListableName;

/// The machine fetches its images on `runtime`.
pub(super) fn attach<M: DiskStateMachine>(
    cluster: &Cluster,
    name: &str,
    machine: M,
    listable: Option<Listable<M>>,
    runtime: Handle,
) -> Result<OnDisk<M>, ReplicateError> {
    let shared = cluster.shared();
    let files = checked_files(cluster, name)?;
    let reader = machine.reader();
    // The version of the library that executes the commands, such as SQLite. It must be equal on all nodes.
    let engine = machine.engine();
    let mut variants = machine.variants();
    // The check whether all nodes can read a command finds its variant by binary search.
    variants.sort_unstable();
    // The node announces this in the log: the commands that its build can decode. `codecs` would list codecs of the
    // application, but an on-disk machine always uses MessagePack.
    let readable = ReadableCommands { version: M::VERSION, variants, codecs: Vec::new() };
    // The log stores the engine's name as one more variant, so it counts toward the limits. A leading space tells
    // it from a real variant.
    let with_engine = [&readable.variants[..], &[format!(" {engine}")]].concat();
    if !(ReadableCommands { variants: with_engine, ..ReadableCommands::default() }).is_allowed() {
        return Err(refused(name, "it has more than 999 kinds of commands, or a name of more than 255 bytes"));
    }
    let (backlog, close_for_removal) = listable.map(|it| (it.backlog, it.close_for_removal)).unzip();
    let mut attached = shared.attached();
    // A removed machine may still be deleting its files. Its successor has a backlog of its own.
    let is_in_use = match &backlog {
        Some(_) => attached.get(name).is_some_and(|known| !known.machine.is::<ListableName>()),
        None => attached.contains_key(name) || shared.disks().backlogs().get(name).is_some(),
    };
    let runner = if is_in_use { None } else { DiskRunner::new(shared, name, files.clone(), backlog) };
    let runner = runner.ok_or_else(|| name_in_use(name))?;
    let is_ordinary = matches!(runner.backlog.listing(), Listing::Never | Listing::Unlisted | Listing::Ordinary(_));
    if is_ordinary {
        // A program that attaches a machine only after a read or a write would hang in that call at its next start;
        // see `late_attach.rs`.
        let is_on_disk = true;
        shared.warn_if_attached_late(name, is_on_disk);
    }
    shared.disks().answering.call_once(|| {
        transfer::answer(cluster);
        comparison::listen(cluster);
    });
    // The buffer of the machine's recent events, for its subscribers.
    let journal = Arc::default();
    // `Erased` hides the types of the machine from the core. The nonce is a random number that tells this process's
    // copies of the state from those of others.
    let erased = Erased::new(machine, files, Arc::clone(&runner.is_stopping)).listable(close_for_removal);
    let replica =
        Replica::new(Box::new(erased), Arc::clone(&runner.backlog), Arc::clone(&journal), transfer::nonce(cluster));
    let peers = Box::new(Peers::new(cluster, runtime, M::similar_file));
    let started = runner.start(shared, replica, peers);
    started.map_err(|error| refused(name, format!("its thread cannot be started: {error}")))?;
    if is_ordinary {
        // The apply thread gets only a proxy, which queues each command for the machine's runner.
        let deferred = Box::new(Deferred::new(Arc::clone(&runner.backlog), readable, &engine));
        let request = Request::Register { name: name.to_owned(), machine: deferred };
        shared.inbox().push(request).map_err(|_| ReplicateError::ShuttingDown)?;
    }
    if !runner.is_removed() {
        // Reserve the name. Unlike a machine in memory, this one cannot be attached twice, so no value is kept.
        let machine = if close_for_removal.is_some() { Box::new(ListableName) as _ } else { Box::new(()) as _ };
        attached.insert(name.to_owned(), Attached { machine, wakers: Arc::clone(&runner.wakers) });
    }
    drop(attached);
    // The untyped part of the handle, which it shares with the handles of machines in memory.
    let mut attachment = Attachment::new(cluster.clone(), name, Arc::clone(&runner.wakers), journal);
    attachment.listable = close_for_removal.map(|_| Arc::clone(&runner));
    Ok(OnDisk::new(attachment, runner, reader))
}

/// Fails if this node cannot keep a machine with this name on disk.
pub(super) fn checked_files(cluster: &Cluster, name: &str) -> Result<MachineFiles, ReplicateError> {
    if !cluster.has_consensus() {
        return Err(ReplicateError::NoConsensus);
    }
    cluster.shared().disks().files(name, cluster.node_id()).map_err(|reason| refused(name, reason))
}

pub(super) fn name_in_use(name: &str) -> ReplicateError {
    refused(name, "the name is in use: attach each machine once, and clone its handle")
}

fn refused(name: &str, reason: impl Into<String>) -> ReplicateError {
    ReplicateError::OnDisk { name: name.to_owned(), reason: reason.into() }
}
