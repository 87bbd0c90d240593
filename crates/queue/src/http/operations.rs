//! The routes of operators: numbers, dead jobs, pauses and cancellations.

use std::time::SystemTime;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response, Result};
use serde::Deserialize;
use serde_json::{Value, json};
use slimcluster::http::input::{NoParameters, Parameters};

use super::{Api, Named, Payload, done_or_conflict, refused};
use crate::error::check_range;
use crate::limits::LISTED_MAX;
use crate::new_job::wall_time;
use crate::state::{Backlog, Backlogs};
use crate::{Counts, JobId, JobState, StoredJob};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PageQuery {
    after: Option<JobId>,
    limit: Option<usize>,
}

pub(super) async fn list(State(api): State<Api>, _: NoParameters) -> Result<Response> {
    let now = wall_time(SystemTime::now());
    let read = |queues: &dyn Backlogs| -> Vec<(String, Counts)> {
        queues.all().into_iter().map(|(name, queue)| (name.to_owned(), queue.counts(now))).collect()
    };
    let all = api.queues.site.home.read(read).await?;
    Ok(Json(all.iter().map(|(name, counts)| counts_view(name, counts)).collect::<Value>()).into_response())
}

pub(super) async fn counts(Named { queue, .. }: Named, _: NoParameters) -> Result<Response> {
    Ok(Json(counts_view(queue.name(), &queue.counts().await?)).into_response())
}

pub(super) async fn pause(Named { queue, .. }: Named, _: NoParameters) -> Result<Response> {
    queue.pause().await?;
    Ok(Json(json!({ "paused": true })).into_response())
}

pub(super) async fn resume(Named { queue, .. }: Named, _: NoParameters) -> Result<Response> {
    queue.resume().await?;
    Ok(Json(json!({ "paused": false })).into_response())
}

pub(super) async fn remove(Named { queue, .. }: Named, _: NoParameters) -> Result<Response> {
    Ok(match queue.remove().await? {
        true => Json(json!({ "removed": true })).into_response(),
        false => refused(StatusCode::CONFLICT, "the queue has jobs, workers or many idempotency keys: let them end"),
    })
}

pub(super) async fn jobs(named: Named, Parameters(query): Parameters<PageQuery>) -> Result<Response> {
    page(named, query, Backlog::list).await
}

pub(super) async fn dead(named: Named, Parameters(query): Parameters<PageQuery>) -> Result<Response> {
    page(named, query, Backlog::list_dead).await
}

type List = fn(&Backlog, Option<JobId>, usize) -> (Vec<StoredJob<()>>, bool);

async fn page(Named { queue, .. }: Named, PageQuery { after, limit }: PageQuery, list: List) -> Result<Response> {
    let limit = check_range("limit", limit.unwrap_or(LISTED_MAX), &(1..=LISTED_MAX))?;
    let (jobs, has_more) = queue.read(|queue| list(queue, after, limit)).await?;
    Ok(([("x-more", has_more.to_string())], Json(jobs.iter().map(job_view).collect::<Value>())).into_response())
}

pub(super) async fn job(Named { queue, id }: Named, _: NoParameters) -> Result<Response> {
    Ok(match queue.job(id).await? {
        Some(job) => Json(job_view(&job)).into_response(),
        None => {
            (StatusCode::NOT_FOUND, format!("there is no job {id}: it has ended, or never existed\n")).into_response()
        }
    })
}

pub(super) async fn cancel(Named { queue, id }: Named, _: NoParameters) -> Result<Response> {
    Ok(done_or_conflict(queue.cancel(id).await?, id, "neither waits nor runs: delete a job that is dead"))
}

pub(super) async fn retry(Named { queue, id }: Named, _: NoParameters) -> Result<Response> {
    Ok(done_or_conflict(queue.retry(id).await?, id, "is not among the dead jobs"))
}

pub(super) async fn delete(Named { queue, id }: Named, _: NoParameters) -> Result<Response> {
    Ok(done_or_conflict(queue.delete(id).await?, id, "is not among the dead jobs: cancel a job that waits or runs"))
}

fn counts_view(name: &str, counts: &Counts) -> Value {
    let Counts { delayed, ready, running, dead, finished, failed, oldest, bytes, slots, is_paused } = *counts;
    json!({
        "name": name, "delayed": delayed, "ready": ready, "running": running, "dead": dead, "finished": finished,
        "failed": failed, "oldest_seconds": oldest.as_secs(), "bytes": bytes, "slots": slots, "paused": is_paused,
    })
}

fn job_view(job: &StoredJob<()>) -> Value {
    let state = match job.state {
        JobState::Delayed => "delayed",
        JobState::Ready => "ready",
        JobState::Running => "running",
        JobState::Dead => "dead",
    };
    json!({
        "id": job.id, "key": job.key, "state": state, "attempt": job.attempt, "error": job.error, "owner": job.owner,
        "cancelled": job.is_cancelled, "payload": Payload::of(job.bytes()),
    })
}
