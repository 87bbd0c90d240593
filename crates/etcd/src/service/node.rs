//! [`Node`], the state that all calls on one node share. It reads the replicated store, submits commands to it, and
//! translates SlimCluster's errors into those of etcd.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use slimcluster::{Cluster, ReadError, Refused, Replicated, SubmitError};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tonic::Status;

use super::AnswerMemory;
use super::background::header_of;
use crate::proto::{Done, Header, Refusal};
use crate::store::{Command, PART_BYTES_MAX, Payload, Reply, Store};
use crate::watch::Notifier;

pub type Result<T> = std::result::Result<T, Status>;
pub type Requests<T> = BoxStream<'static, Result<T>>;
/// A stream of batches. The responses that are ready at the same time are written together.
pub type Responses<T> = BoxStream<'static, Result<Vec<T>>>;

pub struct Node {
    pub(super) store: Replicated<Store>,
    /// Wakes the watchers whose keys have changed.
    pub(super) notifier: Notifier,
    /// The number of open watch streams.
    pub(super) streams: watch::Sender<usize>,
    /// The cluster id, member id and term for the header of each response.
    pub(super) header: watch::Sender<Header>,
    /// Whether this node has a leader. It turns false only after 2 s without one, so that a usual election does not end
    /// the calls that require a leader.
    pub(super) has_leader: watch::Sender<bool>,
    /// `Ok` once `background.rs` has opened the store for clients. Until then, it is the error that calls get.
    pub(super) open_result: watch::Sender<Result<()>>,
    /// Limits the large responses that are built on blocking threads.
    pub(super) large_reads: Arc<Semaphore>,
    pub answer_memory: AnswerMemory,
    /// A very large request is submitted as two commands, and the store keeps the first part until the second comes.
    /// This permit allows one such request at a time, which bounds that memory.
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
            open_result: watch::Sender::new(Err(Refusal::NoLeader.into())),
            large_reads: Arc::new(Semaphore::new(LARGE_READS_MAX)),
            answer_memory: AnswerMemory::default(),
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

    /// Adds the ids and the term to a header that has only the revision.
    pub(super) fn complete_header(&self, header: &mut Option<Header>) {
        *header = self.header(header.as_ref().map_or(0, |header| header.revision));
    }

    /// A header with the revision that this node has applied.
    pub fn local_header(&self) -> Option<Header> {
        self.header(self.store.read_local(|store| store.revision).unwrap_or(0))
    }

    pub fn has_leader(&self) -> bool {
        *self.has_leader.borrow()
    }

    pub async fn wait_until_open(&self) -> Result<()> {
        // After a timeout, the call fails with the reason why the store is not open.
        if self.open_result.borrow().is_err() {
            let _ = timeout(self.extended_timeout(OPEN_TIMEOUT), self.open_result.subscribe().wait_for(Result::is_ok))
                .await;
        }
        self.open_result.borrow().clone()
    }

    /// Completes when this node stops or, with `needs_leader`, loses its leader. Streams and waiting calls then end
    /// with the returned error, so that their clients turn to another node.
    pub async fn interruption(self: Arc<Self>, needs_leader: bool) -> Status {
        let mut has_leader = self.has_leader.subscribe();
        tokio::select! {
            () = self.cluster().stopping() => Refusal::Stopped.into(),
            _ = has_leader.wait_for(|has_leader| !has_leader), if needs_leader => Refusal::NoLeader.into(),
        }
    }

    /// Extends a timeout to the node's `request_timeout`, if the user has set a longer one.
    fn extended_timeout(&self, time: Duration) -> Duration {
        time.max(self.cluster().request_timeout())
    }

    /// A linearizable read: a clone of the store with every write that any node has acknowledged.
    pub(super) async fn latest_store(&self) -> Result<Store> {
        self.store.read(Store::clone).await.map_err(read_error)
    }

    /// A local read: a clone of the store with every write that this node has acknowledged.
    pub(super) fn local_store(&self) -> Result<Store> {
        self.store.read_local(Store::clone).map_err(read_error)
    }

    /// Fails while a node is near its memory limit. Each call that may grow the store checks this before it submits.
    /// `apply` cannot check it, because it must give the same result on all nodes.
    pub(super) fn check_memory(&self) -> Result<()> {
        self.cluster().check_memory().map_err(|_| Refusal::NoSpace.into())
    }

    /// Submits a command. Returns the revision after it, and its reply.
    pub(super) async fn submit(&self, command: Command) -> Result<(i64, Reply)> {
        let mut failure = FailureGuard(Some(&self.failed_commands));
        let reply = self.store.submit_within(SUBMIT_TIMEOUT, command).await.map_err(submit_error)?;
        // The command has a reply, so it does not count as failed.
        failure.0.take();
        // The reply may still be a refusal by the store, such as an unknown lease.
        Ok(reply?)
    }

    /// Submits a command whose response has only a header.
    pub(super) async fn submit_for_header(&self, command: Command) -> Result<Done> {
        self.submit(command).await.map(|(revision, _)| Done { header: self.header(revision) })
    }

    /// Submits an encoded message. If it is too large for one command, its first part goes ahead as `Command::Head`.
    pub(super) async fn submit_payload(&self, command: fn(Payload) -> Command, bytes: Vec<u8>) -> Result<(i64, Reply)> {
        let mut bytes = Bytes::from(bytes);
        let mut first_part_id = None;
        let mut _permit = None;
        if bytes.len() > PART_BYTES_MAX {
            _permit = Some(
                timeout(self.extended_timeout(SUBMIT_TIMEOUT), self.large_write.acquire())
                    .await
                    .or(Err(Refusal::TooManyRequests))?,
            );
            first_part_id = match self.submit(Command::Head(bytes.split_to(PART_BYTES_MAX))).await? {
                (_, Reply::Id(id)) => Some(id),
                (_, other) => return Err(unexpected(&other)),
            };
        }
        self.submit(command(Payload(first_part_id, bytes))).await
    }
}

/// Counts a failed command when it is dropped with its counter still set. It is a drop guard because most clients give
/// up before the node does, which drops the future without an error.
struct FailureGuard<'a>(Option<&'a AtomicU64>);

impl Drop for FailureGuard<'_> {
    fn drop(&mut self) {
        if let Some(count) = self.0 {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The error for a reply of the wrong kind, which only a bug can cause.
pub(super) fn unexpected(reply: &Reply) -> Status {
    Status::internal(format!(
        "the store has returned the unexpected reply {reply:?}: this is a bug in SlimCluster, so report it"
    ))
}

pub(super) fn read_error(error: ReadError) -> Status {
    match error {
        ReadError::NoLeader { .. } => Refusal::NoLeader.into(),
        // This node has not applied the latest commands in time.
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
        // The cluster refuses a command while one of its nodes lacks the state machine for it.
        SubmitError::NotCommitted(Refused::Unreadable { nodes }) => Status::unavailable(format!(
            "the etcd store is not attached on {}: upgrade the agent there, or let the program call \
             slimcluster_etcd::serve or attach_when_used",
            nodes.join(", ")
        )),
        SubmitError::NotCommitted(other) => Status::unavailable(other.to_string()),
        // For clients of etcd, a timeout means that the outcome is unknown.
        _ => Refusal::TimedOut.into(),
    }
}

/// The timeout of a write, as in etcd. It allows one more attempt after the default `request_timeout`.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(7);
/// A call waits this long for a node that has just started.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Each large read occupies a thread.
const LARGE_READS_MAX: usize = 2;
