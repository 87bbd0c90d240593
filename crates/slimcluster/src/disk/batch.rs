//! `Batch`, through which `DiskStateMachine::apply` gets its commands. It decodes each command and encodes each reply,
//! on top of the untyped `RawBatch`.
//!
//! A `Bookmark` names the last applied command. A `Digest` is a hash of the changes, which the nodes compare to detect
//! diverging replicas.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::disk::RawBatch;
use slimcluster_core::machine::{CODEC_MESSAGE_PACK, encode_reply, reply_or_failure};

use super::{Bookmark, Digest, DiskError, DiskStateMachine};
use crate::{ApplyContext, Codec as _, MessagePack};

/// A batch ends once its replies have this size, because they stay in memory until its end.
const REPLY_BYTES_MAX: usize = 4 << 20;

/// The next commands of a state machine on disk. Their replies and events count only if `apply` returns `Ok`.
pub struct Batch<'a, M> {
    raw: &'a mut dyn Commands,
    is_stopping: &'a Arc<AtomicBool>,
    reply_bytes: usize,
    machine: PhantomData<fn() -> M>,
}

/// Hides the lifetime of a [`RawBatch`], so that users name only one.
trait Commands: fmt::Debug {
    fn apply_next(&mut self, apply: &mut Apply<'_>) -> bool;
    fn rewind(&mut self);
    fn bookmark(&self) -> Bookmark;
}

/// Returns `None` if the command was not applied.
type Apply<'a> = dyn FnMut(&ApplyContext, &[u8], &mut Digest) -> Option<Reply> + 'a;

impl Commands for RawBatch<'_> {
    fn apply_next(&mut self, apply: &mut Apply<'_>) -> bool {
        // The result is `Ok(false)` if no command is left, and an error if `apply` has failed.
        RawBatch::apply_next(self, |cx, bytes, digest| apply(cx, bytes, digest).ok_or(())) == Ok(true)
    }

    fn rewind(&mut self) {
        RawBatch::rewind(self);
    }

    fn bookmark(&self) -> Bookmark {
        RawBatch::bookmark(self)
    }
}

impl<'a, M: DiskStateMachine> Batch<'a, M> {
    pub(super) fn new(raw: &'a mut RawBatch<'_>, is_stopping: &'a Arc<AtomicBool>) -> Self {
        Batch { raw, is_stopping, reply_bytes: 0, machine: PhantomData }
    }

    /// Calls `apply` with the next command. Returns false if none is left. `apply` adds its changes to the digest.
    ///
    /// The usual body of [`DiskStateMachine::apply`] calls this in a loop. It may end the loop early: the other
    /// commands come with the next batch.
    ///
    /// # Errors
    /// The error of `apply`, or this build cannot decode the command. The command is still the next one.
    pub fn apply_next<E: From<DiskError>>(
        &mut self,
        apply: impl FnOnce(&ApplyContext, M::Command, &mut Digest) -> Result<M::Reply, E>,
    ) -> Result<bool, E> {
        // End the batch early. The remaining commands come with the next one.
        if self.reply_bytes >= REPLY_BYTES_MAX {
            return Ok(false);
        }
        // The untyped batch takes an `FnMut` that can only say whether it has succeeded. So the `FnOnce` goes in
        // through an `Option`, and the size of the reply or the error comes out through `result`.
        let mut apply = Some(apply);
        let mut result = Ok(0);
        let is_applied = self.raw.apply_next(&mut |cx, bytes, digest| {
            let apply = apply.take()?;
            let reply = decode::<M>(cx, bytes).map_err(E::from).and_then(|command| apply(cx, command, digest));
            // A reply that cannot be encoded becomes an error for its caller alone. The command still counts as
            // applied.
            match reply.map(|reply| reply_or_failure(|| encode_reply(CODEC_MESSAGE_PACK, &reply))) {
                Ok(reply) => {
                    result = Ok(reply.len());
                    Some(reply)
                }
                Err(error) => {
                    result = Err(error);
                    None
                }
            }
        });
        self.reply_bytes += result?;
        Ok(is_applied)
    }

    /// The bookmark after the commands that are applied so far.
    pub fn bookmark(&self) -> Bookmark {
        self.raw.bookmark()
    }

    /// Begins again with the first command. Call this after the machine has undone the whole batch.
    pub fn rewind(&mut self) {
        self.raw.rewind();
        self.reply_bytes = 0;
    }

    /// Becomes true when the node stops. A long command should then end with any [`DiskError`]. The next start applies
    /// it again.
    pub fn is_stopping(&self) -> &Arc<AtomicBool> {
        self.is_stopping
    }
}

fn decode<M: DiskStateMachine>(cx: &ApplyContext, bytes: &[u8]) -> Result<M::Command, DiskError> {
    MessagePack.decode(bytes).map_err(|error| {
        let index = cx.index();
        DiskError::Failed(format!(
            "entry {index} cannot be read: {error}; if a newer build wrote it, upgrade this node"
        ))
    })
}

impl<M> fmt::Debug for Batch<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.raw.fmt(f)
    }
}
