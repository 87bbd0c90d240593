//! Runs the handler for one attempt of a job, in a task of its own.

use std::future::pending;
use std::sync::Arc;

use slimcluster::Hold;
use tokio::sync::OwnedRwLockWriteGuard;
use tokio::task::JoinError;

use super::handle::Setup;
use super::reports::insist;
use crate::state::{Claimed, Command, Ending, Reply};

/// A trial lasts until the log knows its end. Otherwise another job could kill the process before that.
pub(super) type Trial = Option<OwnedRwLockWriteGuard<()>>;

pub(super) async fn run(setup: Arc<Setup>, job: Claimed, hold: Hold) -> (Ending, Trial) {
    let mut trial = None;
    let attempt = async {
        let _beside_others = if job.was_lost && !job.is_on_trial { Some(setup.trials.read().await) } else { None };
        if job.is_on_trial {
            trial = Some(Arc::clone(&setup.trials).write_owned().await);
            // The box keeps this rare wait out of the task of every job.
            if Box::pin(insist(&setup, Command::Begin(job.id, job.token), None)).await != Some(Reply::Done) {
                return Ending::Returned;
            }
        }
        tokio::select! {
            biased;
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
    (ending, trial)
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
