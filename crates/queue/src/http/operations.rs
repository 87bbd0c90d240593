//! The HTTP routes for operators, which `slimcluster queues` also calls: counts, job lists, pause and resume, and
//! changes of single jobs. Each route calls the method of `Queue` with the same purpose.

use std::collections::BTreeMap;
use std::time::SystemTime;

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response, Result};
use serde::Deserialize;
use serde_json::{Value, json};
use slimcluster::internal::{Content, Invalid, NoParameters, Parameters};

use super::{Api, Payload, QueuePath, done_or_conflict, refused};
use crate::error::check_range;
use crate::limits::LISTED_MAX;
use crate::new_job::wall_time;
use crate::state::{Backlogs, Page};
use crate::{Counts, JobFilter, JobId, JobState, StoredJob};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PageQuery {
    after: Option<JobId>,
    limit: Option<usize>,
    state: Option<JobState>,
    key: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClearQuery {
    state: Option<JobState>,
    key: Option<String>,
}

pub(super) async fn list(State(api): State<Arc<Api>>, _: NoParameters) -> Result<Response> {
    let now = api.queues.cluster().wall_time();
    let read = |queues: &dyn Backlogs| -> BTreeMap<String, Counts> {
        queues.all().into_iter().map(|(name, queue)| (name.to_owned(), queue.counts(now))).collect()
    };
    let mut all = api.queues.service.store.read(read).await?;
    // These queues are in state machines of the user, so the read above does not have them.
    for queue in api.queues.served.values() {
        all.insert(queue.name().to_owned(), queue.counts().await?);
    }
    Ok(Json(all.iter().map(|(name, counts)| counts_view(name, counts)).collect::<Value>()).into_response())
}

pub(super) async fn counts(QueuePath { queue, .. }: QueuePath, _: NoParameters) -> Result<Response> {
    Ok(Json(counts_view(queue.name(), &queue.counts().await?)).into_response())
}

pub(super) async fn pause(QueuePath { queue, .. }: QueuePath, _: NoParameters) -> Result<Response> {
    queue.pause().await?;
    Ok(Json(json!({ "paused": true })).into_response())
}

pub(super) async fn resume(QueuePath { queue, .. }: QueuePath, _: NoParameters) -> Result<Response> {
    queue.resume().await?;
    Ok(Json(json!({ "paused": false })).into_response())
}

pub(super) async fn remove(QueuePath { queue, .. }: QueuePath, _: NoParameters) -> Result<Response> {
    Ok(match queue.remove().await? {
        true => Json(json!({ "removed": true })).into_response(),
        false => refused(
            StatusCode::CONFLICT,
            "the queue cannot be removed while it has jobs, workers or more than 1 MiB of idempotency keys: clear its \
             jobs, stop its workers, and let the keys expire",
        ),
    })
}

pub(super) async fn clear(
    QueuePath { queue, .. }: QueuePath,
    Parameters(ClearQuery { state, key }): Parameters<ClearQuery>,
    Content(body): Content,
) -> Result<Response> {
    // A filter in the body must not be ignored, because all waiting jobs would be deleted.
    if !matches!(body.trim_ascii(), b"" | b"{}") {
        return Err(Invalid("a body is refused here: give `state` and `key` in the query".to_owned()).into());
    }
    Ok(Json(json!({ "cleared": queue.clear(&JobFilter { state, key }).await? })).into_response())
}

pub(super) async fn dead(path: QueuePath, Parameters(query): Parameters<PageQuery>) -> Result<Response> {
    if query.state.is_some() {
        return Err(Invalid("`state` is refused here: /dead lists only dead jobs, so use /jobs".to_owned()).into());
    }
    jobs(path, Parameters(PageQuery { state: Some(JobState::Dead), ..query })).await
}

pub(super) async fn jobs(
    QueuePath { queue, .. }: QueuePath,
    Parameters(query): Parameters<PageQuery>,
) -> Result<Response> {
    let PageQuery { after, limit, state, key } = query;
    let limit = check_range("limit", limit.unwrap_or(LISTED_MAX), &(1..=LISTED_MAX))?;
    let Page { jobs, has_more, .. } = queue.page(&JobFilter { state, key }, after, limit).await?;
    // The header tells whether another page follows.
    Ok(([("x-more", has_more.to_string())], Json(jobs.iter().map(job_view).collect::<Value>())).into_response())
}

pub(super) async fn job(QueuePath { queue, id }: QueuePath, _: NoParameters) -> Result<Response> {
    Ok(match queue.job(id).await? {
        Some(job) => Json(job_view(&job)).into_response(),
        None => {
            (StatusCode::NOT_FOUND, format!("there is no job {id}: it has ended, or never existed\n")).into_response()
        }
    })
}

pub(super) async fn cancel(QueuePath { queue, id }: QueuePath, _: NoParameters) -> Result<Response> {
    Ok(done_or_conflict(queue.cancel(id).await?, id, "is neither waiting nor running: if it is dead, delete it"))
}

pub(super) async fn retry(QueuePath { queue, id }: QueuePath, _: NoParameters) -> Result<Response> {
    Ok(done_or_conflict(queue.retry(id).await?, id, "is neither dead nor delayed: if it is running, release it"))
}

pub(super) async fn release(QueuePath { queue, id }: QueuePath, _: NoParameters) -> Result<Response> {
    Ok(done_or_conflict(queue.release(id).await?, id, "does not run, so there is nothing to release"))
}

pub(super) async fn delete(QueuePath { queue, id }: QueuePath, _: NoParameters) -> Result<Response> {
    Ok(done_or_conflict(
        queue.delete(id).await?,
        id,
        "is not among the dead jobs: if it is waiting or running, cancel it",
    ))
}

fn counts_view(name: &str, counts: &Counts) -> Value {
    let Counts { delayed, ready, running, dead, finished, failed, oldest, bytes, slots, is_paused } = *counts;
    json!({
        "name": name, "delayed": delayed, "ready": ready, "running": running, "dead": dead, "finished": finished,
        "failed": failed, "oldest_seconds": oldest.as_secs(), "bytes": bytes, "slots": slots, "paused": is_paused,
    })
}

pub(super) fn job_view(job: &StoredJob<()>) -> Value {
    job_view_with(job, job.bytes())
}

/// The JSON of a job, with `payload` in place of its own. The dashboard passes a shortened one.
pub(super) fn job_view_with(job: &StoredJob<()>, payload: &[u8]) -> Value {
    // `wall_time` gives microseconds since 1970.
    let millis = |date: Option<SystemTime>| date.map(|date| wall_time(date).0 / 1_000);
    json!({
        "id": job.id, "key": job.key, "state": job.state, "attempt": job.attempt, "error": job.error,
        "owner": job.owner, "cancelled": job.is_cancelled, "payload": Payload::of(payload),
        "pushed_at_ms": millis(job.pushed_at), "ready_at_ms": millis(job.ready_at),
        "started_at_ms": millis(job.started_at), "expires_at_ms": millis(job.expires_at),
    })
}
