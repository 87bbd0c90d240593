//! The name of a backup, and its description.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::cipher::random;
use crate::error::Result;

/// Such as `000042-20270101T030000Z-9f3a01c2`. The number gives the order, so that no clock has to be right.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub number: u32,
    text: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub name: String,
    pub origin: Origin,
    /// The moment of the state: in seconds since 1970, and as an entry of the log.
    pub time: u64,
    pub index: u64,
    pub chunks: Vec<Chunk>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub cluster_id: String,
    pub uuid: u128,
    pub voters: usize,
    /// The ports of the voters, for nodes and for HTTP.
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
    /// When the object was last read back, and its version then.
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
    /// The backup has every write that was acknowledged before this time, by the clock of that node.
    pub time: SystemTime,
    /// The last entry of the log that the backup includes.
    pub index: u64,
    /// The size of the whole state.
    pub bytes: u64,
    /// The part of it that no earlier backup had.
    pub sent_bytes: u64,
}

impl Name {
    pub fn new(number: u32) -> Result<Name> {
        let date = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ");
        Ok(Name { number, text: format!("{number:06}-{date}-{:08x}", u32::from_le_bytes(random()?)) })
    }

    /// Returns `None` for the files of other programs.
    pub fn parse(text: &str) -> Option<Name> {
        let (number, rest) = text.split_once('-')?;
        let (date, unique) = rest.split_once("Z-")?;
        let is_ours = date.len() == 15 && unique.len() == 8 && unique.bytes().all(|byte| byte.is_ascii_hexdigit());
        Some(Name { number: number.parse().ok().filter(|_| is_ours)?, text: text.to_owned() })
    }

    /// The backup that has written this chunk.
    pub fn of_chunk(path: &str) -> Option<Name> {
        Name::parse(path.strip_prefix("chunks/")?.split_once('/')?.0)
    }

    pub fn of_manifest(path: &str) -> Option<Name> {
        Name::parse(path.strip_prefix("backups/")?)
    }

    pub fn manifest_path(&self) -> String {
        format!("backups/{self}")
    }

    pub fn chunk_path(&self, number: usize) -> String {
        format!("chunks/{self}/{number}")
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
    pub fn contents(&self) -> Contents {
        let own = self.chunks.iter().filter(|chunk| chunk.path.contains(&self.name));
        Contents {
            name: self.name.clone(),
            cluster_id: self.origin.cluster_id.clone(),
            node: self.origin.node.clone(),
            time: UNIX_EPOCH.checked_add(Duration::from_secs(self.time)).unwrap_or(UNIX_EPOCH),
            index: self.index,
            bytes: self.chunks.iter().map(|chunk| chunk.bytes).sum(),
            sent_bytes: own.map(|chunk| chunk.bytes).sum(),
        }
    }
}

pub(crate) fn unix_seconds() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}
