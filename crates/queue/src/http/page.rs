//! The back end of the dashboard's queue view: it lists jobs, and runs the actions behind the buttons.
//!
//! The dashboard sends each request as a named [`Action`] on a row of its table "Queues". So the view also works on a
//! node that does not serve the routes under `/v1`.

use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use serde::Deserialize;
use serde_json::{Value, json};
use slimcluster::metrics::{Action, ActionAnswer, ShownTable};
use slimcluster::{ExtensionError, Result, log};

use super::counted;
use super::history::{History, SAMPLE_EVERY};
use super::operations::{job_view, job_view_with};
use crate::limits::LISTED_MAX;
use crate::service::QueueService;
use crate::state::{Backlog, Cursor};
use crate::{JobFilter, JobId, JobState, Queue, StoredJob};

/// `jobs` lists jobs, `ids` only their ids, and `job` shows one. The other actions change the queue, so they are
/// logged.
const READ_ONLY_ACTIONS: &[&str] = &["jobs", "ids", "job"];
const JOBS_SHOWN: usize = 25;
/// Lists show only the beginning of a payload: the dashboard polls every second, and a payload may have 1 MiB.
const PAYLOAD_BYTES_SHOWN: usize = 200;
/// Enough for `counted::IDS_MAX` ids.
const BODY_BYTES_MAX: usize = 256 << 10;

/// The JSON body of a request from the dashboard. Each action uses some of the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Asked {
    id: Option<JobId>,
    state: Option<JobState>,
    key: Option<String>,
    /// The pagination cursor: the field `next` of the previous response. It is a string, because JavaScript would round
    /// its 64-bit numbers.
    from: Option<String>,
    /// The jobs that the operator has confirmed. `clear` and `retry-dead` change no others.
    ids: Option<Vec<JobId>>,
}

/// Adds the actions to the dashboard's table, and starts the task that samples the history until the service is
/// dropped.
pub(crate) fn add_actions(table: ShownTable, service: Weak<QueueService>) -> ShownTable {
    let history = Arc::<History>::default();
    tokio::spawn(take_samples(service.clone(), Arc::clone(&history)));
    table
        .with_read_only_actions(READ_ONLY_ACTIONS)
        .with_actions(move |action| answer(service.upgrade(), Arc::clone(&history), action))
}

async fn take_samples(service: Weak<QueueService>, history: Arc<History>) {
    loop {
        tokio::time::sleep(SAMPLE_EVERY).await;
        let Some(service) = service.upgrade() else { return };
        // A node that has not caught up yet has no sample. The closure must return a `bool`, which only `wait_for`
        // uses.
        let _ = service.store.read_local(&mut |queues| {
            let counts = queues.all().into_iter().map(|(name, queue)| (name.to_owned(), queue.counts_at_last_change()));
            history.add(counts.map(|(name, it)| (name, [it.finished, it.failed, it.ready])).collect());
            true
        });
    }
}

/// Runs one action. `action.row` is the name of the queue.
async fn answer(service: Option<Arc<QueueService>>, history: Arc<History>, mut action: Action) -> Result<ActionAnswer> {
    let service = service.ok_or_else(|| {
        ExtensionError::not_applied(
            404,
            "this node no longer serves the queue, because the program has dropped its handle: use another node",
        )
    })?;
    // No action pushes or decodes a job, so this handle needs no size limit and no payload type.
    let queue = Queue::<()> { service, name: action.row.as_str().into(), bytes_max: None, payloads: PhantomData };
    let mut body = Vec::new();
    // The read stops soon after the limit. A body that is cut there is not valid JSON, and is refused below.
    while let Some(piece) = action.body.recv().await
        && body.len() <= BODY_BYTES_MAX
    {
        body.extend(piece.map_err(invalid)?);
    }
    let Asked { id, state, key, from, ids } = serde_json::from_slice(&body).map_err(invalid)?;
    if !READ_ONLY_ACTIONS.contains(&action.name.as_str()) {
        let node = queue.service.store.cluster().node_name();
        let job = id.map(tracing::field::display);
        let state = state.map(tracing::field::debug);
        log!(INFO, node, queue = queue.name(), job, state, "an operator asks for {:?}", action.name);
    }
    let id = || id.ok_or_else(|| invalid("give the `id` of a job"));
    let state = || state.ok_or_else(|| invalid("give the `state` of the jobs"));
    let filter = || state().map(|state| JobFilter { state: Some(state), key: key.clone() });
    let changed = |is_done| match is_done {
        true => Ok(json!({ "changed": 1 })),
        false => Err(ExtensionError::not_applied(409, "the job has changed its state meanwhile, so nothing was done")),
    };
    let answer = match action.name.as_str() {
        "jobs" => {
            let mut view = if key.is_some() {
                search(&queue, &filter()?, from).await?
            } else {
                list(&queue, state()?, from).await?
            };
            view["history"] = history.view(queue.name());
            view
        }
        "job" => json!(queue.job(id()?).await?.as_ref().map(job_view)),
        "retry" => changed(queue.retry(id()?).await?)?,
        "release" => changed(queue.release(id()?).await?)?,
        "cancel" => changed(queue.cancel(id()?).await?)?,
        "delete" => changed(queue.delete(id()?).await?)?,
        "ids" => counted::list(&queue, &filter()?, parse_id(from)?).await?,
        "retry-dead" if let Some(ids) = ids => json!({ "changed": counted::retry(&queue, ids).await? }),
        "clear" if let Some(ids) = ids => json!({ "changed": counted::delete(&queue, state()?, ids).await? }),
        "retry-dead" => json!({ "changed": retry_dead(&queue, key).await? }),
        "clear" => json!({ "changed": queue.clear(&filter()?).await? }),
        "pause" => queue.pause().await.map(|()| json!({ "paused": true }))?,
        "resume" => queue.resume().await.map(|()| json!({ "paused": false }))?,
        other => return Err(invalid(format_args!("{other:?} is no action on a queue")).into()),
    };
    // The response is sent in one piece, not as a stream.
    Ok(ActionAnswer::Whole(format!("{answer}\n").into_bytes()))
}

/// One page of the jobs in a state, with the workers of the queue.
async fn list(queue: &Queue<()>, state: JobState, from: Option<String>) -> Result<Value> {
    let from: Cursor = from.map_or(Ok(Cursor::default()), |text| serde_json::from_str(&text)).map_err(invalid)?;
    let read = |backlog: &Backlog| {
        let (page_ids, next_cursor) = backlog.browse(state, from, JOBS_SHOWN);
        (page_ids.into_iter().filter_map(|id| backlog.job(id)).collect::<Vec<_>>(), next_cursor, backlog.worker_views())
    };
    let (jobs, next_cursor, workers) = queue.read(read).await?;
    let next = next_cursor.map(|cursor| json!(cursor).to_string());
    Ok(json!({ "jobs": previews(&jobs), "next": next, "workers": workers }))
}

/// Like `list`, for the jobs with one job key. Job keys have no index, so this may scan the whole queue.
async fn search(queue: &Queue<()>, filter: &JobFilter, from: Option<String>) -> Result<Value> {
    let page = queue.page(filter, parse_id(from)?, JOBS_SHOWN).await?;
    let next = if page.has_more { page.jobs.last().map(|job| job.id.to_string()) } else { None };
    Ok(json!({ "jobs": previews(&page.jobs), "next": next, "workers": queue.read(Backlog::worker_views).await? }))
}

/// Retries the dead jobs, and returns how many. The number of dead jobs at the start bounds the loop, so it ends even
/// if jobs keep dying.
async fn retry_dead(queue: &Queue<()>, key: Option<String>) -> Result<u64> {
    let filter = JobFilter { state: Some(JobState::Dead), key };
    let dead = queue.counts().await?.dead;
    let mut retried = 0;
    let mut after = None;
    while retried < dead {
        let jobs = queue.find(&filter, after, LISTED_MAX).await;
        let partly = |error| {
            ExtensionError::unknown(504, format!("some dead jobs may not have been retried, so try again: {error}"))
        };
        let ids: Vec<JobId> = jobs.map_err(partly)?.iter().map(|job| job.id).collect();
        let Some(last) = ids.last() else { break };
        after = Some(*last);
        retried += counted::retry(queue, ids).await?;
    }
    Ok(retried)
}

fn parse_id(text: Option<String>) -> Result<Option<JobId>> {
    Ok(text.map(|text| text.parse::<u64>()).transpose().map_err(invalid)?.map(JobId::from))
}

fn previews(jobs: &[StoredJob<()>]) -> Value {
    let preview = |job: &StoredJob<()>| {
        let beginning = String::from_utf8_lossy(&job.bytes()[..job.bytes().len().min(PAYLOAD_BYTES_SHOWN)]);
        let rest = if job.bytes().len() > PAYLOAD_BYTES_SHOWN { "…" } else { "" };
        job_view_with(job, format!("{beginning}{rest}").as_bytes())
    };
    jobs.iter().map(preview).collect()
}

fn invalid(reason: impl std::fmt::Display) -> ExtensionError {
    ExtensionError::not_applied(400, format!("the request is refused: {reason}"))
}
