//! The methods of `Cluster` that attach a state machine in memory.

use std::any::TypeId;
use std::sync::Arc;

use slimcluster_core::log::format::FORMAT_HUMAN_READABLE;
use slimcluster_core::machine::{CODEC_MESSAGE_PACK, CODEC_USER_MIN, Codec, MessagePack, StateMachine, Typed};

use super::{Attachment, CommandCodec, Replicated};
use crate::Cluster;
use crate::driver::{Attached, Request, Traced, Wakers};
use crate::error::{Refused, ReplicateError};

// Names of state machines are in the log and in error messages, so they must be short.
const MACHINE_NAME_BYTES_MAX: usize = 128;

/// # Replicated state
impl Cluster {
    /// Attaches a state machine. All nodes that use the same name share its state.
    ///
    /// Returns immediately; submits and reads wait until the cluster has formed. Attach all state machines soon after
    /// the start. A command for a missing state machine blocks all later commands on this node.
    ///
    /// # Errors
    /// The node has no consensus or is stopping, or the name is invalid or in use for another type. Nothing changed.
    pub async fn replicate<S: StateMachine>(&self, name: impl Into<String>) -> Result<Replicated<S>, ReplicateError> {
        self.attach(
            name.into(),
            Typed::new(),
            CommandCodec::Library(self.shared().settings().serialization.command_codec()),
        )
    }

    /// Like [`Cluster::replicate`], with a codec for the commands, whatever the
    /// [`serialization`](crate::ClusterBuilder::serialization) is. [`MessagePack`] suits commands with many bytes,
    /// because JSON writes each byte as a number. Every node needs a codec of your own to apply the commands.
    ///
    /// # Errors
    /// Like [`Cluster::replicate`], or the id of your own codec is below 128.
    pub async fn replicate_with<S: StateMachine, C: Codec<S::Command> + Clone>(
        &self,
        name: impl Into<String>,
        codec: C,
    ) -> Result<Replicated<S>, ReplicateError> {
        // `MessagePack` is a codec of the library, so its id is in the reserved range that is refused below.
        if TypeId::of::<C>() == TypeId::of::<MessagePack>() {
            return self.attach(name.into(), Typed::new(), CommandCodec::Library(CODEC_MESSAGE_PACK));
        }
        if codec.id() < CODEC_USER_MIN {
            return Err(ReplicateError::Codec { id: codec.id() });
        }
        self.attach(name.into(), Typed::with_codecs(vec![Box::new(codec.clone())]), CommandCodec::Own(Arc::new(codec)))
    }

    /// Registers `machine` under `name`, or returns another handle of the machine that has this name already. `Typed`
    /// holds the state, and adapts it to the untyped interface of the core.
    pub(crate) fn attach<S: StateMachine>(
        &self,
        name: String,
        machine: Typed<S>,
        codec: CommandCodec<S>,
    ) -> Result<Replicated<S>, ReplicateError> {
        let shared = self.shared();
        if !shared.settings().has_consensus() {
            return Err(ReplicateError::NoConsensus);
        }
        if name.is_empty() || name.len() > MACHINE_NAME_BYTES_MAX {
            return Err(ReplicateError::Name { name, bytes_max: MACHINE_NAME_BYTES_MAX });
        }
        let mut attached = shared.attached();
        let (machine, wakers) = match attached.get(&name) {
            Some(Attached { machine, wakers }) => match machine.downcast_ref::<Typed<S>>() {
                // A machine can decode the library's codecs, and those that it got when it was first attached.
                Some(known) if known.reads(codec.id()) => (known.clone(), Arc::clone(wakers)),
                Some(_) => return Err(ReplicateError::OtherCodec { name, id: codec.id() }),
                None => return Err(ReplicateError::OtherType { name }),
            },
            None => {
                // A program that attaches a machine only after a read or a write would hang in that call at its next
                // start; see `late_attach.rs`.
                let is_on_disk = false;
                shared.warn_if_attached_late(&name, is_on_disk);
                // `Traced` gives each command a tracing span, and wakes the waiting callers through `wakers`.
                let wakers = Arc::<Wakers>::default();
                let traced = Box::new(Traced::new(&name, machine.clone(), Arc::clone(&wakers)));
                let request = Request::Register { name: name.clone(), machine: traced };
                shared.inbox().push(request).map_err(|_| ReplicateError::ShuttingDown)?;
                let kept = Attached { machine: Box::new(machine.clone()), wakers: Arc::clone(&wakers) };
                attached.insert(name.clone(), kept);
                (machine, wakers)
            }
        };
        // The untyped part of the handle. The journal buffers the machine's recent events for its subscribers.
        let mut attachment = Attachment::new(self.clone(), &name, wakers, machine.shared_journal());
        // The human-readable encoding needs a newer format of the log, which the handle asks for before its first use.
        attachment.format_wanted = S::HUMAN_READABLE.then_some(FORMAT_HUMAN_READABLE);
        Ok(Replicated::new(attachment, machine, codec))
    }

    /// Checks that the state may grow. Call it before you submit a command that adds data. Keys, queues and the
    /// protocol of etcd do so. The call is cheap, and asks no other node.
    ///
    /// Never call it in `apply`, because the nodes may get different answers.
    ///
    /// # Errors
    /// [`Refused::MemoryFull`] while this node or a voter is near its
    /// [memory limit](crate::ClusterBuilder::memory_limit).
    pub fn check_memory(&self) -> Result<(), Refused> {
        self.shared().memory().check()
    }
}
