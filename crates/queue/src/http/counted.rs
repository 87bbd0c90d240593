//! Changes many jobs for the dashboard, and none that the operator has not confirmed.
//!
//! A count or a highest id would not do as the bound, because an older job may enter the state while the operator reads
//! the question. So the dashboard lists the ids, asks with their number, and sends them back.

use serde_json::{Value, json};
use slimcluster::{ExtensionError, Result};

use crate::limits::LISTED_MAX;
use crate::state::{Backlog, Command, Reply};
use crate::{JobFilter, JobId, JobState, Queue};

/// One request lists or changes at most this many jobs.
const IDS_MAX: usize = 10 * LISTED_MAX;

/// The ids after `after`, in their order. `next` continues the list.
pub(super) async fn list(queue: &Queue<()>, filter: &JobFilter, mut after: Option<JobId>) -> Result<Value> {
    let mut ids = Vec::new();
    for _ in 0..IDS_MAX / LISTED_MAX {
        let page = queue.page(filter, after, LISTED_MAX).await?;
        ids.extend(page.jobs.iter().map(|job| job.id));
        after = ids.last().copied().filter(|_| page.has_more);
        if after.is_none() {
            break;
        }
    }
    Ok(json!({ "ids": ids, "next": after.map(|id| id.to_string()) }))
}

/// Retries those of the jobs that are still dead. Returns their number.
pub(super) async fn retry(queue: &Queue<()>, ids: Vec<JobId>) -> Result<u64> {
    submit(queue, ids.into_iter().map(Command::Retry).collect()).await
}

/// Deletes those of the jobs that still have this state. Returns their number.
pub(super) async fn delete(queue: &Queue<()>, state: JobState, mut ids: Vec<JobId>) -> Result<u64> {
    let command = match state {
        JobState::Running => {
            return Err(ExtensionError::not_applied(400, "cancel or release each running job instead").into());
        }
        JobState::Dead => Command::Delete,
        JobState::Delayed | JobState::Ready => Command::Cancel,
    };
    // The newest job goes first, so that no ordered job starts because the one in front of it was deleted.
    ids.sort_unstable_by(|a, b| b.cmp(a));
    let mut deleted = 0;
    for ids in ids.chunks(LISTED_MAX) {
        let unchanged = |backlog: &Backlog| {
            let has_state = |id: &JobId| backlog.job::<()>(*id).is_some_and(|job| job.state == state);
            ids.iter().copied().filter(has_state).map(command).collect()
        };
        deleted += submit(queue, queue.read(unchanged).await.map_err(partly)?).await?;
    }
    Ok(deleted)
}

/// A job that has left its state gets the reply `Conflict`, and is not counted.
async fn submit(queue: &Queue<()>, commands: Vec<Command>) -> Result<u64> {
    let mut done = 0;
    for reply in queue.service.store.submit_all(queue.name(), commands).await {
        done += u64::from(reply.map_err(partly)? == Reply::Done);
    }
    Ok(done)
}

fn partly(error: impl std::fmt::Display) -> ExtensionError {
    ExtensionError::unknown(504, format!("some jobs may not have been changed, so try again: {error}"))
}
