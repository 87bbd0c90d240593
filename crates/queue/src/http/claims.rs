//! The routes for HTTP workers: they claim jobs, extend their claims, and report how each job has ended.
//!
//! A *claim* is a lease on one job, with a time to live. The worker proves it with the claim token. The route `claim`
//! can wait for a job (long polling).

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response, Result};
use serde::{Deserialize, Serialize};
use slimcluster::internal::{Content, LongWait, NoParameters, whole_number};
use tokio::time::{Instant, sleep_until};

use super::taking::take;
use super::{Api, Payload, QueuePath, done_or_conflict, refused};
use crate::JobId;
use crate::error::{QueueError, check_name, check_range};
use crate::limits::{BATCH_MAX, DELAY_MAX, KEY_BYTES_MAX, LISTED_MAX};
use crate::state::{Backlog, Backlogs, Claimed, Command, Ended, Ending, Reply};

const TTL_MS: RangeInclusive<u64> = 1_000..=30 * 86_400_000;
const WAIT_MS: RangeInclusive<u64> = 0..=60_000;
const PAUSE_MS: RangeInclusive<u64> = 0..=DELAY_MAX.as_millis() as u64;
// The texts of a conflict, which follow "job ID".
const NOT_CLAIMED: &str = "has no claim with this token: it has ended, or the claim has expired";
const NOT_EXTENDED: &str = "was cancelled, has ended, or its claim has expired: stop the work, and then call /fail";

/// A non-negative integer in a JSON body.
#[derive(Deserialize)]
struct Whole(#[serde(deserialize_with = "whole_number")] u64);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClaimBody {
    /// The name of the worker, which operators see.
    owner: String,
    ttl_ms: Whole,
    wait_ms: Option<Whole>,
    max: Option<Whole>,
    /// The client treats an expired claim as a crash, and wants each job that is suspected of one to run alone.
    #[serde(default)]
    trials: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FinishBody {
    token: Whole,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FinishAllBody {
    jobs: Vec<JobClaim>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JobClaim {
    id: Whole,
    token: Whole,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExtendBody {
    token: Whole,
    ttl_ms: Option<Whole>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FailBody {
    token: Whole,
    error: Option<String>,
    retry_after_ms: Option<Whole>,
    /// The job is dead at once, even if it has attempts left.
    #[serde(default)]
    give_up: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SnoozeBody {
    token: Whole,
    delay_ms: Option<Whole>,
}

#[derive(Serialize)]
struct ClaimedView<'a> {
    id: JobId,
    key: Option<String>,
    attempt: u32,
    token: u64,
    payload: Payload<'a>,
}

/// One lock for each queue, at which the long-polling clients line up. Only its holder watches the queue and claims. So
/// a new job causes one claim on each node, however many clients wait (no thundering herd).
#[derive(Default)]
pub(super) struct Waiters(Mutex<HashMap<Arc<str>, Weak<WaitLine>>>);

type WaitLine = tokio::sync::Mutex<()>;

impl Waiters {
    /// Returns the lock of a queue. It exists as long as a client uses it.
    fn line(&self, queue: &Arc<str>) -> Arc<WaitLine> {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        lines.get(queue).and_then(Weak::upgrade).unwrap_or_else(|| {
            let line = Arc::default();
            lines.retain(|_, line| line.strong_count() > 0);
            lines.insert(Arc::clone(queue), Arc::downgrade(&line));
            line
        })
    }
}

/// Claims up to `max` jobs. If none is ready, it waits up to `wait_ms` for one.
pub(super) async fn claim(
    State(api): State<Arc<Api>>,
    QueuePath { queue, .. }: QueuePath,
    _: NoParameters,
    long_wait: LongWait,
    body: Content,
) -> Result<Response> {
    // The argument of `parse` is an example, which the error for a wrong body shows.
    let ClaimBody { owner, ttl_ms, wait_ms, max, trials } = body.parse(r#"{"owner":"worker-1","ttl_ms":30000}"#)?;
    check_name("the owner", &owner, KEY_BYTES_MAX)?;
    let ttl = millis("ttl_ms", ttl_ms, &TTL_MS)?;
    let wait = millis("wait_ms", wait_ms.unwrap_or(Whole(0)), &WAIT_MS)?;
    let max = check_range("max", max.map_or(1, |max| max.0), &(1..=LISTED_MAX as u64))? as usize;
    let command = Command::Claim { owner, ttl, max };
    let until = Instant::now() + wait;
    let take = || async {
        let jobs = take(&queue, command.clone(), trials).await;
        jobs.inspect(|jobs| api.batch_windows.on_claimed(&queue.name, Instant::now(), jobs.len(), max))
    };

    // While jobs arrive steadily, this waits up to 5 ms, so that the claim gets a larger batch. `on_claimed` above
    // detects that flow.
    api.batch_windows.wait(&queue, max, until).await;
    // A claim is a write to the log, so it is submitted only if a job can start. The cheap local read may be stale, so
    // a "no" is confirmed by a linearizable read.
    let mut can_start = |queues: &dyn Backlogs| queues.get(&queue.name).is_some_and(Backlog::can_start);
    let has_job = queue.service.store.read_local(&mut can_start) == Ok(true) || queue.read(Backlog::can_start).await?;
    let mut jobs = if has_job { take().await? } else { Vec::new() };
    if jobs.is_empty() && !wait.is_zero() {
        let not_waiting = |reason| {
            refused(
                StatusCode::SERVICE_UNAVAILABLE,
                format_args!("no job is ready, and the request cannot wait: {reason}"),
            )
        };
        // This takes one of the limited places for waiting requests, and completes when the server or the node stops.
        let mut closing = Box::pin(long_wait.begin(queue.cluster()).map_err(not_waiting)?);
        let line = api.waiters.line(&queue.name);
        // The guard is kept across rounds, so a client that loses a job to another node stays first in line.
        let mut first_in_line = None;
        while jobs.is_empty() {
            let turn = async {
                if first_in_line.is_none() {
                    first_in_line = Some(line.lock().await);
                }
                api.batch_windows.wait(&queue, max, until).await;
                queue.service.store.wait_for(&mut can_start).await
            };
            // At the timeout or the stop, the client gets an empty list. The claim is outside the `select!`, so neither
            // can interrupt it.
            tokio::select! {
                biased;
                () = sleep_until(until) => break,
                () = &mut closing => break,
                found = turn => found?,
            }
            jobs = take().await?;
        }
    }
    let views = jobs.iter().map(|Claimed { id, token, attempt, content, .. }| {
        // The JSON has the payload as a string if it is UTF-8, and as base64 otherwise.
        let payload = Payload::of(content.payload());
        ClaimedView { id: *id, key: content.key(), attempt: *attempt, token: *token, payload }
    });
    Ok(Json(views.collect::<Vec<_>>()).into_response())
}

pub(super) async fn finish(path: QueuePath, _: NoParameters, body: Content) -> Result<Response> {
    let FinishBody { token } = body.parse(r#"{"token":7}"#)?;
    end(path, token, Ending::Finished).await
}

/// Finishes many jobs in one command. The response lists the jobs whose claims were no longer valid.
pub(super) async fn finish_all(QueuePath { queue, .. }: QueuePath, _: NoParameters, body: Content) -> Result<Response> {
    let FinishAllBody { jobs } = body.parse(r#"{"jobs":[{"id":1,"token":7}]}"#)?;
    check_range("the number of jobs", jobs.len(), &(0..=BATCH_MAX))?;
    let claims = jobs.into_iter().map(|JobClaim { id, token }| (id.0.into(), token.0)).collect();
    match queue.submit(Command::Finish(claims)).await? {
        Reply::NotClaimed(conflicts) => Ok(Json(serde_json::json!({ "conflicts": conflicts })).into_response()),
        // Only a wrong closure of `Queue::within` can return another reply.
        _ => Err(QueueError::NoReply.into()),
    }
}

pub(super) async fn extend(QueuePath { queue, id }: QueuePath, _: NoParameters, body: Content) -> Result<Response> {
    let ExtendBody { token: Whole(token), ttl_ms } = body.parse(r#"{"token":7}"#)?;
    let ttl = ttl_ms.map(|ttl| millis("ttl_ms", ttl, &TTL_MS)).transpose()?;
    Ok(done_or_conflict(queue.change(Command::Extend { id, token, ttl }).await?, id, NOT_EXTENDED))
}

pub(super) async fn fail(path: QueuePath, _: NoParameters, body: Content) -> Result<Response> {
    let FailBody { token, error, retry_after_ms, give_up } = body.parse(r#"{"token":7,"error":"no answer"}"#)?;
    let pause = retry_after_ms.map(|pause| millis("retry_after_ms", pause, &PAUSE_MS)).transpose()?;
    let error = error.unwrap_or_else(|| "the client has named no error".to_owned());
    // Without a `pause`, the retry comes after the default backoff.
    end(path, token, if give_up { Ending::GaveUp(error) } else { Ending::Failed(error, pause) }).await
}

/// Gives a job back until `delay_ms` has passed, without using an attempt.
pub(super) async fn snooze(path: QueuePath, _: NoParameters, body: Content) -> Result<Response> {
    let SnoozeBody { token, delay_ms } = body.parse(r#"{"token":7,"delay_ms":60000}"#)?;
    end(path, token, Ending::Snoozed(millis("delay_ms", delay_ms.unwrap_or(Whole(0)), &PAUSE_MS)?)).await
}

/// Ends a claim with this result. `shortened` cuts a long error text.
async fn end(QueuePath { queue, id }: QueuePath, Whole(token): Whole, ending: Ending) -> Result<Response> {
    Ok(done_or_conflict(queue.change(Command::End(Ended(id, token, ending.shortened()))).await?, id, NOT_CLAIMED))
}

fn millis(option: &'static str, Whole(millis): Whole, range: &RangeInclusive<u64>) -> Result<Duration, QueueError> {
    check_range(option, millis, range).map(Duration::from_millis)
}
