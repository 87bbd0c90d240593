//! Makes one backup, and removes those that it replaces.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::LocalBoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::catalog::{Catalog, Entry};
use super::cipher::digest;
use super::manifest::{Chunk, Manifest, Name, Origin, unix_seconds};
use super::objects::{Repository, TRANSFERS};
use crate::error::{BackupError, Result};

/// A medium may lose bits unnoticed. So a shared chunk is read again after a week.
const TRUSTED_SECONDS: u64 = 7 * 86_400;
const RETRY_AFTER: Duration = Duration::from_secs(5);
const RETRIED_FOR_MAX: Duration = Duration::from_secs(180);

/// The chunks of one section of an export.
pub(crate) type Section = LocalBoxStream<'static, Result<Vec<u8>>>;

/// The cluster, as seen by a node that has taken the lock.
pub(crate) trait Source {
    /// Succeeds only if no other node has had the lock since.
    async fn confirm(&self) -> Result<()>;

    /// The last entry of the present state, and its bytes.
    async fn export(&self) -> Result<(u64, Vec<Section>)>;

    /// Like `confirm`, and makes this backup the parent of the next one.
    async fn record(&self, made: &Made) -> Result<()>;
}

/// A backup that was written and checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Made {
    pub name: String,
    pub time: u64,
    pub bytes: u64,
    pub sent_bytes: u64,
    /// The whole backups that stay, with this one.
    pub kept: u64,
}

impl Repository {
    pub async fn back_up(&self, source: &impl Source, origin: Origin, parent: Option<&str>, keep: usize) -> Result<()> {
        let catalog = Catalog::read(self).await?;
        catalog.check_owner(&self.address, &origin)?;
        let known = self.chunks_by_digest(parent).await?;
        source.confirm().await?;
        // The chunks of failed attempts may fill the place. If they cannot go, the last step reports that.
        let shared: Vec<Chunk> = known.values().cloned().collect();
        let _ = self.delete(&catalog.garbage(&[], &shared)).await;

        let outdated = catalog.outdated(keep, origin.uuid);
        let name = Name::new(catalog.next_number())?;
        let time = unix_seconds();
        let (index, sections) = source.export().await?;
        let store = async |(number, bytes): (usize, Result<Vec<u8>>)| {
            let bytes = bytes?;
            let digest = digest(&bytes);
            if let Some(chunk) = known.get(&digest) {
                if time.abs_diff(chunk.checked) < TRUSTED_SECONDS && catalog.vouches_for(chunk, &outdated) {
                    return Ok(chunk.clone());
                }
                if let Some(checked) = self.check(chunk, &bytes, time).await? {
                    return Ok(checked);
                }
                tracing::warn!("{}/{} of older backups is damaged, so it is sent again", self.address, chunk.path);
            }
            let path = name.chunk_path(number);
            let version = self.put_chunk(&path, &bytes, number).await?;
            Ok::<_, BackupError>(Chunk { path, bytes: bytes.len() as u64, digest, checked: time, version })
        };
        let chunks = stream::iter(sections).flatten().enumerate().map(store).buffered(TRANSFERS).try_collect().await?;

        let manifest = Manifest { name: name.to_string(), origin, time, index, chunks };
        source.confirm().await?;
        self.put_manifest(&name, &manifest).await?;
        let contents = manifest.contents();
        let kept = catalog.count_whole_without(&outdated) as u64 + 1;
        let made = Made { name: contents.name, time, bytes: contents.bytes, sent_bytes: contents.sent_bytes, kept };
        source.record(&made).await?;
        self.remove(&catalog, &outdated, &manifest.chunks).await
    }

    /// Repeats the last step of the `recorded` backup.
    pub async fn clean_up(&self, source: &impl Source, origin: &Origin, recorded: &str, keep: usize) -> Result<()> {
        let catalog = Catalog::read(self).await?;
        catalog.check_owner(&self.address, origin)?;
        source.confirm().await?;
        let mut outdated = catalog.outdated(keep + 1, origin.uuid);
        outdated.retain(|entry| Name::parse(recorded).is_some_and(|recorded| entry.name < recorded));
        self.remove(&catalog, &outdated, &[]).await
    }

    async fn remove(&self, catalog: &Catalog, outdated: &[&Entry], new: &[Chunk]) -> Result<()> {
        let removed = async {
            self.delete(&outdated.iter().map(|entry| entry.name.manifest_path()).collect::<Vec<_>>()).await?;
            self.delete(&catalog.garbage(outdated, new)).await
        };
        removed.await.map_err(|error| BackupError::Place(format!("the new one is good, but old ones stay: {error}")))
    }

    /// A short trouble must not cost the work of hours. But a place that fails from the beginning is reported at once.
    async fn put_chunk(&self, path: &str, bytes: &[u8], number: usize) -> Result<u32> {
        let deadline = Instant::now() + RETRIED_FOR_MAX.min(Duration::from_secs(number as u64));
        loop {
            match self.put(path, bytes).await {
                Err(BackupError::Place(_)) if Instant::now() + RETRY_AFTER < deadline => sleep(RETRY_AFTER).await,
                result => return result,
            }
        }
    }

    /// A backup with a new key shares nothing, so that the old key can go with the old backups.
    async fn chunks_by_digest(&self, parent: Option<&str>) -> Result<BTreeMap<String, Chunk>> {
        let Some(parent) = parent.and_then(Name::parse) else { return Ok(BTreeMap::new()) };
        match self.manifest(&parent).await {
            Ok((manifest, true)) => Ok(manifest.chunks.into_iter().map(|it| (it.digest.clone(), it)).collect()),
            Ok((_, false)) => Ok(BTreeMap::new()),
            Err(error @ (BackupError::Place(_) | BackupError::Local(_))) => Err(error),
            Err(_) => {
                tracing::warn!("{} lacks the last backup, {parent}: do all nodes share this place?", self.address);
                Ok(BTreeMap::new())
            }
        }
    }

    /// A manifest that has failed its check must not stay as the newest one.
    async fn put_manifest(&self, name: &Name, manifest: &Manifest) -> Result<()> {
        let path = name.manifest_path();
        let written = self.put(&path, &serde_json::to_vec(manifest).map_err(BackupError::local)?).await;
        if written.is_err() {
            // The first error says more.
            let _ = self.place.delete(&path).await;
        }
        written.map(drop)
    }
}
