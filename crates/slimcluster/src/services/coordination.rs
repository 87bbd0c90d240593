//! Access to `Coordination`: the library's built-in state machine, which stores the locks, keys, rate limits and
//! secrets.

use slimcluster_core::coordination::Coordination;
use slimcluster_core::machine::{BUILT_IN, CODEC_MESSAGE_PACK, Typed};

use crate::cluster::Cluster;
use crate::error::ReplicateError;
use crate::replicated::{CommandCodec, Replicated};

impl Cluster {
    /// Returns a handle of the built-in state machine, which the node registers at its start. Fails on a node without
    /// consensus: one that only gossips, and has no Raft log.
    pub(super) fn coordination(&self) -> Result<Replicated<Coordination>, ReplicateError> {
        // The codec is MessagePack, because values are bytes, which JSON would write as arrays of numbers.
        self.attach(BUILT_IN.to_owned(), Typed::new(), CommandCodec::Library(CODEC_MESSAGE_PACK))
    }

    /// Waits until this node has applied every command that was acknowledged before the call.
    pub(crate) async fn catch_up(&self) -> Result<(), crate::error::ReadError> {
        // A node without consensus has no commands.
        let Ok(state) = self.coordination() else { return Ok(()) };
        // The linearizable read itself does the waiting, so its result does not matter.
        state.read(|_| ()).await
    }
}
