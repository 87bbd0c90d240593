//! [`NewJob`], the builder for a job and its options, with their validation. [`Pushed`] is the result of a push.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use slimcluster::WallTime;

use crate::error::{QueueError, check_name, check_range};
use crate::limits::{ATTEMPTS, CONCURRENCY, DELAY_MAX, KEY_BYTES_MAX, PAYLOAD_BYTES_MAX, PERIOD, RATE};
use crate::state::{Content, Due, JobId, Priority, Push, Reply, is_default};

/// A payload with options. [`Queue::push`](crate::Queue::push) checks them. A plain payload converts into a job without
/// options.
///
/// The options `ordered`, `concurrency` and `rate` concern the jobs of one key. Without a key, they concern all jobs of
/// the queue that have none.
///
/// The queue stores `concurrency` and `rate` for each key, not for each job. So a push with `concurrency(2)` also sets
/// that limit for earlier jobs with the same key. Set the limits in every push, because the queue forgets them when the
/// key has no jobs left.
///
/// `unique_while_waiting` and `idempotency_key` look for duplicates in the whole queue, even among jobs with different
/// keys. A duplicate push adds nothing, and returns the id of the earlier job.
#[derive(Clone, Debug)]
#[must_use = "a job does nothing until it is pushed"]
pub struct NewJob<J> {
    payload: J,
    pub(crate) options: Options,
}

/// The options as the user has given them, before validation. Each field belongs to a method of [`NewJob`]. Do not
/// rename the fields: outbox tables store them as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    #[serde(skip_serializing_if = "is_default")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub ordered: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub concurrency: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub rate: Option<(u32, Duration)>,
    #[serde(skip_serializing_if = "is_default")]
    pub due: Due,
    #[serde(skip_serializing_if = "is_default")]
    pub priority: Priority,
    #[serde(skip_serializing_if = "is_default")]
    pub attempts: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub unique: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub idempotency: Option<(String, Duration)>,
}

/// The result of a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Pushed {
    /// The job is durable, and has this id.
    Added(JobId),
    /// The job was dropped, because the one with this id has the same name or idempotency key.
    Duplicate(JobId),
}

impl<J> NewJob<J> {
    /// A job that is ready at once, with the normal priority and 20 attempts.
    pub fn new(payload: J) -> Self {
        NewJob { payload, options: Options::default() }
    }

    /// Sets the job key, such as a customer id. Keys are served round-robin, so a key with many jobs does not delay the
    /// others. A key has 1 to 512 bytes.
    ///
    /// Keys need no registration. All jobs without a key form one group.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.options.key = Some(key.into());
        self
    }

    /// The job starts only when all earlier ordered jobs of its key have finished, are dead, or were cancelled. Their
    /// delays and retries hold it up, whatever its priority is.
    ///
    /// An earlier ordered job whose payload cannot be deserialized holds it up, too.
    pub fn ordered(mut self) -> Self {
        self.options.ordered = true;
        self
    }

    /// At most this many jobs of the key run at a time, on all nodes together: 1 to 65,535. The limit lasts as long as
    /// the key has jobs, or until a later push names another one.
    pub fn concurrency(mut self, jobs: u32) -> Self {
        self.options.concurrency = Some(jobs);
        self
    }

    /// At most `starts` attempts of the key start in any time of the length `per`, evenly spaced. `starts` is 1 to
    /// 1,000,000, and `per` 1 ms to 30 days. The rate lasts like the limit of [`NewJob::concurrency`].
    ///
    /// The spacing has a small margin, so that timer jitter cannot exceed the limit. The margin costs up to 2 %: a
    /// limit of 100 per second yields about 98.
    ///
    /// For the rate limit, a job starts when the log assigns it to a worker. Its handler begins after a short, variable
    /// delay.
    pub fn rate(mut self, starts: u32, per: Duration) -> Self {
        self.options.rate = Some((starts, per));
        self
    }

    /// The job is ready after this time, which is at most 366 days. A time without a leader does not count.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.options.due = Due::After(delay);
        self
    }

    /// The job is ready at this date by the clock of the leader, at most 366 days ahead. This replaces a delay.
    ///
    /// The job may be up to 10 s late after a period without a leader, or after the leader's clock was changed.
    pub fn at(mut self, date: SystemTime) -> Self {
        self.options.due = Due::At(wall_time(date));
        self
    }

    /// Sets the priority.
    pub fn priority(mut self, priority: Priority) -> Self {
        self.options.priority = priority;
        self
    }

    /// The job is dead after this many failed attempts: 1 to 10,000.
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.options.attempts = Some(attempts);
        self
    }

    /// The job is a [duplicate](Pushed::Duplicate) while another one of this name waits for its first start. Use it for
    /// work that reads the latest data anyway, such as a new index of one document.
    pub fn unique_while_waiting(mut self, name: impl Into<String>) -> Self {
        self.options.unique = Some(name.into());
        self
    }

    /// Later pushes with this key are [duplicates](Pushed::Duplicate) for `time`, whatever has become of this job. So
    /// it is safe to repeat a push whose outcome is unknown. `time` is 1 ms to 30 days, and may last a second longer.
    pub fn idempotency_key(mut self, key: impl Into<String>, time: Duration) -> Self {
        self.options.idempotency = Some((key.into(), time));
        self
    }
}

impl<J> From<J> for NewJob<J> {
    fn from(payload: J) -> Self {
        NewJob::new(payload)
    }
}

impl<J: Serialize + DeserializeOwned> NewJob<J> {
    /// Serializes the payload, and validates the job. `bytes_max` is the queue's size limit, if it is not the default.
    pub(crate) fn encoded(self, bytes_max: Option<u64>) -> Result<Push, QueueError> {
        let payload = serde_json::to_vec(&self.payload).map_err(|error| QueueError::Payload(error.to_string()))?;
        // Check that the payload can be read back. For example, JSON writes NaN as `null`, which no worker could read.
        serde_json::from_slice::<J>(&payload)
            .map_err(|error| QueueError::Payload(format!("it was written as JSON and cannot be read back: {error}")))?;
        self.options.checked(&payload, bytes_max)
    }
}

impl Options {
    /// Validates the options, and builds the command.
    pub fn checked(self, payload: &[u8], bytes_max: Option<u64>) -> Result<Push, QueueError> {
        let Options { key, ordered, concurrency, rate, due, priority, attempts, unique, idempotency } = self;
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(QueueError::TooLarge { bytes: payload.len(), bytes_max: PAYLOAD_BYTES_MAX });
        }
        key.iter().try_for_each(|key| check_name("the key", key, KEY_BYTES_MAX))?;
        unique.iter().try_for_each(|name| check_name("the unique name", name, KEY_BYTES_MAX))?;
        if let Some((key, time)) = &idempotency {
            check_name("the idempotency key", key, KEY_BYTES_MAX)?;
            check_range("the time of the idempotency key", *time, &PERIOD)?;
        }
        if let Some((starts, per)) = rate {
            check_range("the rate", starts, &RATE)?;
            check_range("the period of the rate", per, &PERIOD)?;
        }
        // A date is not checked here: `apply` compares it with the leader's clock, and replies `TooLate`.
        if let Due::After(delay) = due
            && delay > DELAY_MAX
        {
            return Err(QueueError::option("the delay", delay, "give at most 366 days"));
        }
        // Both ranges fit into 16 bits.
        let to_u16 = |option, value: Option<u32>, range| {
            value.map(|value| check_range(option, value, range).map(|value| value as u16)).transpose()
        };
        let concurrency = to_u16("the concurrency", concurrency, &CONCURRENCY)?;
        let attempts = to_u16("the number of attempts", attempts, &ATTEMPTS)?;
        // `Content` packs the job key and the payload together. An empty key stands for none.
        let content = Content::new(key.as_deref().unwrap_or_default(), payload);
        Ok(Push { content, due, priority, attempts, ordered, concurrency, rate, unique, idempotency, bytes_max })
    }
}

impl Pushed {
    /// The id of the new job, or that of the earlier one.
    pub fn id(self) -> JobId {
        let (Pushed::Added(id) | Pushed::Duplicate(id)) = self;
        id
    }

    /// Whether the push has added a job.
    pub fn is_added(self) -> bool {
        matches!(self, Pushed::Added(_))
    }

    pub(crate) fn from_reply(reply: Reply) -> Result<Pushed, QueueError> {
        match reply {
            Reply::Added(id) => Ok(Pushed::Added(id)),
            Reply::Duplicate(id) => Ok(Pushed::Duplicate(id)),
            Reply::Full(bytes_max) => Err(QueueError::Full { bytes_max }),
            Reply::AllFull => Err(QueueError::AllFull),
            Reply::TooManyQueues => Err(QueueError::TooManyQueues),
            Reply::TooLate => {
                // The message reads "the date of the job is refused". `format_args!` avoids the quotes that a string
                // would get.
                Err(QueueError::option("the date", format_args!("of the job"), "give one within 366 days"))
            }
            // These answer other commands, so the closures of `Queue::within` have returned a wrong reply.
            Reply::Done | Reply::Conflict | Reply::Claimed(_) | Reply::NotClaimed(_) | Reply::Cleared { .. } => {
                Err(QueueError::NoReply)
            }
        }
    }
}

/// A date before 1970 counts as 1970.
pub(crate) fn wall_time(date: SystemTime) -> WallTime {
    WallTime(0) + date.duration_since(UNIX_EPOCH).unwrap_or_default()
}
