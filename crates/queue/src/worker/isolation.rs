//! Runs a job that may crash its process apart from the other jobs of its node, so that a crash has one suspect. The
//! HTTP API calls such a run a *trial*.
//!
//! Jobs that were lost before stay away for the whole trial. For all others, the trial *closes* the node: its workers
//! offer no slots, and their jobs end. That has a time limit, because jobs may run for hours.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use slimcluster::{Hold, NodeId};
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, RwLockReadGuard, watch};
use tokio::time::{Instant, sleep_until, timeout};

use crate::state::{Ending, WorkerId};

/// A trial waits this long for the running jobs, and then has its node for this time.
pub(super) const CLOSED_MAX: Duration = Duration::from_secs(30);
/// A job that waits counts as running. So it soon goes back, and perhaps to an idle worker.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The pause leaves the slot to the jobs behind this one.
const LATER: Ending = Ending::Snoozed(Duration::from_secs(1));

/// A test has several nodes in one process.
static BY_NODE: Mutex<BTreeMap<NodeId, Weak<Isolation>>> = Mutex::new(BTreeMap::new());

/// The workers of all queues of one node share this value.
pub(super) struct Isolation {
    /// A trial writes, and other lost jobs read. The value is the earliest start of the next trial.
    lost: Arc<RwLock<Instant>>,
    /// A trial writes, and workers with slots or jobs read.
    open: Arc<RwLock<()>>,
    /// The worker whose trial closes the node.
    closer: watch::Sender<Option<WorkerId>>,
}

/// The right of a job that was lost before to run now.
pub(super) enum Permit {
    Alone(Box<IsolatedRun>),
    BesideOthers(#[expect(dead_code, reason = "the guard is only held")] OwnedRwLockReadGuard<Instant>),
}

pub(super) struct IsolatedRun {
    isolation: Arc<Isolation>,
    next_at: OwnedRwLockWriteGuard<Instant>,
    closed_since: Option<Instant>,
    closed: Option<OwnedRwLockWriteGuard<()>>,
}

impl Isolation {
    pub fn of(node: NodeId) -> Arc<Isolation> {
        let mut all = BY_NODE.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, isolation| isolation.strong_count() > 0);
        all.get(&node).and_then(Weak::upgrade).unwrap_or_else(|| {
            let lost = Arc::new(RwLock::new(Instant::now()));
            let isolation = Arc::new(Isolation { lost, open: Arc::default(), closer: watch::Sender::new(None) });
            all.insert(node, Arc::downgrade(&isolation));
            isolation
        })
    }

    /// Waits until the node is open. No trial begins while the guard exists.
    pub async fn keep_open(&self) -> RwLockReadGuard<'_, ()> {
        self.open.read().await
    }

    /// Waits until the worker that closes the node is another one than `known`.
    pub async fn next_closer(&self, known: Option<WorkerId>) -> Option<WorkerId> {
        *self.closer.subscribe().wait_for(|closer| *closer != known).await.ok()?
    }

    /// The error is the ending of a job that cannot run now.
    pub async fn permit(self: &Arc<Self>, worker: WorkerId, must_run_alone: bool) -> Result<Permit, Ending> {
        let lost = Arc::clone(&self.lost);
        if !must_run_alone {
            return self.wait_for(lost.read_owned()).await.map(Permit::BesideOthers);
        }
        let next_at = self.wait_for(lost.write_owned()).await?;
        if *next_at > Instant::now() + WAIT_MAX {
            return Err(LATER);
        }
        sleep_until(*next_at).await;
        let mut run =
            IsolatedRun { isolation: Arc::clone(self), next_at, closed_since: Some(Instant::now()), closed: None };
        self.closer.send_replace(Some(worker));
        run.closed = Some(Arc::clone(&self.open).write_owned().await);
        Ok(Permit::Alone(Box::new(run)))
    }

    async fn wait_for<G>(&self, guard: impl Future<Output = G>) -> Result<G, Ending> {
        tokio::select! {
            biased;
            guard = timeout(WAIT_MAX, guard) => guard.map_err(|_| LATER),
            _ = self.next_closer(None) => Err(Ending::Returned),
        }
    }
}

impl IsolatedRun {
    pub async fn open_in_time(&mut self, hold: &Hold) {
        if hold.sleep(CLOSED_MAX).await.is_ok() {
            self.open();
        }
    }

    /// The node stays open as long as it was closed, so many trials take at most half of its time.
    fn open(&mut self) {
        if let Some(since) = self.closed_since.take() {
            *self.next_at = Instant::now() + since.elapsed();
            self.isolation.closer.send_replace(None);
            self.closed = None;
        }
    }
}

impl Drop for IsolatedRun {
    fn drop(&mut self) {
        self.open();
    }
}
