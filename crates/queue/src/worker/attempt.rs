//! Runs the handler for one attempt of a job, in a task of its own, with its time limit.
//!
//! A job that was *lost* before, because its worker died, may be a poison job. It first needs a [`Permit`] from
//! `isolation.rs`.

use std::future::pending;
use std::sync::Arc;

use slimcluster::Hold;
use tokio::task::JoinError;

use super::handle::WorkerContext;
use super::isolation::Permit;
use super::reports::submit_until_done;
use crate::state::{Claimed, Command, Ending, Reply, WorkerId};

/// Returns the result of the attempt, and the permit if the job needed one.
///
/// The caller must keep the permit until the result is in the log. Otherwise another job could start and crash the
/// process, and this job would be blamed.
pub(super) async fn run(
    context: Arc<WorkerContext>,
    worker: WorkerId,
    job: Claimed,
    hold: Hold,
) -> (Ending, Option<Permit>) {
    let mut permit = None;
    let attempt = async {
        if job.was_lost {
            // `Hold::run` gives up if the hold is lost. The box keeps this rare wait out of the task of every job.
            match Box::pin(hold.run(admit(&context, worker, &job))).await.unwrap_or(Err(Ending::Returned)) {
                Ok(given) => permit = Some(given),
                Err(ending) => return ending,
            }
        }
        // `Alone` is the permit of a trial, for which the node starts no other job. If the trial takes too long, this
        // lets other jobs start again. The future never completes.
        let end_long_isolation = async {
            if let Some(Permit::Alone(run)) = &mut permit {
                Box::pin(run.reopen_after_timeout(&hold)).await;
            }
            pending().await
        };
        tokio::select! {
            biased;
            never = end_long_isolation => never,
            ending = (context.handler)(job, hold.clone()) => ending,
            ending = time_limit_exceeded(&context, &hold) => ending,
        }
    };
    // Unlike `Hold::run`, this lets the handler go on for a short time when the node stops gracefully.
    let ending = match hold.run_to_the_end(attempt).await {
        // The hold is lost, for example because the node stops. A handler that notices this usually returns an error,
        // which must not use an attempt. `None` means that the handler has not chosen a pause with `retry_after`.
        Ok(Ending::Failed(_, None)) if !hold.is_held() => Ending::Returned,
        Ok(ending) => ending,
        // The handler was dropped, because the hold is lost or the job was cancelled. `Returned` uses no attempt.
        Err(_) => Ending::Returned,
    };
    (ending, permit)
}

/// Waits until a job that was lost before may run. It records the start in the log first, so that a crash can be blamed
/// on the job.
async fn admit(context: &WorkerContext, worker: WorkerId, job: &Claimed) -> Result<Permit, Ending> {
    let permit = context.isolation.permit(worker, job.must_run_alone()).await?;
    // No hold fences this command (`None`), because the claim token does: the reply is not `Done` if the claim has
    // ended.
    let reply = submit_until_done(context, Command::Begin(job.id, job.token), None).await;
    if reply == Some(Reply::Done) { Ok(permit) } else { Err(Ending::Returned) }
}

/// Completes with a failure when the handler's time limit is over. Without a limit, it never completes.
async fn time_limit_exceeded(context: &WorkerContext, hold: &Hold) -> Ending {
    match context.work.time_limit {
        // `Hold::sleep` fails if the hold is lost first, and that is no failure of the handler. The `None` below
        // selects the usual backoff.
        Some(time) if Box::pin(hold.sleep(time)).await.is_ok() => {
            Ending::Failed(format!("the handler has exceeded its time limit of {time:?}"), None)
        }
        _ => pending().await,
    }
}

/// The result of an attempt whose task has panicked or was aborted.
pub(super) fn ending_of_failed_task(error: JoinError) -> Ending {
    // An aborted task is not the job's fault, so the job goes back without using an attempt.
    let Ok(panic) = error.try_into_panic() else { return Ending::Returned };
    let text = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    // Without a pause of its own (`None`), the retry comes after the usual backoff.
    Ending::Failed(format!("the handler has panicked: {}", text.unwrap_or("without a message")), None)
}
