//! One job, as the state keeps it.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use slimcluster::{ApplyContext, LogTime, WallTime};

use crate::limits::ITEM_BYTES;

/// The number of a job in its queue. A later job has a higher one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobId(pub(super) u64);

impl JobId {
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

// The fields take 48 bytes, and a million jobs may wait.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Record {
    pub content: Content,
    pub stage: Stage,
    pub order: Order,
    pub priority: Priority,
    /// The attempts that have counted so far, and how many the job may have.
    pub attempt: u16,
    pub attempts: u16,
    /// How often a worker could not read the payload, and one more for a suspect.
    pub refusals: u8,
    /// A holder of this job has died. The job may have been the cause.
    pub was_lost: bool,
    #[serde(default, skip_serializing_if = "Stamp::is_unsaved")]
    pub pushed: Stamp,
    /// The start of the last attempt.
    #[serde(default, skip_serializing_if = "Stamp::is_unsaved")]
    pub started: Stamp,
}

/// Seconds since 2020, or 0 if they are unknown. No decision may depend on them.
///
/// Before format 6 the number is negative, and snapshots leave it out: release 0.1.2 refuses unknown fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Stamp(i32);

impl Stamp {
    const FIRST_SECOND: u64 = 1_577_836_800;

    pub fn of(cx: &ApplyContext) -> Stamp {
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    Delayed(LogTime),
    Dated(WallTime),
    /// With the time at which it became ready.
    Ready(WallTime),
    Running,
    Dead,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Order {
    Any,
    /// The job is ordered, and no other ordered job of its key may start until it has ended.
    First,
    Behind,
}

impl Record {
    /// Whether the next start must show that this job, and no other, kills its process.
    pub fn must_run_alone(&self, attempt: u16) -> bool {
        self.was_lost && attempt >= self.attempts
    }
}

/// The key and the payload of a job in one allocation: `key length u16, little-endian | key | payload`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Content(Arc<[u8]>);

impl Content {
    /// An empty key stands for none. The caller has checked its length.
    pub fn new(key: &str, payload: &[u8]) -> Self {
        Content([&(key.len() as u16).to_le_bytes(), key.as_bytes(), payload].concat().into())
    }

    pub fn key(&self) -> Option<String> {
        Some(self.key_bytes()).filter(|key| !key.is_empty()).map(|key| String::from_utf8_lossy(key).into_owned())
    }

    pub(super) fn key_bytes(&self) -> &[u8] {
        self.parts().unwrap_or_default().0
    }

    pub fn payload(&self) -> &[u8] {
        self.parts().unwrap_or_default().1
    }

    /// The size with which the job counts.
    pub(super) fn bytes(&self) -> u64 {
        (self.key_bytes().len() + self.payload().len()) as u64 + ITEM_BYTES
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
        deserializer.deserialize_bytes(ContentBytes)
    }
}

struct ContentBytes;

impl<'de> Visitor<'de> for ContentBytes {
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
