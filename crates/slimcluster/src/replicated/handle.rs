//! `Replicated`, the application's handle of a state machine in memory, and the submit of one command.
//!
//! The other files of this folder add reads, retries and subscriptions to it.

use std::fmt;
use std::sync::Arc;

use slimcluster_core::CommandId;
use slimcluster_core::io::Outcome;
use slimcluster_core::machine::{Encoding, Typed, failure_of_reply};

use super::attachment::Attachment;
use super::encoding::CommandCodec;
use crate::cluster::Cluster;
use crate::error::SubmitError;
use crate::{Hold, StateMachine};

/// State that all nodes share. Clones are cheap, and every method works on every node, leader or not.
///
/// ```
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
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), slimcluster::BoxError> {
/// # let test = slimcluster::testing::TestCluster::start(1, |_| async { Ok(()) }).await?;
/// # let cluster = test.node(0).clone();
/// let total = cluster.replicate::<Total>("total").await?;
/// let sum = match total.submit(5).await {
///     // The command was not applied, so it is safe to submit it again.
///     Err(SubmitError::NotCommitted(_)) => total.submit(5).await?,
///     Err(SubmitError::Unknown { id }) => total.resubmit(id).await?,
///     result => result?,
/// };
/// assert_eq!(sum, 5);
/// assert_eq!(total.read(|total| total.0).await?, 5);
/// # Ok(())
/// # }
/// ```
pub struct Replicated<S: StateMachine> {
    /// The untyped part of the handle, which talks to the event loop. It is behind one `Arc`, because a web framework
    /// clones its state several times for each request, so a clone must touch few counters.
    pub(crate) attachment: Arc<Attachment>,
    /// The state on this node.
    pub(super) machine: Arc<Typed<S>>,
    pub(super) codec: CommandCodec<S>,
}

impl<S: StateMachine> Replicated<S> {
    pub(crate) fn new(attachment: Attachment, machine: Typed<S>, codec: CommandCodec<S>) -> Self {
        Replicated { attachment: Arc::new(attachment), machine: Arc::new(machine), codec }
    }

    /// Returns a handle whose commands the log rejects once `hold` is lost.
    pub(crate) fn fenced_by(&self, hold: Hold) -> Self {
        let mut fenced = self.clone();
        Arc::make_mut(&mut fenced.attachment).hold = Some(hold);
        fenced
    }

    /// The name that was passed to [`Cluster::replicate`].
    pub fn name(&self) -> &str {
        &self.attachment.name
    }

    /// The node that this state machine is attached to.
    pub fn cluster(&self) -> &Cluster {
        &self.attachment.cluster
    }

    /// Applies `command` exactly once on every node. Returns the reply.
    ///
    /// # Errors
    /// [`SubmitError`] says whether the command may have been applied. If that is unknown, [`Replicated::resubmit`]
    /// finds out. [`Replicated::submit_within`] does that by itself.
    ///
    /// # Cancel safety
    /// Dropping the future does not cancel the command, and loses its outcome. A second call submits a second command.
    pub async fn submit(&self, command: S::Command) -> Result<S::Reply, SubmitError> {
        let span = tracing::debug_span!("submit", machine = self.name(), command = tracing::field::Empty);
        // Commands name their machine by an id, which the log assigns once the cluster has formed.
        let machine = self.attachment.known_id().await?;
        // The first `?` is for the encoding, and the second one for the queue into the event loop.
        let outcome =
            span.in_scope(|| self.encoded(machine, &command, |kind, bytes| self.attachment.send(kind, bytes)))??;
        // The future of a waiting caller must not keep a second copy.
        drop(command);
        let outcome = outcome.await.or(Err(SubmitError::NodeStopped))?;
        if let Outcome::Committed { id, .. } | Outcome::Unknown { id } = &outcome {
            span.record("command", tracing::field::display(id));
        }
        self.reply(outcome)
    }

    /// Returns the outcome of a command after [`SubmitError::Unknown`]. Applies the command first if necessary.
    ///
    /// Only the node that submitted the command can do this. Call it at once, because the node forgets the command
    /// after two minutes or 65,536 later commands. It also forgets it if new commands need the memory (64 MiB).
    ///
    /// # Errors
    /// Like [`Replicated::submit`], or [`SubmitError::Forgotten`].
    ///
    /// # Cancel safety
    /// Dropping the future does not cancel the command. You may ask again.
    pub async fn resubmit(&self, id: CommandId) -> Result<S::Reply, SubmitError> {
        self.reply(self.attachment.resubmit(id).await?)
    }

    /// Decodes the reply of a committed command, or returns why there is none.
    pub(super) fn reply(&self, outcome: Outcome) -> Result<S::Reply, SubmitError> {
        let (.., reply) = self.attachment.committed(outcome)?;
        (S::ENCODING.decode_reply)(&reply).map_err(|error| {
            // If the reply could not be encoded, its bytes are an error text that has a remedy already.
            let has_remedy = failure_of_reply(&reply).is_some();
            SubmitError::Reply(if has_remedy { error.0 } else { format!("{error}; {}", Encoding::<S>::REMEDY) })
        })
    }
}

impl<S: StateMachine> Clone for Replicated<S> {
    fn clone(&self) -> Self {
        Replicated { attachment: self.attachment.clone(), machine: self.machine.clone(), codec: self.codec.clone() }
    }
}

impl<S: StateMachine> fmt::Debug for Replicated<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replicated").field("name", &self.name()).field("cluster", self.cluster()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ApplyContext;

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

    /// HTTP handlers need futures that are `Send`.
    #[test]
    fn futures_are_send() {
        fn is_send<T: Send>(_: impl FnOnce(Replicated<Sum>, Cluster, crate::ClusterBuilder) -> T) {}
        is_send(|sum, _, _| async move { sum.submit(1).await });
        is_send(|sum, _, _| async move { sum.submit_within(std::time::Duration::ZERO, 1).await });
        is_send(|sum, _, _| async move { sum.wait_for(|sum| sum.0 > 0).await });
        is_send(|sum, _, _| async move { sum.read(|sum| sum.0).await });
        is_send(|_, cluster, _| async move { cluster.replicate::<Sum>("sum").await });
        is_send(|_, cluster, _| async move { cluster.leave_cluster().await });
        is_send(|_, cluster, _| async move { cluster.shutdown().await });
        is_send(|_, cluster, _| async move { cluster.watch_status().wait_for(|_| true).await });
        is_send(|_, _, builder| async move { builder.start().await });
    }

    /// The guard of the interface does not see this either.
    #[cfg(feature = "http")]
    #[test]
    fn boxes_keep_futures_sync() {
        fn is_sync<T: Sync>(_: impl FnOnce(Cluster) -> T) {}
        is_sync(|cluster| async move { cluster.serve("", axum::Router::new()).await });
        is_sync(|cluster| async move { cluster.lock("").acquire().await });
        is_sync(|cluster| async move { cluster.export().await });
    }
}
