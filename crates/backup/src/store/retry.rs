//! How long a call retries while the backup target is down.
//!
//! A node does not retry here: it reports a health problem, and makes a new attempt later. A tool, such as
//! `slimcluster restore`, has no later attempt and may have downloaded for an hour. So it retries for five minutes.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use slimcluster::log;
use tokio::time::{Instant, sleep};

use crate::error::BackupError;

const TOOLS_RETRY_FOR: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_secs(1);
const REPORT_EVERY: Duration = Duration::from_secs(15);

/// The default policy, for nodes, never retries.
#[derive(Default)]
pub(crate) struct RetryPolicy {
    retry_for: Duration,
    /// The time of the last warning. Concurrent transfers meet the same outage, and share one warning.
    reported: Mutex<Option<Instant>>,
}

impl RetryPolicy {
    pub fn for_tools() -> RetryPolicy {
        RetryPolicy { retry_for: TOOLS_RETRY_FOR, ..RetryPolicy::default() }
    }

    /// Pauses before the next attempt of a call that first failed at `since`. Returns `error` once the time is used up.
    pub(super) async fn wait_before_retry(&self, since: Instant, error: BackupError) -> Result<(), BackupError> {
        let left = self.retry_for.saturating_sub(since.elapsed()).as_secs();
        if left == 0 {
            return Err(error);
        }
        self.report(&error, left);
        sleep(PAUSE).await;
        Ok(())
    }

    fn report(&self, error: &BackupError, seconds_left: u64) {
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        if reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
            *reported = Some(Instant::now());
            log!(WARN, "waiting up to {seconds_left} s for the target: {error}");
        }
    }
}
