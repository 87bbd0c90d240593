//! The store on one node: its reads and commands, with the errors of etcd.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use slimcluster::{Cluster, ReadError, Refused, Replicated, SubmitError};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tonic::Status;

use super::upkeep::header_of;
use crate::proto::{Done, Header, Refusal};
use crate::store::{Command, PART_BYTES_MAX, Payload, Reply, Store};
use crate::watch::Notifier;

pub type Result<T> = std::result::Result<T, Status>;
pub type Requests<T> = BoxStream<'static, Result<T>>;
/// Responses that are ready together travel together.
pub type Responses<T> = BoxStream<'static, Result<Vec<T>>>;

pub struct Node {
    pub(super) store: Replicated<Store>,
    pub(super) notifier: Notifier,
    /// The number of streams in the notifier.
    pub(super) streams: watch::Sender<usize>,
    /// The ids and the term of each response.
    pub(super) header: watch::Sender<Header>,
    /// This stays true during a usual election.
    pub(super) has_leader: watch::Sender<bool>,
    /// The reason why the store takes no calls yet.
    pub(super) opened: watch::Sender<Result<()>>,
    pub(super) large_reads: Arc<Semaphore>,
    large_write: Semaphore,
    /// The number of terms in which this node has seen a leader.
    pub leader_changes: AtomicU64,
    /// The number of commands that were not committed, or whose outcome is unknown.
    pub failed_commands: AtomicU64,
}

impl Node {
    pub(super) fn new(store: Replicated<Store>) -> Self {
        Node {
            header: watch::Sender::new(header_of(store.cluster())),
            store,
            notifier: Notifier::default(),
            streams: watch::Sender::default(),
            has_leader: watch::Sender::new(true),
            opened: watch::Sender::new(Err(Refusal::NoLeader.into())),
            large_reads: Arc::new(Semaphore::new(LARGE_READS_MAX)),
            large_write: Semaphore::new(1),
            leader_changes: AtomicU64::new(0),
            failed_commands: AtomicU64::new(0),
        }
    }

    pub fn cluster(&self) -> &Cluster {
        self.store.cluster()
    }

    pub fn header(&self, revision: i64) -> Option<Header> {
        Some(Header { revision, ..*self.header.borrow() })
    }

    /// Adds the ids and the term to a header of the store.
    pub(super) fn sign(&self, header: &mut Option<Header>) {
        *header = self.header(header.as_ref().map_or(0, |header| header.revision));
    }

    pub fn local_header(&self) -> Option<Header> {
        self.header(self.store.read_local(|store| store.revision).unwrap_or(0))
    }

    pub fn has_leader(&self) -> bool {
        *self.has_leader.borrow()
    }

    pub async fn wait_until_open(&self) -> Result<()> {
        if self.opened.borrow().is_err() {
            let _ = timeout(self.wait_of_at_least(OPENING_MAX), self.opened.subscribe().wait_for(Result::is_ok)).await;
        }
        self.opened.borrow().clone()
    }

    /// Waits until a long call must end, so that its client turns to another node.
    pub async fn interruption(self: Arc<Self>, needs_leader: bool) -> Status {
        let mut has_leader = self.has_leader.subscribe();
        tokio::select! {
            () = self.cluster().stopping() => Refusal::Stopped.into(),
            _ = has_leader.wait_for(|has_leader| !has_leader), if needs_leader => Refusal::NoLeader.into(),
        }
    }

    /// A node with a longer `request_timeout` gives its other waits that time, too.
    fn wait_of_at_least(&self, time: Duration) -> Duration {
        time.max(self.cluster().request_timeout())
    }

    /// The store with every write that any node has acknowledged.
    pub(super) async fn latest(&self) -> Result<Store> {
        self.store.read(Store::clone).await.map_err(read_error)
    }

    /// The store with every write that this node has acknowledged.
    pub(super) fn local(&self) -> Result<Store> {
        self.store.read_local(Store::clone).map_err(read_error)
    }

    /// Each call that may grow the store asks this first. `apply` cannot, because all nodes must decide alike.
    pub(super) fn check_memory(&self) -> Result<()> {
        self.cluster().check_memory().map_err(|_| Refusal::NoSpace.into())
    }

    /// Returns the revision after the command, and its reply.
    pub(super) async fn submit(&self, command: Command) -> Result<(i64, Reply)> {
        let mut failure = Failure(Some(&self.failed_commands));
        let reply = self.store.submit_within(PATIENCE, command).await.map_err(submit_error)?;
        failure.0.take();
        Ok(reply?)
    }

    pub(super) async fn carry_out(&self, command: Command) -> Result<Done> {
        self.submit(command).await.map(|(revision, _)| Done { header: self.header(revision) })
    }

    /// Submits an encoded message, in two parts if it is large.
    pub(super) async fn submit_payload(&self, command: fn(Payload) -> Command, bytes: Vec<u8>) -> Result<(i64, Reply)> {
        let mut bytes = Bytes::from(bytes);
        let mut head = None;
        let mut _turn = None;
        if bytes.len() > PART_BYTES_MAX {
            _turn = Some(
                timeout(self.wait_of_at_least(PATIENCE), self.large_write.acquire())
                    .await
                    .or(Err(Refusal::TooManyRequests))?,
            );
            head = match self.submit(Command::Head(bytes.split_to(PART_BYTES_MAX))).await? {
                (_, Reply::Id(id)) => Some(id),
                (_, other) => return Err(unexpected(&other)),
            };
        }
        self.submit(command(Payload(head, bytes))).await
    }
}

/// Counts a command when it is dropped, because most clients give up before the node does.
struct Failure<'a>(Option<&'a AtomicU64>);

impl Drop for Failure<'_> {
    fn drop(&mut self) {
        if let Some(count) = self.0 {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
}

pub(super) fn unexpected(reply: &Reply) -> Status {
    Status::internal(format!("the reply {reply:?} does not fit its command"))
}

pub(super) fn read_error(error: ReadError) -> Status {
    match error {
        ReadError::NoLeader { .. } => Refusal::NoLeader.into(),
        ReadError::Behind => Refusal::TimedOut.into(),
        ReadError::Overloaded => Refusal::TooManyRequests.into(),
        ReadError::ShuttingDown => Refusal::Stopped.into(),
        other => Status::unavailable(other.to_string()),
    }
}

pub(super) fn submit_error(error: SubmitError) -> Status {
    match error {
        SubmitError::NotCommitted(Refused::NoLeader { .. }) => Refusal::NoLeader.into(),
        SubmitError::NotCommitted(Refused::Overloaded) => Refusal::TooManyRequests.into(),
        SubmitError::NotCommitted(Refused::TooLarge { .. }) => Refusal::TooLarge.into(),
        SubmitError::NotCommitted(Refused::ShuttingDown) => Refusal::Stopped.into(),
        SubmitError::NotCommitted(Refused::Unreadable { nodes }) => Status::unavailable(format!(
            "the keys of etcd are missing on {}: run the current agent there, or call serve or attach_when_used",
            nodes.join(", ")
        )),
        SubmitError::NotCommitted(other) => Status::unavailable(other.to_string()),
        // For clients of etcd, a timeout means that the outcome is unknown.
        _ => Refusal::TimedOut.into(),
    }
}

/// etcd gives a request the same time. It allows one more attempt after the default `request_timeout`.
const PATIENCE: Duration = Duration::from_secs(7);
/// A call waits this long for a node that has just started.
const OPENING_MAX: Duration = Duration::from_secs(5);
/// Each one takes a thread.
const LARGE_READS_MAX: usize = 2;
