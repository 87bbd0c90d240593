//! [`Queues`], which attaches this crate's state machine to a node, and returns the handles of the named queues in it.

use std::fmt;
use std::sync::Arc;

use slimcluster::{Cluster, MessagePack, Replicated};

use crate::boxed::SyncBoxFuture;
use crate::intake::WithReceipts;
use crate::service::QueueService;
use crate::state::{Command, Machine};
use crate::store::{MachineAdapter, ReadFn};
use crate::{Queue, QueueError};

/// The queues of a cluster. Clones are cheap.
///
/// The node shows its queues in the metrics and on the dashboard as long as this handle or one of its queues exists.
#[derive(Clone)]
pub struct Queues {
    pub(crate) service: Arc<QueueService>,
    /// The state machine with its usual codec.
    pub(crate) plain: Replicated<Machine>,
    /// The same machine with the codec [`WithReceipts`], which keeps the commands of a transactional outbox from nodes
    /// that cannot read them.
    pub(crate) with_receipts: Replicated<Machine>,
    bytes_max: Option<u64>,
    /// The queues in the user's state machines that the HTTP routes serve, too (`also_serving`), by their names there.
    #[cfg(feature = "http")]
    pub(crate) served: Arc<std::collections::BTreeMap<Arc<str>, Queue<()>>>,
}

impl Queues {
    /// The node that the queues are attached to.
    pub fn cluster(&self) -> &Cluster {
        self.plain.cluster()
    }

    /// Attaches the queues to this node. Call it on every node, soon after the start, as [`Cluster::replicate`].
    ///
    /// The first push is refused until all nodes have attached the queues. Until that push or a pause, you can go back
    /// to a build without them.
    ///
    /// # Errors
    /// [`QueueError::Replicate`] if the node has no consensus or is stopping.
    pub async fn attach(cluster: &Cluster) -> Result<Queues, QueueError> {
        Self::attach_boxed(cluster).await
    }

    fn attach_boxed(cluster: &Cluster) -> SyncBoxFuture<'_, Result<Queues, QueueError>> {
        Box::pin(async move {
            // Attach the same machine twice, once for each codec. This one must come first: a node announces only the
            // codec of its first attach, and the log admits `WithReceipts` only once all nodes have announced it.
            let with_receipts = cluster.replicate_with::<Machine, _>(Machine::NAME, WithReceipts).await?;
            // MessagePack, because JSON would write each byte of a payload as a number.
            let machine = cluster.replicate_with::<Machine, _>(Machine::NAME, MessagePack).await?;
            // In this machine, the state has all queues, a command names its queue, and replies are not wrapped.
            let store = MachineAdapter {
                machine: machine.clone(),
                find: |state: &Machine, visit: ReadFn<'_>| visit(state),
                command: |queue: &str, command: Command| (queue.to_owned(), command),
                reply: Some,
            };
            // The name becomes part of the rescuer's lock. The last argument says that the queues are in this crate's
            // own machine, and not in one of the user.
            let service = QueueService::new(Arc::new(store), "queues", Some(machine.clone()));
            Ok(Queues {
                service,
                plain: machine,
                with_receipts,
                bytes_max: None,
                #[cfg(feature = "http")]
                served: Arc::default(),
            })
        })
    }

    /// Returns a handle that sets [`Queue::with_bytes_max`] for each of its queues, and for its HTTP routes.
    #[must_use]
    pub fn with_bytes_max(self, bytes: u64) -> Self {
        // The health warning for a nearly full queue needs this limit, too.
        self.service.size_limits.set_default(bytes);
        Queues { bytes_max: Some(bytes), ..self }
    }

    /// Returns the queue of this name, with payloads of the type `J`. It needs no registration, and begins to exist
    /// with its first job.
    ///
    /// # Errors
    /// [`QueueError::Option`] unless the name has 1 to 128 bytes.
    pub fn queue<J>(&self, name: &str) -> Result<Queue<J>, QueueError> {
        let queue = Queue::new(name, || Arc::clone(&self.service))?;
        Ok(match self.bytes_max {
            Some(bytes) => queue.with_bytes_max(bytes),
            None => queue,
        })
    }
}

impl fmt::Debug for Queues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Queues").field(self.service.store.cluster()).finish()
    }
}
