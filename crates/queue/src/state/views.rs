//! Read-only views of a queue's state: its [`Counts`], a [`StoredJob`] for operators, and a [`Claimed`] job for the
//! worker that runs it.

use std::fmt;
use std::marker::PhantomData;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use slimcluster::{LogTime, WallTime};

use super::backlog::Backlog;
use super::claims::Holder;
use super::record::{Content, JobId, JobStage, Record};
use super::workers::WorkerId;
use crate::QueueError;

/// The numbers of one queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// The jobs that wait for their time or for a retry.
    pub delayed: u64,
    /// The jobs that wait for a slot or for their key.
    pub ready: u64,
    /// The jobs that a worker has.
    pub running: u64,
    /// The jobs that have no attempt left.
    pub dead: u64,
    /// The jobs that have ever finished.
    pub finished: u64,
    /// The attempts that have ever failed.
    pub failed: u64,
    /// How long the oldest ready job has been ready, up to a second too low.
    pub oldest: Duration,
    /// The size with which the queue counts towards its limit.
    pub bytes: u64,
    /// The slots of all workers. Clients over HTTP have none.
    pub slots: u64,
    /// Whether the queue is paused.
    pub is_paused: bool,
}

/// The state of a job. A finished job is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum JobState {
    /// The job waits for its time or for a retry.
    Delayed,
    /// The job waits for a slot or for its key.
    Ready,
    /// A worker has the job.
    Running,
    /// The job has no attempt left. It stays until it is retried or deleted.
    Dead,
}

impl Record {
    pub(super) fn state(&self) -> JobState {
        match self.stage {
            JobStage::Delayed(_) | JobStage::Dated(_) => JobState::Delayed,
            JobStage::Ready(_) => JobState::Ready,
            JobStage::Running => JobState::Running,
            JobStage::Dead => JobState::Dead,
        }
    }
}

/// A job as it is in the queue. Its times are by the clock of the leader.
#[non_exhaustive]
pub struct StoredJob<J> {
    /// The number of the job.
    pub id: JobId,
    /// The key, if the job has one.
    pub key: Option<String>,
    /// The state.
    pub state: JobState,
    /// The attempts that have counted so far.
    pub attempt: u32,
    /// The last error, shortened to 1,024 bytes, or to 100 if very many jobs have failed.
    pub error: Option<String>,
    /// The node or the client that runs the job.
    pub owner: Option<String>,
    /// The job was cancelled while it ran. It is deleted when its holder has ended it.
    pub is_cancelled: bool,
    /// The second of the push. A restart may lose it, unless the cluster had format 6 then.
    pub pushed_at: Option<SystemTime>,
    /// When a waiting job became ready, or will become ready.
    pub ready_at: Option<SystemTime>,
    /// The second in which the last attempt started. It is stored like `pushed_at`.
    pub started_at: Option<SystemTime>,
    /// When the claim of an HTTP client ends, unless it is extended.
    pub expires_at: Option<SystemTime>,
    content: Content,
    payloads: PhantomData<fn() -> J>,
}

impl<J> StoredJob<J> {
    /// Decodes the payload.
    ///
    /// # Errors
    /// [`QueueError::Payload`] if this build cannot read it.
    pub fn payload(&self) -> Result<J, QueueError>
    where
        J: DeserializeOwned,
    {
        serde_json::from_slice(self.bytes()).map_err(|error| QueueError::Payload(error.to_string()))
    }

    /// The payload as it is stored: JSON, or the body of a push over HTTP.
    pub fn bytes(&self) -> &[u8] {
        self.content.payload()
    }
}

impl<J> fmt::Debug for StoredJob<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let StoredJob { id, key, state, attempt, error, owner, .. } = self;
        let mut fields = f.debug_struct("StoredJob");
        fields.field("id", id).field("key", key).field("state", state).field("attempt", attempt);
        fields.field("error", error).field("owner", owner).finish_non_exhaustive()
    }
}

/// A running job, for its holder.
#[derive(Clone, Debug)]
pub(crate) struct Claimed {
    pub id: JobId,
    /// The claim token.
    pub token: u64,
    /// The number of this attempt, and how many the job may have.
    pub attempt: u32,
    pub attempts: u32,
    /// The job key and the payload.
    pub content: Content,
    /// An earlier claim of this job was lost, perhaps by a crash that the job has caused.
    pub was_lost: bool,
    /// The job is suspected of crashing its process. See `suspects.rs`.
    pub is_suspect: bool,
    /// The job is dead if one more worker cannot read its payload.
    pub is_last_offer: bool,
}

impl Claimed {
    /// Whether this attempt is a trial, which runs apart from other jobs.
    pub fn must_run_alone(&self) -> bool {
        // The last attempt of a lost job is a trial, too, so that the job does not die of another job's crash.
        self.is_suspect || self.was_lost && self.attempt >= self.attempts
    }
}

impl Backlog {
    pub fn counts_at_last_change(&self) -> Counts {
        self.counts(self.wall)
    }

    /// `now` gives the age of the oldest ready job. It may be earlier than the last change if the clocks were
    /// corrected.
    pub fn counts(&self, now: WallTime) -> Counts {
        Counts {
            delayed: (self.delayed.len() + self.dated.len()) as u64,
            ready: self.ready.count(),
            running: self.claims.len() as u64,
            dead: self.dead.len() as u64,
            finished: self.finished,
            failed: self.failed,
            oldest: self.ready.oldest().map_or(Duration::ZERO, |since| now.since(since)),
            bytes: self.bytes(),
            slots: self.workers.present().map(|(_, worker)| u64::from(worker.offer.slots)).sum(),
            is_paused: self.is_paused,
        }
    }

    pub fn state_of(&self, id: JobId) -> Option<JobState> {
        self.jobs.get(&id).map(Record::state)
    }

    pub fn job<J>(&self, id: JobId) -> Option<StoredJob<J>> {
        let job = self.jobs.get(&id)?;
        let claim = self.claims.get(&id);
        // `WallTime(0)` is the start of 1970. `self.wall` and `self.now` are the wall time and the log time of the
        // queue's last change.
        let date = |time: WallTime| UNIX_EPOCH.checked_add(time.since(WallTime(0)));
        // Converts a log time into the date at which it is expected.
        let expected = |time: LogTime| date(self.wall + time.since(self.now));
        Some(StoredJob {
            id,
            key: job.content.key(),
            state: job.state(),
            attempt: job.attempt.into(),
            error: self.errors.get(&id).map(ToString::to_string),
            owner: claim.map(|claim| self.name_of(&claim.holder).to_owned()),
            is_cancelled: claim.is_some_and(|claim| claim.is_cancelled),
            pushed_at: job.pushed.date(),
            ready_at: match job.stage {
                JobStage::Delayed(until) => expected(until),
                JobStage::Dated(time) | JobStage::Ready(time) => date(time),
                JobStage::Running | JobStage::Dead => None,
            },
            started_at: job.started.date(),
            expires_at: claim.and_then(|claim| match claim.holder {
                Holder::Client { until, .. } => expected(until),
                Holder::Worker(_) => None,
            }),
            content: job.content.clone(),
            payloads: PhantomData,
        })
    }

    /// The running job, if `token` is that of its current claim.
    pub fn claimed(&self, id: JobId, token: u64) -> Option<Claimed> {
        let is_current_claim = self.claims.get(&id).is_some_and(|claim| claim.token == token);
        if !is_current_claim {
            return None;
        }
        let job = self.jobs.get(&id)?;
        Some(Claimed {
            id,
            token,
            attempt: job.attempt.into(),
            attempts: job.attempts.into(),
            content: job.content.clone(),
            was_lost: job.was_lost,
            is_suspect: job.is_suspect(),
            is_last_offer: job.refusals >= u8::MAX - 1,
        })
    }

    /// The jobs that are assigned to a worker with claim tokens above `last_seen_token`. Tokens only rise, so these
    /// are the new ones.
    pub fn given_to(&self, worker: WorkerId, last_seen_token: u64) -> impl Iterator<Item = Claimed> {
        // `iter_from` includes its bound, so add 1.
        let assigned_jobs =
            self.workers.get(worker).into_iter().flat_map(move |worker| worker.holds.iter_from(&(last_seen_token + 1)));
        assigned_jobs.filter_map(|(token, id)| self.claimed(*id, *token))
    }

    /// The claim tokens of the jobs whose handlers this worker must cancel.
    pub fn cancelled_tokens(&self, worker: WorkerId) -> impl Iterator<Item = u64> {
        self.workers.get(worker).into_iter().flat_map(|worker| worker.cancelled.iter().map(|(token, ())| *token))
    }

    pub fn workers(&self) -> impl Iterator<Item = WorkerId> {
        self.workers.present().map(|(id, _)| id)
    }
}
