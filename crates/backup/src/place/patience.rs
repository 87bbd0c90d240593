//! How long a call waits for a target that is down.
//!
//! A node has no patience: it reports the trouble in its health, and tries again later. A tool has no later attempt,
//! and may have downloaded for an hour.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use slimcluster::log;
use tokio::time::{Instant, sleep};

use crate::error::BackupError;

const OF_TOOLS: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_secs(1);
const REPORT_EVERY: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(crate) struct Patience {
    time: Duration,
    /// Several transfers meet the same outage.
    reported: Mutex<Option<Instant>>,
}

impl Patience {
    pub fn of_tools() -> Patience {
        Patience { time: OF_TOOLS, ..Patience::default() }
    }

    /// Pauses before the next attempt of a call that has failed `since` then, or gives up with the error.
    pub(super) async fn endure(&self, since: Instant, error: BackupError) -> Result<(), BackupError> {
        let left = self.time.saturating_sub(since.elapsed()).as_secs();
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
