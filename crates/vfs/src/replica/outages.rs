//! Counts the statements that have failed because of an outage of the cluster, so that no request can hide one.
//!
//! A handler may treat any SQL error as "no row", and answer 404. So `DatabaseFile::confirm` and its layer compare this
//! counter before and after a request, and report an unknown outcome if it has changed.
//!
//! A handler may use a connection that does not know its request, so one failure counts against all requests that run
//! on the node. So only failures count that hit those requests too: a lost majority, a lost leadership, an unknown
//! outcome, and the stop of the node. A busy database, a limit, a slow node and a migration do not.

use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::FutureExt as _;
use slimcluster::Stage;
use slimcluster_pages::PageError;

use super::Replica;
use crate::{Cause, Failure};

const MAY_BE_HIDDEN: &str =
    "the outcome is unknown: a statement has failed in a cluster outage, and the request may have ignored that error";

#[derive(Default)]
pub(crate) struct Outages(AtomicU64);

impl Outages {
    /// Call this before the driver gets the error. Otherwise its request could end before the counter changes.
    pub(super) fn count(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl Replica {
    /// Logs and remembers the failure of a statement, and counts it if an outage has caused it.
    pub fn record_statement_failure(&self, failure: &Failure) {
        let is_outage = match failure.cause() {
            Cause::Unknown => true,
            Cause::Unavailable if self.cluster().stopping().now_or_never().is_some() => true,
            Cause::Interrupted if self.cluster().is_stopped() => true,
            // A cluster with a leader has refused the statement for a reason of its own.
            Cause::Unavailable => {
                let status = self.cluster().status();
                status.leader.is_none()
                    || matches!(status.stage, Stage::WaitingForLeader { .. } | Stage::Stopped { .. })
            }
            // Of these, only `Displaced` counts: the node has lost the write token, or an earlier commit has failed.
            Cause::Interrupted => *failure == Failure::of(PageError::Displaced),
            _ => false,
        };
        if is_outage {
            self.outages.count();
        }
        self.record_failure(failure);
    }

    /// Also returns a failure if the cluster has failed a statement while `work` ran.
    pub async fn watch_outages<T>(&self, work: impl Future<Output = T>) -> (T, Option<Failure>) {
        let before = self.outages.0.load(Ordering::SeqCst);
        let answer = work.await;
        let has_failed = self.outages.0.load(Ordering::SeqCst) != before;
        (answer, has_failed.then(|| Failure::new(Cause::Unknown, MAY_BE_HIDDEN)))
    }
}
