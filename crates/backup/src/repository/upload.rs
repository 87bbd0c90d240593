//! Uploads one backup, and deletes the backups that it makes expire.
//!
//! The order of the steps in [`Repository::back_up`] keeps the invariants of `repository/mod.rs`:
//!
//! 1. List the target, and then confirm the lock. Only the manifests and chunks in this list may be deleted later.
//! 2. Export the state. Upload the chunks that the *parent*, the last recorded backup, does not have.
//! 3. Confirm the ownership and the lock again, and write the manifest. The backup now exists.
//! 4. Record the backup in the cluster, with a write that the lock fences. It becomes the next parent.
//! 5. Delete the expired manifests, and then the chunks that no manifest lists.
//!
//! A node may crash or lose the lock after any step. The next attempt collects the chunks that it leaves behind.
//!
//! A backup consists of *chunks*, and a *manifest* that lists them. *Base backups*, from which a restore replays the
//! shipped log, are a second *series* with the same steps. A write that the lock *fences* fails once this node has lost
//! the backup lock.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::LocalBoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use slimcluster::log;
use tokio::time::{Instant, sleep};

use super::catalog::{Catalog, Entry};
use super::cipher::{VERSION_MAX, digest};
use super::date::Date;
use super::manifest::{Chunk, Contents, Details, Lineage, Manifest, Name, Origin, Series};
use super::objects::{CONCURRENT_TRANSFERS, Repository};
use super::retention::{BackupFacts, HOUR, Retention};
use crate::error::{BackupError, Result};
use crate::store::NameRange;

/// A scheduled backup does not read a shared chunk again that was verified within this time. It is less than a day, so
/// that a daily backup still finds bit rot. An unscheduled backup always verifies all chunks.
const TRUSTED_SECONDS: u64 = 20 * 3_600;
const RETRY_AFTER: Duration = Duration::from_secs(5);
const RETRIED_FOR_MAX: Duration = Duration::from_secs(180);

/// The chunks of one section of an export: the snapshot, or the files of one on-disk state machine.
pub(crate) type Section = LocalBoxStream<'static, Result<Vec<u8>>>;

/// The present state, with the index, the date and the hash of its last entry.
pub(crate) struct Exported {
    pub index: u64,
    pub date: Date,
    pub chain: u64,
    pub sections: Vec<Section>,
}

/// The cluster, as seen by a node that has taken the lock.
pub(crate) trait BackupSource {
    /// Succeeds only if no other node has had the lock since.
    async fn confirm(&self) -> Result<()>;

    async fn export(&self) -> Result<Exported>;

    /// Like `confirm`, and makes this backup the parent of the next one.
    async fn record(&self, backup: &CompletedBackup) -> Result<()>;
}

/// A backup that was written and verified. The cluster records it as JSON in its key-value store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Made")]
pub(crate) struct CompletedBackup {
    pub name: String,
    pub time: u64,
    pub bytes: u64,
    /// The part of `bytes` that was uploaded, because the parent did not have it.
    pub sent_bytes: u64,
    /// The number of complete backups that remain, including this one.
    pub kept: u64,
    /// The last log entry in the backup. Records of release 0.1.3 lack this field and the next.
    #[serde(default)]
    pub index: u64,
    /// A checksum of the cluster's uuid.
    #[serde(default)]
    pub history: Option<u32>,
}

/// The parameters of one backup.
pub(crate) struct BackupRequest<'a> {
    pub origin: Origin,
    /// The name of the last backup that the cluster has recorded.
    pub parent: Option<&'a str>,
    pub retention: Retention,
    pub is_scheduled: bool,
}

impl CompletedBackup {
    /// Whether the cluster `uuid` made this backup. A restored cluster starts with the record of its predecessor.
    pub fn is_made_by(&self, uuid: u128) -> bool {
        self.history == Some(history_of(uuid))
    }
}

fn history_of(uuid: u128) -> u32 {
    crc32c::crc32c(&uuid.to_le_bytes())
}

impl Repository {
    pub async fn back_up(&self, source: &impl BackupSource, request: BackupRequest<'_>) -> Result<()> {
        let BackupRequest { origin, parent, retention, is_scheduled } = request;
        let (series, uuid) = (retention.series(), origin.uuid);
        let catalog = Catalog::read(self, series).await?;
        self.check_owner(uuid).await?;
        let parent = parent.and_then(|parent| Name::parse(series, parent));
        let parent_chunks = self.chunks_by_digest(parent.clone()).await?;
        let sequence = self.next_sequence().await?;
        source.confirm().await?;
        // Collect garbage first, because the chunks of failed attempts may fill the target. If that fails, the last
        // step reports it.
        let shared: Vec<Chunk> = parent_chunks.values().cloned().collect();
        // No backup has expired yet, so the list of outdated ones is empty. The parent's chunks must stay.
        let _ = self.delete(catalog.garbage(&[], &shared)).await;

        let Exported { index, date, chain, sections } = source.export().await?;
        let time = date.seconds();
        let name = Name::new(series, catalog.next_number(), date)?;
        let (entries, mut all): (Vec<_>, Vec<_>) = catalog.readable().unzip();
        // The first backup in a target counts as scheduled. The first one after a restore counts as unscheduled, so
        // that it makes no scheduled backup expire.
        let is_scheduled = all.last().is_none_or(|previous| is_scheduled && previous.uuid == uuid);
        // Names sort by their numbers. So this is true unless the target has a backup that is newer than the parent.
        let knows_previous = entries.last().map(|entry| &entry.name) <= parent.as_ref();
        // An unknown previous backup means that the disks were rolled back, which begins a new *branch*: retention then
        // keeps the last backup of the old one. The exception is a node that lost the lock between its manifest and the
        // record. The next attempt then follows soon.
        let is_next_attempt = all.last().is_some_and(|it| it.index <= index && it.time.abs_diff(time) < HOUR);
        let branch = if knows_previous || is_next_attempt {
            all.iter().rev().find_map(BackupFacts::branch).unwrap_or(0)
        } else {
            sequence
        };
        let lineage = Some(Lineage { chain, sequence, branch });
        let details = Details { version: VERSION_MAX, date, is_scheduled, lineage, ..Details::default() };
        let details = Some(retention.complete_details(details, uuid, &all));
        all.push(BackupFacts { uuid, time, corrected_time: time, index, details, is_complete: true });
        // Retention runs before the upload, because `may_skip_verification` must know which backups will be deleted.
        let outdated: Vec<&Entry> = retention.outdated(&all).into_iter().map(|at| entries[at]).collect();
        let store_chunk = async |(number, bytes): (usize, Result<Vec<u8>>)| {
            let bytes = bytes?;
            let digest = digest(&bytes);
            if let Some(chunk) = parent_chunks.get(&digest) {
                let is_recently_verified = time.abs_diff(chunk.checked) < TRUSTED_SECONDS;
                if is_scheduled && is_recently_verified && catalog.may_skip_verification(chunk, &outdated) {
                    return Ok(chunk.clone());
                }
                // Read the parent's chunk back. It is shared only if it still has these bytes.
                if let Some(checked) = self.check(chunk, &bytes, time).await? {
                    return Ok(checked);
                }
                log!(
                    WARN,
                    "{}/{} of older backups is damaged, so it is sent again: run `slimcluster backup --verify` to \
                     see which backups are affected",
                    self.address,
                    chunk.path
                );
            }
            let path = name.chunk_path(number);
            let version = self.put_chunk(&path, &bytes, number).await?;
            Ok::<_, BackupError>(Chunk { path, bytes: bytes.len() as u64, digest, checked: time, version })
        };
        let chunks = stream::iter(sections)
            .flatten()
            .enumerate()
            .map(store_chunk)
            .buffered(CONCURRENT_TRANSFERS)
            .try_collect()
            .await?;

        let manifest = Manifest { name: name.to_string(), origin, time, index, chunks, details };
        self.check_presence(&name, &manifest).await?;
        self.check_owner(uuid).await?;
        source.confirm().await?;
        self.put_manifest(&name, &manifest).await?;
        let Contents { name, bytes, sent_bytes, .. } = manifest.contents();
        // The catalog is from before this backup, so add one for it.
        let kept = catalog.count_complete_without(&outdated) as u64 + 1;
        source
            .record(&CompletedBackup { name, time, bytes, sent_bytes, kept, index, history: Some(history_of(uuid)) })
            .await?;
        self.remove(&catalog, &all, &outdated, &manifest.chunks, retention).await
    }

    /// Repeats the deletion of expired backups, after it has failed for the recorded backup.
    pub async fn clean_up(&self, source: &impl BackupSource, request: BackupRequest<'_>) -> Result<()> {
        let catalog = Catalog::read(self, request.retention.series()).await?;
        self.check_owner(request.origin.uuid).await?;
        source.confirm().await?;
        let (entries, all): (Vec<_>, Vec<_>) = catalog.readable().unzip();
        let recorded = entries.iter().position(|entry| Some(entry.name.as_str()) == request.parent);
        // Delete nothing unless the recorded backup is complete. Retention ignores later ones, which were not recorded.
        let Some(recorded) = recorded.filter(|at| all[*at].is_complete) else { return Ok(()) };
        let outdated: Vec<_> =
            request.retention.outdated(&all[..=recorded]).into_iter().map(|at| entries[at]).collect();
        // The catalog already has the recorded backup, so there are no `new` chunks to protect.
        self.remove(&catalog, &all, &outdated, &[], request.retention).await
    }

    /// Deletes the `outdated` manifests, and only then the unused chunks. For base backups, it also trims the log.
    async fn remove(
        &self,
        catalog: &Catalog,
        all: &[BackupFacts],
        outdated: &[&Entry],
        new: &[Chunk],
        retention: Retention,
    ) -> Result<()> {
        let removed = async {
            for Entry { name, .. } in outdated {
                self.store.delete(&name.manifest_path()).await?;
                log!(INFO, "the {} {name} in {} is outdated, and was deleted", name.series.noun(), self.address);
            }
            self.delete(catalog.garbage(outdated, new)).await?;
            let Retention::Bases { reach_seconds } = retention else { return Ok(()) };
            let gone: Vec<BackupFacts> = outdated.iter().filter_map(|entry| entry.facts).collect();
            self.trim_log(all, &gone, reach_seconds).await
        };
        removed.await.map_err(|error| BackupError::Place(format!("the new one is good, but old ones stay: {error}")))
    }

    /// The next value of [`Lineage::sequence`], which counts the manifests of both series.
    async fn next_sequence(&self) -> Result<u64> {
        let mut highest = 0;
        for series in [Series::Backups, Series::Bases] {
            for name in self.names(series).await?.iter().rev() {
                let lineage = match self.manifest(name).await {
                    Err(error @ (BackupError::Place(_) | BackupError::Local(_))) => return Err(error),
                    read => read.ok().and_then(|(manifest, _)| manifest.lineage()),
                };
                if let Some(lineage) = lineage {
                    highest = lineage.sequence.max(highest);
                    break;
                }
            }
        }
        Ok(highest.saturating_add(1))
    }

    /// Checks that all chunks still exist. During a long backup, the mount may have changed, or somebody may have
    /// deleted files.
    async fn check_presence(&self, name: &Name, manifest: &Manifest) -> Result<()> {
        let present = self.store.collect(name.series.chunks(), &NameRange::ALL, |object| Some(object.path)).await?;
        match manifest.chunks.iter().find(|chunk| present.binary_search(&chunk.path).is_err()) {
            Some(Chunk { path, .. }) => Err(BackupError::Place(format!(
                "{}/{path} has vanished during the backup: check the mount, and that nothing else deletes objects \
                 there",
                self.address
            ))),
            None => Ok(()),
        }
    }

    /// Uploads a chunk. The time for retries grows with the chunk's `number`: a short outage must not cost hours of
    /// work, but a target that fails from the beginning is reported at once.
    async fn put_chunk(&self, path: &str, bytes: &[u8], number: usize) -> Result<u32> {
        let deadline = Instant::now() + RETRIED_FOR_MAX.min(Duration::from_secs(number as u64));
        loop {
            match self.put(path, bytes).await {
                Err(BackupError::Place(_)) if Instant::now() + RETRY_AFTER < deadline => sleep(RETRY_AFTER).await,
                result => return result,
            }
        }
    }

    /// The chunks of the parent that the new backup may share. After a rotation of the backup key it shares none, so
    /// that the old key is no longer required once the old backups have expired.
    async fn chunks_by_digest(&self, parent: Option<Name>) -> Result<BTreeMap<String, Chunk>> {
        let Some(parent) = parent else { return Ok(BTreeMap::new()) };
        match self.manifest(&parent).await {
            // The flag says whether the parent is encrypted with the current backup key.
            Ok((manifest, true)) => Ok(manifest.chunks.into_iter().map(|it| (it.digest.clone(), it)).collect()),
            Ok((_, false)) => Ok(BTreeMap::new()),
            Err(error @ (BackupError::Place(_) | BackupError::Local(_))) => Err(error),
            Err(_) => {
                log!(WARN, "{} lacks {parent}, so the whole state is sent", self.address);
                Ok(BTreeMap::new())
            }
        }
    }

    /// Deletes the manifest again if its verification fails, so that a damaged one does not stay as the newest.
    async fn put_manifest(&self, name: &Name, manifest: &Manifest) -> Result<()> {
        let path = name.manifest_path();
        let written = self.put(&path, &serde_json::to_vec(manifest).map_err(BackupError::local)?).await;
        if written.is_err() {
            // The error of the write matters more than that of the deletion.
            let _ = self.store.delete(&path).await;
        }
        written.map(drop)
    }
}
