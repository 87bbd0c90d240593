//! The routes of workers over HTTP: they claim jobs for a time, extend it, and say how each job has ended.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response, Result};
use serde::{Deserialize, Serialize};
use slimcluster::http::input::{Content, LongWait, NoParameters, whole_number};
use tokio::time::{Instant, sleep_until};

use super::taking::take;
use super::{Api, Named, Payload, done_or_conflict, refused};
use crate::JobId;
use crate::error::{QueueError, check_name, check_range};
use crate::limits::{AT_ONCE, DELAY_MAX, KEY_BYTES_MAX, LISTED_MAX};
use crate::state::{Backlog, Backlogs, Claimed, Command, Ended, Ending, Reply};

const TTL_MS: RangeInclusive<u64> = 1_000..=30 * 86_400_000;
const WAIT_MS: RangeInclusive<u64> = 0..=60_000;
const PAUSE_MS: RangeInclusive<u64> = 0..=DELAY_MAX.as_millis() as u64;
const NOT_CLAIMED: &str = "has no claim with this token: it has ended, or the claim has expired";
const NOT_EXTENDED: &str = "was cancelled, has ended, or its claim has expired: stop the work, and then call /fail";

#[derive(Deserialize)]
struct Whole(#[serde(deserialize_with = "whole_number")] u64);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClaimBody {
    owner: String,
    ttl_ms: Whole,
    wait_ms: Option<Whole>,
    max: Option<Whole>,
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

/// The clients that wait for a job of one queue stand in a row. So a new job causes one claim on each node, however
/// many clients wait.
#[derive(Default)]
pub(super) struct Waiters(Mutex<HashMap<Arc<str>, Weak<Row>>>);

type Row = tokio::sync::Mutex<()>;

impl Waiters {
    fn row(&self, queue: &Arc<str>) -> Arc<Row> {
        let mut rows = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        rows.get(queue).and_then(Weak::upgrade).unwrap_or_else(|| {
            let row = Arc::default();
            rows.retain(|_, row| row.strong_count() > 0);
            rows.insert(Arc::clone(queue), Arc::downgrade(&row));
            row
        })
    }
}

pub(super) async fn claim(
    State(api): State<Arc<Api>>,
    Named { queue, .. }: Named,
    _: NoParameters,
    long_wait: LongWait,
    body: Content,
) -> Result<Response> {
    let ClaimBody { owner, ttl_ms, wait_ms, max, trials } = body.parse(r#"{"owner":"worker-1","ttl_ms":30000}"#)?;
    check_name("the owner", &owner, KEY_BYTES_MAX)?;
    let ttl = millis("ttl_ms", ttl_ms, &TTL_MS)?;
    let wait = millis("wait_ms", wait_ms.unwrap_or(Whole(0)), &WAIT_MS)?;
    let max = check_range("max", max.map_or(1, |max| max.0), &(1..=LISTED_MAX as u64))? as usize;
    let command = Command::Claim { owner, ttl, max };
    let until = Instant::now() + wait;
    let take = || async {
        let jobs = take(&queue, command.clone(), trials).await;
        jobs.inspect(|jobs| api.pauses.on_claimed(&queue.name, Instant::now(), jobs.len(), max))
    };

    api.pauses.wait(&queue, max, until).await;
    // A claim is a write, so a client asks for one only if a job is there.
    let mut can_start = |queues: &dyn Backlogs| queues.get(&queue.name).is_some_and(Backlog::can_start);
    let has_job = queue.service.store.read_local(&mut can_start) == Ok(true) || queue.read(Backlog::can_start).await?;
    let mut jobs = if has_job { take().await? } else { Vec::new() };
    if jobs.is_empty() && !wait.is_zero() {
        let not_waiting = |reason| refused(StatusCode::SERVICE_UNAVAILABLE, format_args!("no job is ready: {reason}"));
        let mut closing = Box::pin(long_wait.begin(queue.cluster()).map_err(not_waiting)?);
        let row = api.waiters.row(&queue.name);
        let mut first = None;
        while jobs.is_empty() {
            let turn = async {
                if first.is_none() {
                    first = Some(row.lock().await);
                }
                api.pauses.wait(&queue, max, until).await;
                queue.service.store.wait_for(&mut can_start).await
            };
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
        let payload = Payload::of(content.payload());
        ClaimedView { id: *id, key: content.key(), attempt: *attempt, token: *token, payload }
    });
    Ok(Json(views.collect::<Vec<_>>()).into_response())
}

pub(super) async fn finish(named: Named, _: NoParameters, body: Content) -> Result<Response> {
    let FinishBody { token } = body.parse(r#"{"token":7}"#)?;
    end(named, token, Ending::Finished).await
}

pub(super) async fn finish_all(Named { queue, .. }: Named, _: NoParameters, body: Content) -> Result<Response> {
    let FinishAllBody { jobs } = body.parse(r#"{"jobs":[{"id":1,"token":7}]}"#)?;
    check_range("the number of jobs", jobs.len(), &(0..=AT_ONCE))?;
    let claims = jobs.into_iter().map(|JobClaim { id, token }| (id.0.into(), token.0)).collect();
    match queue.submit(Command::Finish(claims)).await? {
        Reply::NotClaimed(conflicts) => Ok(Json(serde_json::json!({ "conflicts": conflicts })).into_response()),
        _ => Err(QueueError::NoReply.into()),
    }
}

pub(super) async fn extend(Named { queue, id }: Named, _: NoParameters, body: Content) -> Result<Response> {
    let ExtendBody { token: Whole(token), ttl_ms } = body.parse(r#"{"token":7}"#)?;
    let ttl = ttl_ms.map(|ttl| millis("ttl_ms", ttl, &TTL_MS)).transpose()?;
    Ok(done_or_conflict(queue.change(Command::Extend { id, token, ttl }).await?, id, NOT_EXTENDED))
}

pub(super) async fn fail(named: Named, _: NoParameters, body: Content) -> Result<Response> {
    let FailBody { token, error, retry_after_ms, give_up } = body.parse(r#"{"token":7,"error":"no answer"}"#)?;
    let pause = retry_after_ms.map(|pause| millis("retry_after_ms", pause, &PAUSE_MS)).transpose()?;
    let error = error.unwrap_or_else(|| "the client has named no error".to_owned());
    end(named, token, if give_up { Ending::GaveUp(error) } else { Ending::Failed(error, pause) }).await
}

pub(super) async fn snooze(named: Named, _: NoParameters, body: Content) -> Result<Response> {
    let SnoozeBody { token, delay_ms } = body.parse(r#"{"token":7,"delay_ms":60000}"#)?;
    end(named, token, Ending::Snoozed(millis("delay_ms", delay_ms.unwrap_or(Whole(0)), &PAUSE_MS)?)).await
}

async fn end(Named { queue, id }: Named, Whole(token): Whole, ending: Ending) -> Result<Response> {
    Ok(done_or_conflict(queue.change(Command::End(Ended(id, token, ending.shortened()))).await?, id, NOT_CLAIMED))
}

fn millis(option: &'static str, Whole(millis): Whole, range: &RangeInclusive<u64>) -> Result<Duration, QueueError> {
    check_range(option, millis, range).map(Duration::from_millis)
}
