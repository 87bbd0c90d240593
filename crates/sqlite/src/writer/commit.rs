//! Submits the commit of a batch of write calls to the Raft log, and handles an unknown outcome.
//!
//! A success is reported by the *page store*, the state machine that writes the replicated database pages, once it has
//! applied the commit. So this file answers callers only after failures.

use std::sync::Arc;
use std::time::{Duration, Instant};

use slimcluster::disk::OnDisk;
use slimcluster::{Refused, SubmitError};
use slimcluster_pages::{Command, PageError};
use tokio::time::sleep;

use super::call::Call;
use super::queue::refused;
use crate::engine::unknown_outcome;
use crate::machine::Machine;
use crate::sql::limits::Caller as _;

/// A refused commit is submitted again for this time. After that, its calls go back to the queue.
const SUBMIT_RETRY_FOR: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);

/// Submits the commit. While its outcome is unknown, this resubmits it under the same command id, which the cluster
/// deduplicates. That goes on as long as any caller waits.
pub(super) async fn submit(machine: OnDisk<Machine>, command: Command, calls: Vec<Arc<Call>>) -> Result<(), PageError> {
    let mut result = machine.submit_within(SUBMIT_RETRY_FOR, command.into()).await;
    while let Err(unknown @ SubmitError::Unknown { id }) = &result {
        let late = calls.iter().filter(|call| call.is_late(Instant::now()));
        late.for_each(|call| call.answer(Err(unknown.clone().into())));
        if calls.iter().all(|call| call.has_stopped_waiting()) || machine.cluster().is_stopped() {
            break;
        }
        sleep(PAUSE).await;
        result = machine.resubmit(*id).await;
    }
    result.map(drop).map_err(|error| match error {
        SubmitError::NotCommitted(Refused::Lost) => {
            // The commit was refused because its *fence*, the hold on which it depends, was lost. Calls with different
            // holds can share a fence. If the hold of `machine` has ended on this node too, only that one may be lost.
            // The calls then stay unanswered, and the next batch checks the hold of each.
            if machine.fence().is_ok() {
                let fenced = calls.iter().filter(|call| call.hold.is_some());
                fenced.for_each(|call| call.answer(Err(refused(Refused::Lost))));
            }
            // This tells the batch that the commit was certainly not applied, so its other calls run again.
            PageError::Displaced
        }
        SubmitError::NotCommitted(reason) => PageError::Unavailable(reason.to_string()),
        // The log entry is applied, but its reply is lost. The page store may have refused the commit in it.
        SubmitError::Reply(reason) => PageError::Unknown(reason),
        error => {
            calls.iter().for_each(|call| call.answer(Err(error.clone().into())));
            PageError::Unknown(error.to_string())
        }
    })
}

/// Tells the callers that the outcome is unknown. The page store cannot find it out, because it has stopped, has no
/// space, or is being replaced by another node's copy.
pub(super) fn answer_unknown_outcome(machine: &OnDisk<Machine>, calls: &[Arc<Call>]) {
    let error = unknown_outcome(machine);
    calls.iter().for_each(|call| call.answer(Err(error.clone().into())));
}
