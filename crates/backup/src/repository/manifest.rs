//! The manifest, which describes one backup and lists its chunks, and the names of backups.
//!
//! A manifest is stored as JSON, and older releases read it. So fields may be added, but their stored names must not
//! change. "Version" means the format version of the backup target.
//!
//! A *chunk* is a piece of a backup, stored as one object. Later backups may share it.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::ages::Leap;
use super::cipher::random;
use super::date::Date;
use crate::error::Result;

/// A target has two series of the same form, which share no object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Series {
    /// The scheduled and the requested backups.
    Backups,
    /// Base backups: extra backups from which a restore replays the shipped log.
    Bases,
}

/// The name of a backup, such as `000042-20270101T030000Z-9f3a01c2`. The number gives the order, so that no clock has
/// to be right.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub number: u32,
    text: String,
    pub series: Series,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub name: String,
    pub origin: Origin,
    /// The moment of the state: in seconds since 1970, and as an entry of the log.
    pub time: u64,
    pub index: u64,
    pub chunks: Vec<Chunk>,
    /// Manifests of version 1 have no details.
    #[serde(default)]
    pub details: Option<Details>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Details {
    pub version: u32,
    /// The date of the last entry.
    pub date: Date,
    pub is_scheduled: bool,
    /// A checksum of the retention policy and the schedule. After a change, backups expire only after a week of grace.
    pub settings: u32,
    /// The Unix time since which this cluster has had these settings.
    pub settings_since: u64,
    /// For a base backup: the recovery window (`SLIMCLUSTER_BACKUP_LOG`) when it was made.
    pub reach_seconds: u64,
    /// Manifests of version 2 lack this field and the next.
    #[serde(default, rename = "descent")]
    pub lineage: Option<Lineage>,
    /// A suspected forward jump of the clock, which must not make older backups expire; see `ages.rs`.
    #[serde(default)]
    pub leap: Option<Leap>,
}

/// The position of a backup or base backup among all others. After all disks were rolled back, for example to snapshots
/// of their volumes, neither its index nor its date tells that.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename = "Descent")]
pub(crate) struct Lineage {
    /// The hash of the log up to the last entry.
    pub chain: u64,
    /// It rises with each manifest of either series.
    pub sequence: u64,
    /// Changes when the cluster does not know the previous backup of the series, because its disks were rolled back.
    pub branch: u64,
}

/// The cluster and the node that made a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub cluster_id: String,
    pub uuid: u128,
    /// The number of voters. An automatic restore waits for a majority of that many nodes.
    pub voters: usize,
    /// The voters' addresses, for nodes and for HTTP. A restore checks that none of them answers.
    #[serde(default)]
    pub addresses: Vec<String>,
    pub node: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Chunk {
    pub path: String,
    /// The size and the SHA-256 of the unencrypted bytes.
    pub bytes: u64,
    pub digest: String,
    /// The Unix time at which the object was last read back. `version` is a checksum of its ETag or modification time
    /// then, which shows a later change.
    pub checked: u64,
    pub version: u32,
}

/// The facts about one backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contents {
    /// The name of the backup.
    pub name: String,
    /// The id of the cluster.
    pub cluster_id: String,
    /// The node that has made the backup.
    pub node: String,
    /// The backup has every write that was acknowledged before this time, by the clock of the leader.
    pub time: SystemTime,
    /// The last entry of the log that the backup includes.
    pub index: u64,
    /// The size of the whole state.
    pub bytes: u64,
    /// The part of it that no earlier backup had.
    pub sent_bytes: u64,
}

impl Series {
    /// The name in messages for operators.
    pub fn noun(self) -> &'static str {
        if self == Series::Backups { "backup" } else { "base backup" }
    }

    /// The folder of the manifests.
    pub fn manifests(self) -> &'static str {
        if self == Series::Backups { "backups" } else { "bases" }
    }

    /// The folder of the chunks.
    pub fn chunks(self) -> &'static str {
        if self == Series::Backups { "chunks" } else { "base-chunks" }
    }
}

/// The short name. It is part of keys in the key-value store, so it must not change.
impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Series::Backups { "backup" } else { "base" })
    }
}

impl Name {
    pub fn new(series: Series, number: u32, date: Date) -> Result<Name> {
        let date = date.timestamp().strftime("%Y%m%dT%H%M%SZ");
        Ok(Name { series, number, text: format!("{number:06}-{date}-{:08x}", u32::from_le_bytes(random()?)) })
    }

    /// Returns `None` for the files of other programs.
    pub fn parse(series: Series, text: &str) -> Option<Name> {
        let (number, rest) = text.split_once('-')?;
        let (date, unique) = rest.split_once("Z-")?;
        // The date before the `Z` has 15 characters, such as `20270101T030000`.
        let is_ours = date.len() == 15 && unique.len() == 8 && unique.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_ours {
            return None;
        }
        Some(Name { series, number: number.parse().ok()?, text: text.to_owned() })
    }

    /// The backup that has written this chunk.
    pub fn of_chunk(series: Series, path: &str) -> Option<Name> {
        Name::parse(series, path.strip_prefix(series.chunks())?.strip_prefix('/')?.split_once('/')?.0)
    }

    pub fn of_manifest(series: Series, path: &str) -> Option<Name> {
        Name::parse(series, path.strip_prefix(series.manifests())?.strip_prefix('/')?)
    }

    pub fn manifest_path(&self) -> String {
        format!("{}/{self}", self.series.manifests())
    }

    pub fn chunk_path(&self, number: usize) -> String {
        format!("{}/{self}/{number}", self.series.chunks())
    }

    /// The date in the name. Later dates sort higher.
    pub fn date(&self) -> Option<&str> {
        self.text.split('-').nth(1)
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Manifest {
    pub fn date(&self) -> Date {
        self.details.map_or(Date::of_seconds(self.time), |details| details.date)
    }

    pub fn lineage(&self) -> Option<Lineage> {
        self.details?.lineage
    }

    pub fn contents(&self) -> Contents {
        // A chunk's path has the name of the backup that has uploaded it.
        let own = self.chunks.iter().filter(|chunk| chunk.path.contains(&self.name));
        Contents {
            name: self.name.clone(),
            cluster_id: self.origin.cluster_id.clone(),
            node: self.origin.node.clone(),
            time: self.date().into(),
            index: self.index,
            bytes: self.chunks.iter().map(|chunk| chunk.bytes).sum(),
            sent_bytes: own.map(|chunk| chunk.bytes).sum(),
        }
    }
}

pub(crate) fn unix_seconds() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}
