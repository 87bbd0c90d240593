//! The requests of the program, such as HTTP handlers, for `DatabaseFile::confirm` and its layer.
//!
//! A linearizable read costs a *round*: a round trip in which the node catches up with the cluster. With `per_request`
//! reads, the statements of a request share one round. At the end of any request, its answer waits until the log has
//! decided the *pending* commits that it may have read: those of this node that were still being replicated.
//!
//! Both savings are safe only for the request's own statements. A statement finds its request in a task-local value,
//! which `in_request` carries to another thread. sqlx runs statements on threads of its own, so its pool tells each
//! connection the request's number instead (`handle/sqlx.rs`). A statement without a running request saves nothing.

use std::collections::BTreeMap;
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use slimcluster::ReadError;
use slimcluster_pages::{Instant, PageError};

use super::Replica;
use crate::base::address::Reads;
use crate::base::lock;
use crate::mutants::mutant;
use crate::{Cause, Failure};

/// A long request makes a new round after this time, so that it notices the loss of its cluster.
const ROUND_SHARED_FOR: Duration = Duration::from_secs(1);

/// The running requests of all databases, by their numbers.
static RUNNING: Mutex<BTreeMap<i64, Arc<Request>>> = Mutex::new(BTreeMap::new());

tokio::task_local! {
    static CURRENT: Option<Arc<Request>>;
}

/// One call of `confirm`, for one database.
pub(crate) struct Request {
    /// No two requests of a process have the same number, and none has 0.
    pub number: i64,
    /// The address of its `Replica`, which the request borrows while it runs.
    replica: usize,
    /// The request around this one, usually that of another database.
    outer: Option<Arc<Request>>,
    is_running: AtomicBool,
    round: Mutex<Option<Round>>,
}

#[derive(Clone, Copy)]
struct Round {
    began: Instant,
    /// False if the node has only heard from a majority shortly *before* the request.
    is_proved: bool,
}

/// How far a statement can rely on the round of its request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SharedRound {
    Missing,
    /// The node very probably has all commits. That is enough for a statement whose commit proves it.
    Probable,
    Proved,
}

/// Ends its request, also if that is cancelled.
struct Running(Arc<Request>);

impl Request {
    /// The innermost request around the present code.
    pub fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }

    pub fn with_number(number: i64) -> Option<Arc<Self>> {
        lock(&RUNNING).get(&number).cloned()
    }

    pub fn is_any_running() -> bool {
        !lock(&RUNNING).is_empty()
    }

    /// Runs blocking `work` as a part of `request`.
    pub fn enter<T>(request: Option<Arc<Self>>, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(request, work)
    }

    /// This request or the nearest one around it that belongs to `replica`, if that still runs.
    pub fn of(self: &Arc<Self>, replica: &Replica) -> Option<Arc<Self>> {
        let mut requests = std::iter::successors(Some(self), |request| request.outer.as_ref());
        let nearest = requests.find(|request| request.replica == ptr::from_ref(replica).addr())?;
        nearest.is_running().then(|| Arc::clone(nearest))
    }

    pub fn is_running(&self) -> bool {
        self.is_running.load(Ordering::SeqCst)
    }
}

impl Running {
    fn begin(replica: &Replica, round: Option<Round>) -> Self {
        static NEXT: AtomicI64 = AtomicI64::new(1);
        let request = Arc::new(Request {
            number: NEXT.fetch_add(1, Ordering::Relaxed),
            replica: ptr::from_ref(replica).addr(),
            outer: Request::current(),
            is_running: true.into(),
            round: round.into(),
        });
        lock(&RUNNING).insert(request.number, Arc::clone(&request));
        Running(request)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.is_running.store(false, Ordering::SeqCst);
        lock(&RUNNING).remove(&self.0.number);
    }
}

impl Replica {
    /// See [`DatabaseFile::confirm`](crate::DatabaseFile::confirm).
    pub async fn run_request<T>(&self, reads: Reads, work: impl Future<Output = T>) -> Result<T, Failure> {
        let mut round = None;
        if reads == Reads::PerRequest {
            self.wait_for_start(reads).await;
            round = Some(Round { began: self.now(), is_proved: true });
            self.catch_up(reads).await.map_err(Failure::of)?;
        }
        self.run_and_confirm_reads(round, work).await
    }

    /// The same for a request that will probably commit. On the leader, its round waits for the first statement that
    /// needs one. A write outside a transaction needs none.
    #[cfg(feature = "http")]
    pub async fn run_writing_request<T: Send>(&self, work: impl Future<Output = T> + Send) -> Result<T, Failure> {
        if !self.cluster().is_leader() {
            return self.run_request(Reads::PerRequest, work).await;
        }
        self.wait_for_start(Reads::PerRequest).await;
        // `latest_during` only requires that the leader has heard from a majority within half a second.
        let began = Instant::ZERO + self.now().since(Instant::ZERO + Duration::from_millis(500));
        let mut answer_if_run = None;
        let request = async {
            answer_if_run = Some(self.run_and_confirm_reads(Some(Round { began, is_proved: false }), work).await);
        };
        let round = self.machine.latest_during(std::pin::pin!(request)).await;
        // An error after the request has run makes its outcome unknown.
        match (answer_if_run, round) {
            (Some(answer), Ok(())) => answer,
            (None, Err(error)) => Err(Failure::of(self.unreadable(error))),
            _ => Err(Failure::new(
                Cause::Unknown,
                "the outcome is unknown: this node could not confirm that it still leads",
            )),
        }
    }

    pub fn shared_round(&self, reads: Reads, request: Option<&Request>) -> SharedRound {
        if reads != Reads::PerRequest {
            return SharedRound::Missing;
        }
        if request.is_none() && mutant!(RoundOfAnotherRequest) {
            return SharedRound::Proved;
        }
        match request.and_then(|request| *lock(&request.round)) {
            Some(round) if self.now().since(round.began) >= ROUND_SHARED_FOR => SharedRound::Missing,
            Some(Round { is_proved: true, .. }) => SharedRound::Proved,
            Some(_) => SharedRound::Probable,
            None => SharedRound::Missing,
        }
    }

    /// Waits until the current version is new enough for a statement of `request`.
    pub async fn catch_up_statement(&self, reads: Reads, request: Option<&Request>) -> Result<(), PageError> {
        if self.shared_round(reads, request) == SharedRound::Proved {
            // The database applies the log on its own thread. A queue job can start before that thread has applied the
            // transaction that pushed the job, so even a shared round waits for that thread.
            return self.catch_up_with_node().await;
        }
        let began = self.now();
        self.try_catch_up(reads).await.map_err(|error| {
            // The node may know a leader that it cannot reach, or one that was elected just too late.
            // So this counts as an outage here, whatever the status says. `confirm` then distrusts the running
            // requests.
            if matches!(error, ReadError::NoLeader { .. }) {
                self.outages.count();
            }
            self.unreadable(error)
        })?;
        if let (Some(request), Reads::PerRequest) = (request, reads) {
            *lock(&request.round) = Some(Round { began, is_proved: true });
        }
        Ok(())
    }

    /// Runs `work`, and then waits for the pending commits that it may have read. Fails if one of them is lost.
    async fn run_and_confirm_reads<T>(
        &self,
        round: Option<Round>,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let lost_before = self.pages.lost_reads();
        let running = Running::begin(self, round);
        let answer = CURRENT.scope(Some(Arc::clone(&running.0)), work).await;
        // From here on, no transaction of this request begins to read a pending commit.
        drop(running);
        let reason = "the outcome is unknown: the answer may rest on a commit that this node has lost";
        if self.pages.confirm_reads(lost_before).await { Ok(answer) } else { Err(Failure::new(Cause::Unknown, reason)) }
    }
}
