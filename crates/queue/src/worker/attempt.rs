//! Runs the handler for one attempt of a job, in a task of its own.

use std::future::pending;
use std::sync::Arc;

use slimcluster::Hold;
use tokio::task::JoinError;

use super::handle::Setup;
use super::isolation::Permit;
use super::reports::submit_until_done;
use crate::state::{Claimed, Command, Ending, Reply, WorkerId};

/// Keep the permit until the log knows the end. Otherwise another job could kill the process before that.
pub(super) async fn run(setup: Arc<Setup>, worker: WorkerId, job: Claimed, hold: Hold) -> (Ending, Option<Permit>) {
    let mut permit = None;
    let attempt = async {
        if job.was_lost {
            // The box keeps this rare wait out of the task of every job.
            match Box::pin(hold.run(admit(&setup, worker, &job))).await.unwrap_or(Err(Ending::Returned)) {
                Ok(given) => permit = Some(given),
                Err(ending) => return ending,
            }
        }
        let long_run = async {
            if let Some(Permit::Alone(run)) = &mut permit {
                Box::pin(run.open_in_time(&hold)).await;
            }
            pending().await
        };
        tokio::select! {
            biased;
            never = long_run => never,
            ending = (setup.handler)(job, hold.clone()) => ending,
            ending = time_is_up(&setup, &hold) => ending,
        }
    };
    let ending = match hold.run_to_the_end(attempt).await {
        // A handler that notices the stop of its node usually passes that on as an error.
        Ok(Ending::Failed(_, None)) if !hold.is_held() => Ending::Returned,
        Ok(ending) => ending,
        Err(_) => Ending::Returned,
    };
    (ending, permit)
}

/// Lets a job begin that was lost before. The log must know of that before the job can kill the process.
async fn admit(setup: &Setup, worker: WorkerId, job: &Claimed) -> Result<Permit, Ending> {
    let permit = setup.isolation.permit(worker, job.must_run_alone()).await?;
    let reply = submit_until_done(setup, Command::Begin(job.id, job.token), None).await;
    if reply == Some(Reply::Done) { Ok(permit) } else { Err(Ending::Returned) }
}

async fn time_is_up(setup: &Setup, hold: &Hold) -> Ending {
    match setup.work.time_limit {
        Some(time) if Box::pin(hold.sleep(time)).await.is_ok() => {
            Ending::Failed(format!("the handler has exceeded its time limit of {time:?}"), None)
        }
        _ => pending().await,
    }
}

/// The end of an attempt whose task has not returned.
pub(super) fn broken(error: JoinError) -> Ending {
    let Ok(panic) = error.try_into_panic() else { return Ending::Returned };
    let text = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    Ending::Failed(format!("the handler has panicked: {}", text.unwrap_or("without a message")), None)
}
