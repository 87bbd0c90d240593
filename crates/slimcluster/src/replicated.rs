//! The handle of a replicated state machine.

use std::cell::Cell;
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::Duration;

use slimcluster_core::format::LogFormat;
use slimcluster_core::machine::{CODEC_JSON, Codec, Typed};
use slimcluster_core::node::ProposalOptions;
use slimcluster_core::node::io::{self, CommandKind, Outcome};
use slimcluster_core::{CommandId, Index, MachineId};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::StateMachine;
use crate::cluster::Cluster;
use crate::driver::{Request, Shared};
use crate::error::{ReadError, Refused, SubmitError};

/// State that all nodes share. Clones are cheap, and every method works on every node, leader or not.
///
/// ```no_run
/// # use slimcluster::prelude::*;
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Total(u64);
/// # impl StateMachine for Total {
/// #     type Command = u64;
/// #     type Reply = u64;
/// #     fn apply(&mut self, _: &ApplyContext, amount: u64) -> u64 {
/// #         self.0 += amount;
/// #         self.0
/// #     }
/// # }
/// # async fn example(cluster: Cluster) -> slimcluster::Result<()> {
/// let total = cluster.replicate::<Total>("total").await?;
/// match total.submit(5).await {
///     Ok(sum) => println!("the total is {sum}"),
///     Err(SubmitError::NotCommitted(why)) => println!("not applied, so it is safe to submit again: {why}"),
///     Err(SubmitError::Unknown { id }) => println!("the total is {}", total.resubmit(id).await?),
///     Err(error) => return Err(error.into()),
/// }
/// let latest = total.read(|total| total.0).await?;
/// # Ok(())
/// # }
/// ```
pub struct Replicated<S: StateMachine> {
    pub(crate) cluster: Cluster,
    name: Arc<str>,
    id: Arc<OnceLock<MachineId>>,
    machine: Typed<S>,
    codec: CommandCodec<S>,
}

/// The codec with which a handle submits its commands.
pub(crate) enum CommandCodec<S: StateMachine> {
    Library(u8),
    Own(Arc<dyn Codec<S::Command>>),
}

impl<S: StateMachine> Replicated<S> {
    pub(crate) fn new(cluster: Cluster, name: String, machine: Typed<S>, codec: CommandCodec<S>) -> Self {
        Replicated { cluster, name: name.into(), id: Arc::default(), machine, codec }
    }

    /// The name that was passed to [`Cluster::replicate`].
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The node that this state machine is attached to.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Applies `command` exactly once on every node. Returns the reply. A dropped future does not cancel the command.
    ///
    /// # Errors
    /// [`SubmitError`] says whether the command may have been applied. If that is unknown, [`Replicated::resubmit`]
    /// finds out.
    pub async fn submit(&self, command: S::Command) -> Result<S::Reply, SubmitError> {
        let span = tracing::debug_span!("submit", machine = &*self.name, command = tracing::field::Empty);
        let machine = self.known_id().await?;
        let (answer, outcome) = oneshot::channel();
        span.in_scope(|| {
            let inbox = &self.cluster.shared().inbox;
            self.encoded(machine, command, |kind, bytes| inbox.submit(kind, bytes, answer))?
                .map_err(|refusal| self.refused(refusal.into()))
        })?;
        let outcome = outcome.await.or(Err(SubmitError::NodeStopped))?;
        if let Outcome::Committed { id, .. } | Outcome::Unknown { id } = &outcome {
            span.record("command", tracing::field::display(id));
        }
        self.reply(outcome)
    }

    /// Encodes and checks a command, and lends its bytes to `take`.
    pub(crate) fn encoded<T>(
        &self,
        machine: MachineId,
        command: S::Command,
        take: impl FnOnce(CommandKind, &mut Vec<u8>) -> T,
    ) -> Result<T, Refused> {
        let version = S::since(&command);
        if version > S::VERSION {
            let reason = format!("`since` returns {version}, and VERSION is only {}: raise VERSION", S::VERSION);
            return Err(Refused::Codec(reason));
        }
        let mut bytes = SCRATCH.take();
        self.codec.encode(&command, &mut bytes)?;
        let bytes_max = ProposalOptions::default().command_bytes_max;
        if bytes.len() > bytes_max {
            return Err(self.refused(io::Refused::TooLarge { bytes: bytes.len(), bytes_max }));
        }
        let taken = take(CommandKind { machine, codec: self.codec.id(), version }, &mut bytes);
        if bytes.capacity() <= SCRATCH_BYTES_MAX {
            bytes.clear();
            SCRATCH.set(bytes);
        }
        Ok(taken)
    }

    pub(crate) async fn known_id(&self) -> Result<MachineId, Refused> {
        if let Some(id) = self.id.get() {
            return Ok(*id);
        }
        let shared = self.cluster.shared();
        // The box keeps this rare wait out of every caller's future.
        let id = Box::pin(self.machine_id(shared, Instant::now() + shared.settings.request_timeout)).await;
        id.map_err(|refused| self.refused(refused))
    }

    pub(crate) fn refused(&self, refused: io::Refused) -> Refused {
        Refused::new(refused, self.cluster.shared())
    }

    /// Returns the outcome of a command after [`SubmitError::Unknown`]. Applies the command first if necessary.
    ///
    /// Only the node that submitted the command can do this. Call it at once, because the node forgets the command
    /// after two minutes or 65,536 later commands. It also forgets it if new commands need the memory (64 MiB).
    ///
    /// # Errors
    /// Like [`Replicated::submit`], or [`SubmitError::Forgotten`].
    pub async fn resubmit(&self, id: CommandId) -> Result<S::Reply, SubmitError> {
        let (answer, outcome) = oneshot::channel();
        // If the node cannot take the request, the outcome stays unknown.
        let pushed = self.cluster.shared().inbox.push(Request::Resubmit { id, answer });
        pushed.map_err(|_| SubmitError::Unknown { id })?;
        self.reply(outcome.await.or(Err(SubmitError::NodeStopped))?)
    }

    pub(crate) fn reply(&self, outcome: Outcome) -> Result<S::Reply, SubmitError> {
        match outcome {
            Outcome::Committed { reply, .. } => {
                (S::ENCODING.decode_reply)(&reply).map_err(|error| SubmitError::Reply(error.to_string()))
            }
            Outcome::NotCommitted(refused) => Err(self.refused(refused).into()),
            Outcome::Unknown { id } => Err(self.halted(id).unwrap_or(SubmitError::Unknown { id })),
            Outcome::Forgotten { id } => Err(self.halted(id).unwrap_or(SubmitError::Forgotten { id })),
        }
    }

    fn halted(&self, id: CommandId) -> Option<SubmitError> {
        let reason = self.cluster.shared().applied.borrow().halted.as_ref()?.to_string();
        Some(SubmitError::Halted { id, reason })
    }

    /// Waits until the machine is attached and has its state. Commands carry its id instead of its name. A log entry
    /// assigns the id once the cluster has formed.
    pub(crate) async fn machine_id(&self, shared: &Shared, deadline: Instant) -> Result<MachineId, io::Refused> {
        if let Some(id) = shared.machines.borrow().get(&*self.name) {
            return Ok(*self.id.get_or_init(|| *id));
        }
        // If this node cannot serve requests, this finds out at once.
        read_index(shared, false, deadline).await?;
        let (mut machines, mut applied) = (shared.machines.subscribe(), shared.applied.subscribe());
        let known = machines.wait_for(|machines| machines.contains_key(&*self.name));
        let waited = tokio::select! {
            waited = timeout_at(deadline, known) => waited,
            Ok(_) = applied.wait_for(|applied| applied.halted.is_some()) => return Err(io::Refused::Failed),
            () = shared.wait_stopped() => return Err(io::Refused::ShuttingDown),
        };
        match waited {
            Ok(Ok(machines)) => machines.get(&*self.name).copied().ok_or(io::Refused::NoLeader),
            Ok(Err(_)) => Err(io::Refused::ShuttingDown),
            Err(_) => Err(io::Refused::NoLeader),
        }
    }

    /// Reads the latest state (linearizable): it includes every command that any node acknowledged before this call.
    /// `read` must be quick, because no command is applied while it runs.
    ///
    /// # Errors
    /// Nothing was read. It is safe to try again.
    pub async fn read<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, ReadError> {
        self.read_latest(false, read).await
    }

    /// Like [`Replicated::read`], but one round trip faster: the leader trusts its clock instead of asking a majority.
    ///
    /// The result may be stale if a clock breaks the bound of [`Raft::leases`](crate::Raft::leases). For example, the
    /// clock of a paused virtual machine may stand still. A paused process and a sleeping machine are safe.
    ///
    /// # Errors
    /// Like [`Replicated::read`], or [`ReadError::LeasesOff`].
    pub async fn read_leased<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, ReadError> {
        if !self.cluster.shared().settings.has_leases() {
            return Err(ReadError::LeasesOff);
        }
        self.read_latest(true, read).await
    }

    async fn read_latest<R>(&self, by_lease: bool, read: impl FnOnce(&S) -> R) -> Result<R, ReadError> {
        let shared = self.cluster.shared();
        let deadline = Instant::now() + shared.settings.request_timeout;
        if self.id.get().is_none() {
            Box::pin(self.machine_id(shared, deadline)).await.map_err(|refused| ReadError::new(refused, shared))?;
        }
        let index = read_index(shared, by_lease, deadline).await.map_err(|refused| ReadError::new(refused, shared))?;
        wait_applied(shared, index, deadline).await?;
        self.read_applied(read)
    }

    /// Reads the state on this node without asking other nodes. The state may be stale, but never goes back in time.
    ///
    /// # Errors
    /// [`ReadError::Behind`] if this node has restarted and has not caught up yet. [`ReadError::Failed`] if the state
    /// machine has panicked.
    pub fn read_local<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, ReadError> {
        let shared = self.cluster.shared();
        let is_loaded = shared.machines.borrow().contains_key(&*self.name);
        if !is_loaded && shared.applied.borrow().halted.is_some() {
            return Err(ReadError::failed(shared));
        }
        if !is_loaded || !shared.was_ready.load(Ordering::Relaxed) {
            return Err(ReadError::Behind);
        }
        self.read_applied(read)
    }

    pub(crate) fn read_applied<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, ReadError> {
        let readers = &self.cluster.shared().readers;
        // The lock guards no data, so a panic under it does no harm.
        let _reading = readers.read().unwrap_or_else(PoisonError::into_inner);
        self.machine.read(read).map_err(|_| ReadError::failed(self.cluster.shared()))
    }
}

impl<S: StateMachine> CommandCodec<S> {
    pub(crate) fn id(&self) -> u8 {
        match self {
            CommandCodec::Library(id) => *id,
            CommandCodec::Own(codec) => codec.id(),
        }
    }

    /// `bytes` must be empty.
    fn encode(&self, command: &S::Command, bytes: &mut Vec<u8>) -> Result<(), Refused> {
        let written = match self {
            CommandCodec::Library(id) => (S::ENCODING.write_command)(*id, command, bytes),
            CommandCodec::Own(codec) => codec.encode(command).map(|encoded| *bytes = encoded.into()),
        };
        written.map_err(|error| Refused::Codec(error.to_string()))?;
        // Check this before the commit. A committed command that cannot be decoded would halt every replica
        // permanently.
        let (decoded, remedy) = match self {
            CommandCodec::Library(id) => (
                (S::ENCODING.decode_command)(LogFormat::MessagePack, *id, bytes),
                if *id == CODEC_JSON { JSON_REMEDY } else { MESSAGE_PACK_REMEDY },
            ),
            CommandCodec::Own(codec) => {
                (codec.decode(bytes), "decode of the codec must read whatever its encode writes")
            }
        };
        match decoded {
            Ok(_) => Ok(()),
            Err(error) => Err(Refused::Codec(format!("it was written and cannot be read back ({error}); {remedy}"))),
        }
    }
}

impl<S: StateMachine> Clone for CommandCodec<S> {
    fn clone(&self) -> Self {
        match self {
            CommandCodec::Library(id) => CommandCodec::Library(*id),
            CommandCodec::Own(codec) => CommandCodec::Own(Arc::clone(codec)),
        }
    }
}

/// Asks the leader for the index that a linearizable read must wait for.
async fn read_index(shared: &Shared, by_lease: bool, deadline: Instant) -> Result<Index, io::Refused> {
    let index = shared.inbox.read(by_lease)?;
    // The core always answers before the deadline. The margin is for a core that hangs.
    timeout_at(deadline + MARGIN, index.wait()).await.unwrap_or(Err(io::Refused::NoLeader))
}

async fn wait_applied(shared: &Shared, index: Index, deadline: Instant) -> Result<(), ReadError> {
    if shared.applied.borrow().index >= index {
        return Ok(());
    }
    let mut applied = shared.applied.subscribe();
    let caught_up = applied.wait_for(|applied| applied.index >= index || applied.halted.is_some());
    let waited = tokio::select! {
        waited = timeout_at(deadline, caught_up) => waited,
        () = shared.wait_stopped() => return Err(ReadError::ShuttingDown),
    };
    match waited {
        Ok(Ok(applied)) if applied.index >= index => Ok(()),
        Ok(Ok(_)) => Err(ReadError::failed(shared)),
        Ok(Err(_)) => Err(ReadError::ShuttingDown),
        Err(_) => Err(ReadError::Behind),
    }
}

thread_local! {
    /// The memory in which this thread encodes commands. It is empty between two uses.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

const SCRATCH_BYTES_MAX: usize = 64 << 10;
const MARGIN: Duration = Duration::from_millis(500);

const JSON_REMEDY: &str = "its Deserialize must read whatever its Serialize writes";
const MESSAGE_PACK_REMEDY: &str = "the usual cause is a Vec<u8> within #[serde(untagged)], tag or flatten: leave them off the \
                                   command, or choose .serialization(Json) or a codec of your own";

impl<S: StateMachine> Clone for Replicated<S> {
    fn clone(&self) -> Self {
        Replicated {
            cluster: self.cluster.clone(),
            name: Arc::clone(&self.name),
            id: Arc::clone(&self.id),
            machine: self.machine.clone(),
            codec: self.codec.clone(),
        }
    }
}

impl<S: StateMachine> fmt::Debug for Replicated<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replicated").field("name", &self.name).field("cluster", &self.cluster).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ApplyContext, Serialization};

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct Sum(u64);

    impl StateMachine for Sum {
        type Command = u64;
        type Reply = u64;

        fn apply(&mut self, _: &ApplyContext, command: u64) -> u64 {
            self.0 += command;
            self.0
        }
    }

    /// Apply refuses a field that the type cannot read, so such a command must never reach the log.
    #[test]
    fn a_command_with_a_field_that_is_only_written_is_refused() {
        #[derive(serde::Serialize, serde::Deserialize)]
        struct OnlyWritten {
            #[serde(skip_deserializing)]
            note: u8,
        }
        #[derive(Default, serde::Serialize, serde::Deserialize)]
        struct Notes;
        impl StateMachine for Notes {
            type Command = OnlyWritten;
            type Reply = ();
            fn apply(&mut self, _: &ApplyContext, _: OnlyWritten) {}
        }
        for serialization in [Serialization::Protobuf, Serialization::Json] {
            let refused = CommandCodec::<Notes>::Library(serialization.command_codec())
                .encode(&OnlyWritten { note: 1 }, &mut Vec::new());
            assert!(matches!(refused, Err(Refused::Codec(_))), "{refused:?}");
        }
    }

    /// HTTP handlers need futures that are `Send`.
    #[test]
    fn futures_are_send() {
        fn is_send<T: Send>(_: impl FnOnce(Replicated<Sum>, Cluster, crate::ClusterBuilder) -> T) {}
        is_send(|sum, _, _| async move { sum.submit(1).await });
        is_send(|sum, _, _| async move { sum.read(|sum| sum.0).await });
        is_send(|_, cluster, _| async move { cluster.replicate::<Sum>("sum").await });
        is_send(|_, cluster, _| async move { cluster.leave_cluster().await });
        is_send(|_, cluster, _| async move { cluster.shutdown().await });
        is_send(|_, cluster, _| async move { cluster.watch_status().wait_for(|_| true).await });
        is_send(|_, _, builder| async move { builder.start().await });
    }
}
