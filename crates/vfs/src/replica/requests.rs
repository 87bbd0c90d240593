//! Runs a request of the program, such as an HTTP handler, for `DatabaseFile::confirm` and its layer.
//!
//! A linearizable read costs a *round*: a round trip in which the node catches up with the cluster. With `per_request`
//! reads, a request makes one round at its start, and its statements share it. At the end of any request, its answer
//! waits until the log has decided the *pending* commits that it may have read: those of this node that were still
//! being replicated.
//!
//! A driver runs a statement on any thread, so the VFS cannot tell to which request it belongs. Statements skip their
//! own round while *any* request runs that has caught up. A program that forgets the layer is therefore slow, and not
//! wrong.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use slimcluster::ReadError;
use slimcluster_pages::{Instant, PageError};
use tokio::sync::watch;

use super::Replica;
use crate::base::address::Reads;
use crate::base::lock;
use crate::{Cause, Failure};

/// A statement outside all requests lags by at most this time, even beside an endless request.
const ROUND_SHARED_FOR: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Requests {
    /// Each running request has a clone, so the reference count counts them.
    running: Arc<()>,
    /// Each request that has caught up has a clone. The value is the start of the latest round.
    caught_up: Arc<Mutex<Instant>>,
    /// The program has a layer that brings its writes to the leader.
    pub are_forwarded: watch::Sender<bool>,
}

impl Requests {
    pub fn are_running(&self) -> bool {
        Arc::strong_count(&self.running) > 1
    }

    #[must_use = "statements skip their round while this value exists"]
    fn share_round(&self, began: Instant) -> Arc<Mutex<Instant>> {
        self.on_round(began);
        Arc::clone(&self.caught_up)
    }

    /// Notes a successful round by the time of its start.
    fn on_round(&self, began: Instant) {
        let mut latest = lock(&self.caught_up);
        *latest = began.max(*latest);
    }
}

impl Replica {
    /// See [`DatabaseFile::confirm`](crate::DatabaseFile::confirm).
    pub async fn run_request<T>(&self, reads: Reads, work: impl Future<Output = T>) -> Result<T, Failure> {
        if reads != Reads::PerRequest {
            return self.run_and_confirm_reads(work).await;
        }
        self.wait_for_start(reads).await;
        let began = self.now();
        self.catch_up(reads).await.map_err(Failure::of)?;
        let _round = self.requests.share_round(began);
        self.run_and_confirm_reads(work).await
    }

    /// The same for a request that will probably commit. On the leader, that commit replaces the round.
    #[cfg(feature = "http")]
    pub async fn run_writing_request<T: Send>(&self, work: impl Future<Output = T> + Send) -> Result<T, Failure> {
        self.wait_for_start(Reads::PerRequest).await;
        // `latest_during` confirms the leader's role only after the request. Until then, its state may be half a second
        // old, so the round is dated back by that time.
        let began = Instant::ZERO + self.now().since(Instant::ZERO + Duration::from_millis(500));
        let mut answer_if_run = None;
        let request = async {
            let _round = self.requests.share_round(began);
            answer_if_run = Some(self.run_and_confirm_reads(work).await);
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

    /// Whether a statement can catch up without a round.
    pub fn shares_round(&self, reads: Reads) -> bool {
        let round = &self.requests.caught_up;
        reads == Reads::PerRequest && Arc::strong_count(round) > 1 && self.now().since(*lock(round)) < ROUND_SHARED_FOR
    }

    /// Waits until the current version is new enough for a statement.
    pub async fn catch_up_statement(&self, reads: Reads) -> Result<(), PageError> {
        if self.shares_round(reads) {
            // The database applies the log on its own thread. A queue job can start before that thread has applied the
            // transaction that pushed the job, so even a shared round waits for that thread.
            return self.machine.applied().await.map_err(|error| self.unreadable(error));
        }
        let began = (reads == Reads::PerRequest).then(|| self.now());
        self.try_catch_up(reads).await.map_err(|error| {
            // The node may know a leader that it cannot reach, or one that was elected just too late.
            // So this counts as an outage here, whatever the status says. `confirm` then distrusts the running
            // requests.
            if matches!(error, ReadError::NoLeader { .. }) {
                self.outages.count();
            }
            self.unreadable(error)
        })?;
        if let Some(began) = began {
            self.requests.on_round(began);
        }
        Ok(())
    }

    /// Runs `work`, and then waits for the pending commits that it may have read. Fails if one of them is lost.
    async fn run_and_confirm_reads<T>(&self, work: impl Future<Output = T>) -> Result<T, Failure> {
        let _running = Arc::clone(&self.requests.running);
        let lost_before = self.pages.lost_reads();
        let answer = work.await;
        let reason = "the outcome is unknown: the answer may rest on a commit that this node has lost";
        if self.pages.confirm_reads(lost_before).await { Ok(answer) } else { Err(Failure::new(Cause::Unknown, reason)) }
    }
}
