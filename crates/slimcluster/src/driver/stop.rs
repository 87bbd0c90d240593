//! The phases of a graceful shutdown, which takes at most ten seconds.
//!
//! The order matters. A leader first transfers its leadership, while its HTTP server still takes forwarded requests.
//! The application's servers then finish their requests, which need a running node. The node itself stops last.
//!
//! With the setting `job_grace_period`, a wait for the running jobs comes before all phases, and before their deadlines
//! begin to count.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::inbox::Request;
use super::shared::Shared;
use crate::storage::StorageReader;
use crate::{Index, log};

/// A node passes these phases in order. It skips some if it has no server, leaves the cluster, or is aborted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StopPhase {
    #[default]
    Running,
    /// A stop was requested, and a leader transfers its leadership. The servers work as before.
    HandsOver,
    /// The application knows of the stop, and its servers finish their requests. The node still takes commands.
    ServersEnd,
    /// The node releases its locks, ends its tasks, and tells its peers that it stops.
    NodeEnds,
    /// The node has released everything, except a disk or a state machine that hangs.
    Ended,
}

/// The progress of the shutdown, for all threads.
#[derive(Default)]
pub(crate) struct Stop {
    phase: watch::Sender<StopPhase>,
    /// How many servers must end before the node.
    servers: watch::Sender<usize>,
    /// How many workers a requested stop would wait for. Each is a [`DeferredShutdown`](crate::DeferredShutdown).
    pub workers: watch::Sender<usize>,
    /// A requested stop has begun to wait for the workers, so they must take no new job.
    pub awaits_workers: watch::Sender<bool>,
    /// That wait is over, or was skipped.
    has_waited: AtomicBool,
    /// When the shutdown began. Its deadlines count from here.
    began: OnceLock<Instant>,
    /// Set while the log stays open for a last read, as by a backup. Each receiver is a `LastRead`.
    pub final_log: watch::Sender<Option<FinalLog>>,
}

/// The log of a node that has stopped gracefully. It can be read up to `committed`, until the time `until`.
#[derive(Clone)]
pub(crate) struct FinalLog {
    pub reader: Arc<dyn StorageReader>,
    pub committed: Index,
    pub until: Instant,
}

impl Stop {
    pub fn has_reached(&self, phase: StopPhase) -> bool {
        *self.phase.borrow() >= phase
    }

    /// Waits for this phase or a later one. The future borrows nothing.
    pub fn reached(&self, phase: StopPhase) -> impl Future<Output = ()> + Send + use<> {
        let mut current = self.phase.subscribe();
        // The wait fails only if the node and all its handles are gone.
        async move { drop(current.wait_for(|current| *current >= phase).await) }
    }

    /// Keeps the log open until its last readers are done, or their time is over.
    pub(super) async fn offer_log(&self, reader: Arc<dyn StorageReader>, committed: Index) {
        let until = *self.began.get_or_init(Instant::now) + LAST_READS_END_BY;
        self.final_log.send_replace(Some(FinalLog { reader, committed, until }));
        let _ = timeout_at(until, self.final_log.closed()).await;
        self.final_log.send_replace(None);
    }

    /// Several threads may stop a node at the same time, so an earlier phase is ignored.
    pub(super) fn advance_to(&self, phase: StopPhase) {
        self.began.get_or_init(Instant::now);
        // Store the later of the two phases, and wake the waiters only if it is new.
        self.phase.send_if_modified(|current| std::mem::replace(current, phase.max(*current)) < phase);
    }
}

impl Shared {
    /// Stops the node, after the running jobs if the settings give them time. A repeated request does not shorten that.
    pub fn request_stop(&self) {
        let may_wait = !self.settings.job_grace_period.is_zero() && !self.stop.has_waited.load(Ordering::SeqCst);
        if may_wait && *self.stop.workers.borrow() > 0 {
            // This wakes `stop_after_jobs`, which does the rest.
            self.stop.awaits_workers.send_replace(true);
        } else {
            self.begin_stop();
        }
    }

    /// Stops the node, after the servers of the application if there are any.
    pub(super) fn begin_stop(&self) {
        self.stop.has_waited.store(true, Ordering::SeqCst);
        if *self.stop.servers.borrow() > 0 {
            // This wakes `stop_after_servers`, which does the rest.
            self.stop.advance_to(StopPhase::HandsOver);
        } else {
            // The push fails only if the node has already stopped.
            let _ = self.inbox.push(Request::Shutdown);
        }
    }
}

/// A guard for a running server of the application. A requested stop waits for all such guards, with a timeout.
pub(crate) struct OwnServer<'a>(&'a Shared);

impl<'a> OwnServer<'a> {
    pub fn new(shared: &'a Shared) -> Self {
        shared.stop.servers.send_modify(|count| *count += 1);
        OwnServer(shared)
    }
}

impl Drop for OwnServer<'_> {
    fn drop(&mut self) {
        self.0.stop.servers.send_modify(|count| *count -= 1);
    }
}

/// Waits for a requested stop that gives the running jobs time, and begins it when they have ended.
pub(super) async fn stop_after_jobs(shared: Arc<Shared>) {
    // The senders of all these receivers live as long as `shared`.
    let _ = shared.stop.awaits_workers.subscribe().wait_for(|awaits| *awaits).await;
    let mut workers = shared.stop.workers.subscribe();
    let mut failure = shared.watch_failure();
    let node = &shared.settings.node_name;
    let time = shared.settings.job_grace_period;
    log!(INFO, node, "the stop waits up to {time:?} for the running jobs of queues");
    tokio::select! {
        biased;
        // A second signal has begun the stop, or the node has left the cluster.
        () = shared.stop.reached(StopPhase::HandsOver) => return,
        _ = workers.wait_for(|count| *count == 0) => {}
        // The results of the jobs could not be stored any more.
        _ = failure.wait_for(Option::is_some) => {}
        () = sleep(time) => log!(WARN, node, "jobs are still running after {time:?}, so the stop begins"),
    }
    shared.begin_stop();
}

/// Runs on the thread of the node, so that the node stops even if the application no longer polls its server.
pub(super) async fn stop_after_servers(shared: Arc<Shared>) {
    shared.stop.reached(StopPhase::HandsOver).await;
    if shared.stop.has_reached(StopPhase::NodeEnds) {
        return;
    }
    let begin = Instant::now();
    // The other nodes forward requests to a leader. So its server must run until another node leads.
    let (answer, transferred) = oneshot::channel();
    if shared.inbox.push(Request::TransferLeadership { answer }).is_ok() {
        let _ = timeout(TRANSFER_MAX, transferred).await;
    }
    // A load balancer keeps sending requests until it has asked `/readyz` again.
    sleep_until(begin + shared.settings.stop_delay).await;
    shared.stop.advance_to(StopPhase::ServersEnd);
    let deadline = (Instant::now() + REQUESTS_MAX).min(begin + REQUESTS_END_BY);
    if timeout_at(deadline, shared.stop.servers.subscribe().wait_for(|count| *count == 0)).await.is_err() {
        log!(
            WARN,
            node = shared.settings.node_name,
            "the server has not ended in time, so the node stops first: end the server and its streams with \
             cluster.stopping()"
        );
    }
    let _ = shared.inbox.push(Request::Shutdown);
}

/// The last reads of the log end this long after the stop began. Closing the storage needs the rest of the ten seconds.
const LAST_READS_END_BY: Duration = Duration::from_secs(8);
/// The timeout of the leadership transfer. Leader tasks get 3 s to end, and the next leader an election timeout to
/// catch up.
const TRANSFER_MAX: Duration = Duration::from_secs(4);
/// The time in which the servers may finish their requests. The node then stops, and fails those that still wait for a
/// quorum.
const REQUESTS_MAX: Duration = Duration::from_secs(3);
/// The servers' time ends at the latest this long after the stop began. The node needs the rest, because the holders of
/// its locks get 3 s.
const REQUESTS_END_BY: Duration = Duration::from_secs(5);
