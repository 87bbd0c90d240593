//! The types of a job handler: it gets a [`Job`], and returns a [`JobError`] to fail, postpone or give up the job.

use std::fmt;
use std::time::{Duration, SystemTime};

use slimcluster::{BoxError, Hold};

use crate::JobId;
use crate::limits::DELAY_MAX;
use crate::state::Ending;

/// One attempt of a job.
#[derive(Debug)]
#[non_exhaustive]
pub struct Job<J> {
    /// The payload.
    pub payload: J,
    /// The number of the job. It is the same in all attempts.
    pub id: JobId,
    /// The key, if the job has one.
    pub key: Option<String>,
    /// The due time, if a [stored schedule](crate::Schedules) has pushed the job. It is the same in all attempts. It is
    /// `None` for all other jobs, and if the leader had release 0.1.8 at the push.
    pub due: Option<SystemTime>,
    /// The number of this attempt, from 1.
    pub attempt: u32,
    /// The job is dead if the attempt of this number fails.
    pub attempts: u32,
    /// The right to run the job. Its fencing token is higher than those of all earlier attempts in this queue. It is
    /// lost when the handler ends, the job is cancelled, the node stops, or the node is cut off.
    /// Later writes through it are rejected, but a write in flight may still be applied.
    pub hold: Hold,
}

/// Why a handler has not finished its job. `?` converts any error into a failed attempt, which the back-off follows.
///
/// A pause of more than 366 days counts as 366 days.
pub struct JobError(pub(super) Ending);

impl JobError {
    /// The attempt has failed, and the next one comes after `pause` instead of the back-off.
    pub fn retry_after(pause: Duration, error: impl Into<BoxError>) -> Self {
        JobError(Ending::Failed(error_chain_text(&*error.into()), Some(pause.min(DELAY_MAX))))
    }

    /// The job cannot be done yet, and comes again after `pause`. This costs no attempt.
    pub fn snooze(pause: Duration) -> Self {
        JobError(Ending::Snoozed(pause.min(DELAY_MAX)))
    }

    /// Another attempt would not help, so the job is dead at once.
    pub fn give_up(error: impl Into<BoxError>) -> Self {
        JobError(Ending::GaveUp(error_chain_text(&*error.into())))
    }
}

impl<E: Into<BoxError>> From<E> for JobError {
    fn from(error: E) -> Self {
        // Without a pause of its own (`None`), the retry comes after the worker's backoff.
        JobError(Ending::Failed(error_chain_text(&*error.into()), None))
    }
}

impl fmt::Debug for JobError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The text of an error with those of its sources, because many errors name their cause only there.
fn error_chain_text(error: &(dyn std::error::Error + 'static)) -> String {
    let sources = std::iter::successors(error.source(), |error| error.source()).take(SOURCES_MAX);
    // Some errors include their source in their own text. Such a source is not repeated.
    sources.map(ToString::to_string).fold(error.to_string(), |text, source| match text.contains(&source) {
        true => text,
        false => format!("{text}: {source}"),
    })
}

/// The most sources of an error that its text includes.
const SOURCES_MAX: usize = 8;
