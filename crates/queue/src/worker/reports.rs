//! Submits the commands of a worker, such as the results of its jobs, and retries each until it is committed.
//!
//! A retry after an unknown outcome is safe, because these commands are idempotent.

use std::time::Duration;

use slimcluster::{Hold, Refused, SubmitError, log};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

use super::handle::WorkerContext;
use super::isolation::Permit;
use crate::QueueError;
use crate::limits::BATCH_MAX;
use crate::state::{Command, Ended, Reply};

/// The pause after a temporary error, such as an election.
const PAUSE: Duration = Duration::from_millis(50);
/// The pause after an error that an operator must fix.
const LONG_PAUSE: Duration = Duration::from_secs(5);

/// Reports results until the channel is closed. Those that arrive while one command runs make up the next command.
pub(super) async fn send_all(context: &WorkerContext, mut ended: UnboundedReceiver<(Ended, Option<Permit>)>) {
    let mut batch = Vec::new();
    while ended.recv_many(&mut batch, BATCH_MAX).await > 0 {
        // A permit keeps other jobs away from a job that may crash the process. It is dropped only after the report is
        // committed, so that a crash by a later job is not blamed on this one.
        let (report, _permits): (Vec<Ended>, Vec<Option<Permit>>) = batch.drain(..).unzip();
        // No hold fences a report, so it still counts after the worker has lost its lock. The queue ignores the result
        // of a claim that has ended.
        submit_until_done(context, Command::Report(report), None).await;
    }
}

/// Submits a command until it has a reply. With a `fence`, the cluster rejects the command once that hold is lost.
/// Returns `None` in that case, or if the node stops.
pub(super) async fn submit_until_done(
    context: &WorkerContext,
    command: Command,
    fence: Option<&Hold>,
) -> Option<Reply> {
    let store = &context.service.store;
    let queue = &*context.queue;
    loop {
        // `Refused::Lost` means that the hold of `fence` is lost. `Unknown` means that the command may have been
        // applied.
        match store.submit(queue, command.clone(), fence).await {
            Ok(reply) => return Some(reply),
            Err(QueueError::Submit(
                SubmitError::NodeStopped | SubmitError::NotCommitted(Refused::ShuttingDown | Refused::Lost),
            )) => return None,
            Err(QueueError::Submit(
                SubmitError::Unknown { .. } | SubmitError::NotCommitted(Refused::NoLeader { .. } | Refused::Overloaded),
            )) => sleep(PAUSE).await,
            Err(error) => {
                log!(
                    WARN,
                    node = store.cluster().node_name(),
                    queue,
                    "a worker waits: {error}; it cannot update its queue, and tries again in {LONG_PAUSE:?}"
                );
                sleep(LONG_PAUSE).await;
            }
        }
    }
}
