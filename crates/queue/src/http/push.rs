//! The route that pushes a job. The request body is the payload, and the query string has the job's options.

use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse, Response, Result};
use serde::{Deserialize, Serialize};
use slimcluster::WallTime;
use slimcluster::internal::{Content, Invalid, Parameters};

use super::QueuePath;
use crate::new_job::Options;
use crate::state::{Command, Due};
use crate::{JobId, Priority, Pushed};

/// A lower `at_ms` is a date before 1974, so the client has probably sent seconds.
const AT_MS_MIN: u64 = 100_000_000_000;
/// The period of `rate` if the client gives no `rate_per_ms`: `rate=5` allows five starts in 1,000 ms.
const RATE_PER_MS_DEFAULT: u64 = 1_000;
/// By default, an idempotency key blocks duplicates for an hour.
const IDEMPOTENCY_MS_DEFAULT: u64 = 3_600_000;

/// The options of `NewJob`. `key` is the job key, to which `ordered`, `concurrency` and `rate` apply. `unique_name`
/// makes the push a duplicate while a job with that name waits for its first start.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PushQuery {
    key: Option<String>,
    #[serde(default)]
    ordered: bool,
    concurrency: Option<u32>,
    rate: Option<u32>,
    rate_per_ms: Option<u64>,
    delay_ms: Option<u64>,
    at_ms: Option<u64>,
    #[serde(default)]
    priority: Priority,
    attempts: Option<u32>,
    unique_name: Option<String>,
    idempotency_key: Option<String>,
    idempotency_ms: Option<u64>,
}

#[derive(Serialize)]
struct PushedView {
    id: JobId,
    /// False for a duplicate. `id` is then that of the earlier job.
    added: bool,
}

pub(super) async fn push(
    QueuePath { queue, .. }: QueuePath,
    Parameters(query): Parameters<PushQuery>,
    Content(payload): Content,
) -> Result<Response> {
    // The same limits apply as to a push in Rust. Each push carries the size limit of the queue.
    let push = query.options()?.checked(&payload, queue.bytes_max)?;
    // A refusal by the queue, such as "full", becomes an error here.
    let pushed = Pushed::from_reply(queue.submit(Command::Push(push)).await?)?;
    Ok(Json(PushedView { id: pushed.id(), added: pushed.is_added() }).into_response())
}

impl PushQuery {
    fn options(self) -> Result<Options, Invalid> {
        let PushQuery { key, ordered, concurrency, priority, attempts, unique_name: unique, .. } = self;
        let due = match (self.delay_ms, self.at_ms) {
            (None, None) => Due::Now,
            (Some(delay), None) => Due::After(Duration::from_millis(delay)),
            (None, Some(date @ ..AT_MS_MIN)) => {
                return Err(Invalid(format!("at_ms {date} is refused: give milliseconds since 1970, not seconds")));
            }
            // `WallTime(0)` is the start of 1970.
            (None, Some(date)) => Due::At(WallTime(0) + Duration::from_millis(date)),
            (Some(_), Some(_)) => return Err(Invalid("delay_ms and at_ms exclude each other: give one".to_owned())),
        };
        let rate = with_duration(["rate", "rate_per_ms"], self.rate, self.rate_per_ms, RATE_PER_MS_DEFAULT)?;
        // The library's own pushes use this prefix. A client's key could make such a push look like a duplicate, and
        // the job of a schedule or an outbox would be lost.
        if let Some(key) = self.idempotency_key.as_ref().filter(|key| key.starts_with("slimcluster/")) {
            let remedy = "names that begin with slimcluster/ belong to the library, so give another one";
            return Err(Invalid(format!("the idempotency key {key:?} is refused: {remedy}")));
        }
        let names = ["idempotency_key", "idempotency_ms"];
        let idempotency = with_duration(names, self.idempotency_key, self.idempotency_ms, IDEMPOTENCY_MS_DEFAULT)?;
        Ok(Options { key, ordered, concurrency, rate, due, priority, attempts, unique, idempotency })
    }
}

/// Pairs an option with its duration parameter, such as `rate` with `rate_per_ms`. The two names are for the error.
fn with_duration<T>(
    [name, time_name]: [&str; 2],
    value: Option<T>,
    millis: Option<u64>,
    default: u64,
) -> Result<Option<(T, Duration)>, Invalid> {
    if value.is_none() && millis.is_some() {
        return Err(Invalid(format!("{time_name} has no effect alone: give {name}, too")));
    }
    Ok(value.map(|value| (value, Duration::from_millis(millis.unwrap_or(default)))))
}
