//! Reads and writes the objects that store the *heartbeat*, which the leader rewrites in the backup target to show that
//! its cluster is alive. This also works in a bucket that rejects overwrites.
//!
//! Normally, each heartbeat overwrites the object `heartbeat`. If the store refuses that, the heartbeat becomes a
//! *fallback*: a new object `heartbeats/CRC/NUMBER-RANDOM` with a rising number. `CRC` is the checksum of the frozen
//! `heartbeat` object, so readers ignore the fallbacks as soon as anybody has overwritten that object.
//!
//! Each heartbeat tries the overwrite first.

use std::sync::PoisonError;

use super::cipher::random;
use super::objects::Repository;
use crate::error::{BackupError, Result};
use crate::store::{NameRange, Object};

const PATH: &str = "heartbeat";

impl Repository {
    /// The newest heartbeat, or `None` if no cluster has written one.
    pub(super) async fn read_heartbeat(&self) -> Result<Option<Vec<u8>>> {
        let Some((bytes, _)) = self.store.get(PATH).await? else { return Ok(None) };
        // The newest fallback, if there is one, is newer than the object `heartbeat`.
        let Some((_, path)) = self.fallbacks(&fallback_folder(&bytes)).await?.pop() else { return Ok(Some(bytes)) };
        let vanished = || BackupError::Place(format!("{}/{path} has vanished: try again", self.address));
        Ok(Some(self.store.get(&path).await?.ok_or_else(vanished)?.0))
    }

    /// Returns the store's refusal of the overwrite, if the heartbeat was written as a fallback.
    pub(super) async fn put_heartbeat(&self, bytes: Vec<u8>) -> Result<Option<BackupError>> {
        let overwrite_refusal = self.store.replace(PATH, bytes.clone()).await?;
        let Some(refusal) = overwrite_refusal else { return Ok(None) };
        // If the object does not exist, the store has refused more than an overwrite, so a fallback would not help.
        let Some((frozen, _)) = self.store.get(PATH).await? else { return Err(refusal) };
        let folder = fallback_folder(&frozen);
        let mut earlier = self.fallbacks(&folder).await?;
        // Delete all older fallbacks but the newest, which a reader may just have listed.
        let number = earlier.pop().map_or(0, |(number, _)| number.saturating_add(1));
        self.store.put(&format!("{folder}/{number:020}-{:08x}", u32::from_le_bytes(random()?)), bytes).await?;
        // Ignore a failure: a bucket that forbids overwrites often forbids deletions too.
        let _ = self.delete(earlier.into_iter().map(|(_, path)| path)).await;
        Ok(Some(refusal))
    }

    /// The numbers and paths of the newest fallbacks, in order. A locked bucket gains thousands each day, so the list
    /// begins at the newest one that is already known.
    async fn fallbacks(&self, folder: &str) -> Result<Vec<(u64, String)>> {
        let known = || self.newest_fallback.lock().unwrap_or_else(PoisonError::into_inner);
        let numbered = |Object { path, .. }| Some((path.rsplit('/').next()?.split_once('-')?.0.parse().ok()?, path));
        let (known_folder, number) = known().clone();
        let mut found = Vec::new();
        if known_folder == folder {
            // The bound is exclusive, so it is one below the known number.
            let names = NameRange { after: Some(format!("{:020}", number.saturating_sub(1))), before: None };
            found = self.store.collect(folder, &names, numbered).await?;
        }
        // No fallback is known yet, or the known one was deleted: list the whole folder.
        if found.is_empty() {
            found = self.store.collect(folder, &NameRange::ALL, numbered).await?;
        }
        if let Some((newest, _)) = found.last() {
            *known() = (folder.to_owned(), *newest);
        }
        Ok(found)
    }
}

fn fallback_folder(frozen: &[u8]) -> String {
    format!("heartbeats/{:08x}", crc32c::crc32c(frozen))
}
