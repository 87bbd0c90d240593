//! The objects that carry the heartbeat.
//!
//! Releases before 0.1.5 know only `heartbeat`, and think that the cluster is dead if it stays the same. So each beat
//! tries that object first. If the store refuses to replace it, the beat becomes a *substitute*: a new object with a
//! rising number. The folder of the substitutes is named after the content of `heartbeat`, so they stop counting as
//! soon as anybody has replaced that.

use std::sync::PoisonError;

use super::cipher::random;
use super::objects::Repository;
use crate::error::{BackupError, Result};
use crate::place::{Between, Object};

const PATH: &str = "heartbeat";

impl Repository {
    pub(super) async fn last_beat(&self) -> Result<Option<Vec<u8>>> {
        let Some((bytes, _)) = self.place.get(PATH).await? else { return Ok(None) };
        let Some((_, path)) = self.substitutes(&folder_after(&bytes)).await?.pop() else { return Ok(Some(bytes)) };
        let vanished = || BackupError::Place(format!("{}/{path} has vanished: try again", self.address));
        Ok(Some(self.place.get(&path).await?.ok_or_else(vanished)?.0))
    }

    /// Returns the answer of the store if it has taken only a substitute.
    pub(super) async fn put_beat(&self, bytes: Vec<u8>) -> Result<Option<BackupError>> {
        let Some(refusal) = self.place.replace(PATH, bytes.clone()).await? else { return Ok(None) };
        let Some((frozen, _)) = self.place.get(PATH).await? else { return Err(refusal) };
        let folder = folder_after(&frozen);
        let mut earlier = self.substitutes(&folder).await?;
        // The newest one stays, because a reader may just have listed it.
        let number = earlier.pop().map_or(0, |(number, _)| number.saturating_add(1));
        self.place.put(&format!("{folder}/{number:020}-{:08x}", u32::from_le_bytes(random()?)), bytes).await?;
        // A lock on the bucket forbids this too.
        let _ = self.delete(earlier.into_iter().map(|(_, path)| path)).await;
        Ok(Some(refusal))
    }

    /// The numbers and paths of the newest ones. A locked bucket gains thousands each day, so this skips known ones.
    async fn substitutes(&self, folder: &str) -> Result<Vec<(u64, String)>> {
        let known = || self.substitute.lock().unwrap_or_else(PoisonError::into_inner);
        let numbered = |Object { path, .. }| Some((path.rsplit('/').next()?.split_once('-')?.0.parse().ok()?, path));
        let (known_folder, number) = known().clone();
        let mut found = Vec::new();
        if known_folder == folder {
            let names = Between { after: Some(format!("{:020}", number.saturating_sub(1))), before: None };
            found = self.place.collect(folder, &names, numbered).await?;
        }
        if found.is_empty() {
            found = self.place.collect(folder, &Between::ALL, numbered).await?;
        }
        if let Some((newest, _)) = found.last() {
            *known() = (folder.to_owned(), *newest);
        }
        Ok(found)
    }
}

fn folder_after(frozen: &[u8]) -> String {
    format!("heartbeats/{:08x}", crc32c::crc32c(frozen))
}
