//! [`Record`], one job as the replicated state stores it, and the types of its fields.
//!
//! Do not rename fields or variants: snapshots store them by name.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use slimcluster::{ApplyContext, LogTime, WallTime};

use super::due_mark;
use crate::limits::ITEM_BYTES;

/// The number of a job in its queue. A later job has a higher one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobId(pub(super) u64);

impl JobId {
    /// The lowest id above `last`, at which a listing continues.
    pub(super) fn after(last: Option<JobId>) -> JobId {
        JobId(last.map_or(0, |last| last.0.saturating_add(1)))
    }
}

impl From<u64> for JobId {
    fn from(number: u64) -> Self {
        JobId(number)
    }
}

impl From<JobId> for u64 {
    fn from(id: JobId) -> Self {
        id.0
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Which jobs start first. No priority starves: about one start in five goes to a waiting normal job, and one in
/// seventeen to a low one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Priority {
    /// Before the other jobs.
    High,
    /// The default.
    #[default]
    Normal,
    /// After the other jobs.
    Low,
}

/// Keep it small: the fields take 48 bytes, and a million jobs may wait.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Record {
    pub content: Content,
    pub stage: JobStage,
    pub order: Order,
    pub priority: Priority,
    /// The attempts that have counted so far, and how many the job may have.
    pub attempt: u16,
    pub attempts: u16,
    /// How often a worker could not deserialize the payload. `suspects.rs` also adds one to mark a lost job as a
    /// suspect.
    pub refusals: u8,
    /// A claim of this job was lost: its worker has died, or its time to live has expired. The job may be the cause.
    pub was_lost: bool,
    /// The time of the push.
    #[serde(default, skip_serializing_if = "Stamp::is_unsaved")]
    pub pushed: Stamp,
    /// The start of the last attempt.
    #[serde(default, skip_serializing_if = "Stamp::is_unsaved")]
    pub started: Stamp,
}

/// A timestamp for display only: seconds since 2020, or 0 if the time is unknown. No decision may depend on it, because
/// a node that has loaded a snapshot may lack it.
///
/// Release 0.1.2 refuses snapshots with unknown fields. So until the cluster has format 6, the number is negated, and
/// snapshots leave negative stamps out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Stamp(i32);

impl Stamp {
    /// The start of 2020 in Unix time.
    const FIRST_SECOND: u64 = 1_577_836_800;

    pub fn of(cx: &ApplyContext) -> Stamp {
        // The wall time counts microseconds since 1970. A date beyond the range of the stamp counts as unknown.
        let seconds = i32::try_from((cx.wall_time().0 / 1_000_000).saturating_sub(Self::FIRST_SECOND)).unwrap_or(0);
        Stamp(if cx.has_format_6() { seconds } else { -seconds })
    }

    pub fn date(self) -> Option<SystemTime> {
        (self.0 != 0).then(|| UNIX_EPOCH + Duration::from_secs(Self::FIRST_SECOND + u64::from(self.0.unsigned_abs())))
    }

    fn is_unsaved(&self) -> bool {
        self.0 <= 0
    }
}

/// Where a job is in its life. The public `JobState` shows both `Delayed` and `Dated` as delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Stage")]
pub(super) enum JobStage {
    /// The job waits for a delay or a retry, until this log time.
    Delayed(LogTime),
    /// The job waits for this date.
    Dated(WallTime),
    /// With the time at which it became ready.
    Ready(WallTime),
    Running,
    Dead,
}

/// The position of a job among the ordered jobs of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Order {
    /// The job is not ordered.
    Any,
    /// The job is ordered, and no other ordered job of its key may start until it has ended.
    First,
    /// The job is ordered, and waits for the one that is `First`.
    Behind,
}

impl Record {
    /// Whether the attempt with this number is a trial: the last attempt of a job that was lost before. It runs alone,
    /// so that another crash can be blamed on it.
    pub fn must_run_alone(&self, attempt: u16) -> bool {
        self.was_lost && attempt >= self.attempts
    }
}

/// The key and the payload of a job in one allocation: `key length u16, little-endian | key | payload | due mark`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Content(Arc<[u8]>);

impl Content {
    /// An empty key stands for none. The caller has checked its length.
    pub fn new(key: &str, payload: &[u8]) -> Self {
        Content::of(key.as_bytes(), payload, None)
    }

    /// The same content for the job of this due time, which is a whole second.
    pub fn with_due(&self, due: SystemTime) -> Self {
        let second = due.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        Content::of(self.key_bytes(), self.payload(), Some(second))
    }

    fn of(key: &[u8], payload: &[u8], due_second: Option<u64>) -> Self {
        let mark = due_mark::after(payload, due_second);
        Content([&(key.len() as u16).to_le_bytes(), key, payload, &mark].concat().into())
    }

    pub fn key(&self) -> Option<String> {
        Some(self.key_bytes()).filter(|key| !key.is_empty()).map(|key| String::from_utf8_lossy(key).into_owned())
    }

    pub(super) fn key_bytes(&self) -> &[u8] {
        self.parts().unwrap_or_default().0
    }

    pub fn payload(&self) -> &[u8] {
        due_mark::split(self.marked_payload()).0
    }

    /// The due time, if a stored schedule has pushed the job.
    pub fn due(&self) -> Option<SystemTime> {
        UNIX_EPOCH.checked_add(Duration::from_secs(due_mark::split(self.marked_payload()).1?))
    }

    /// The payload as release 0.1.8 sees it. `apply` must count these bytes, so that all nodes decide alike.
    pub(super) fn marked_payload(&self) -> &[u8] {
        self.parts().unwrap_or_default().1
    }

    /// The size with which the job counts towards the queue's limit. It includes a fixed overhead.
    pub(super) fn bytes(&self) -> u64 {
        (self.key_bytes().len() + self.marked_payload().len()) as u64 + ITEM_BYTES
    }

    fn parts(&self) -> Option<(&[u8], &[u8])> {
        let (length, rest) = self.0.split_first_chunk()?;
        rest.split_at_checked(u16::from_le_bytes(*length).into())
    }
}

impl Serialize for Content {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(ContentVisitor)
    }
}

struct ContentVisitor;

impl<'de> Visitor<'de> for ContentVisitor {
    type Value = Content;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the bytes of a job")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Content, E> {
        Ok(Content(bytes.into()))
    }

    /// JSON writes bytes as a list of numbers.
    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Content, A::Error> {
        std::iter::from_fn(|| list.next_element().transpose()).collect::<Result<_, _>>().map(Content)
    }
}
