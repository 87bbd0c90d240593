//! Enforces the deadline that a client sends in the header `grpc-timeout`.
//!
//! A proxy may keep a call open after its client has given up, so the server must end the call itself.

use std::time::Duration;

use http::HeaderMap;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::service::Result;

/// The time at which a call fails with `DEADLINE_EXCEEDED`, if it has one.
#[derive(Clone, Copy)]
pub struct Deadline(Option<Instant>);

impl Deadline {
    pub fn of(headers: &HeaderMap) -> Result<Self> {
        let Some(value) = headers.get("grpc-timeout") else { return Ok(Deadline(None)) };
        let text = String::from_utf8_lossy(value.as_bytes());
        let remedy = "give up to 8 digits and one of H, M, S, m, u and n";
        let time = parse(&text)
            .ok_or_else(|| Status::invalid_argument(format!("invalid grpc-timeout: {text:.20}; {remedy}")))?;
        // A time that is too long for an `Instant` means no deadline.
        Ok(Deadline(Instant::now().checked_add(time)))
    }

    /// Runs `work` until the deadline.
    pub async fn limit<T>(self, work: impl Future<Output = Result<T>>) -> Result<T> {
        // This is the text of Go's `context` package, which clients also get from etcd.
        let exceeded = || Err(Status::deadline_exceeded("context deadline exceeded"));
        match self.0 {
            None => work.await,
            // `timeout_at` polls the work first, so a stream that always has data ready would never time out.
            Some(end) if end <= Instant::now() => exceeded(),
            Some(end) => timeout_at(end, work).await.unwrap_or_else(|_| exceeded()),
        }
    }
}

/// Parses a number and a unit, such as `500m` for 500 ms.
fn parse(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3_600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    // Like etcd's JSON gateway, accept more than 8 digits, and negative numbers, which count as 0.
    unit.checked_mul(number.parse::<i64>().ok()?.max(0).try_into().ok()?)
}
