//! The handle of a backup target, with the basic operations: find a backup, and read, write and delete encrypted
//! objects. The other files of this module add their methods to [`Repository`].
//!
//! A backup consists of *chunks*, and a *manifest* that lists them. *Bases* are extra backups, from which a restore
//! replays the shipped log. An object's *version* is a checksum of its ETag or modification time.

use std::pin::pin;
use std::sync::{Arc, Mutex};

use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};

use super::cipher::{decrypt, digest, encrypt};
use super::key::Key;
use super::manifest::{Chunk, Manifest, Name, Series};
use super::progress_log::ProgressLog;
use crate::error::{BackupError, Result};
use crate::store::{NameRange, TargetStore};

/// The number of concurrent transfers, which hides the latency of S3.
pub(super) const CONCURRENT_TRANSFERS: usize = 4;

pub(crate) struct Repository {
    pub(super) store: Arc<dyn TargetStore>,
    /// The address of the target, for messages.
    pub address: String,
    keys: Vec<Key>,
    /// The folder and the number of the newest fallback heartbeat that a list has shown; see `heartbeat_objects.rs`.
    pub(super) newest_fallback: Mutex<(String, u64)>,
}

/// A decrypted object.
pub(super) struct DecryptedObject {
    pub bytes: Vec<u8>,
    version: u32,
    /// Whether the object is encrypted with the first backup key, and not with an older one.
    has_current_key: bool,
}

impl Repository {
    /// The first key encrypts.
    pub fn new(store: Arc<dyn TargetStore>, address: String, keys: Vec<Key>) -> Self {
        Repository { store, address, keys, newest_fallback: Mutex::default() }
    }

    /// The names of the backups or of the bases, the oldest first.
    pub async fn names(&self, series: Series) -> Result<Vec<Name>> {
        self.store.collect(series.manifests(), &NameRange::ALL, |object| Name::of_manifest(series, &object.path)).await
    }

    /// The backups, or the bases if somebody has deleted all backups.
    pub async fn backup_or_base_names(&self) -> Result<Vec<Name>> {
        let backups = self.names(Series::Backups).await?;
        if backups.is_empty() { self.names(Series::Bases).await } else { Ok(backups) }
    }

    /// The backup with this name or number, or the newest one. A base backup needs its full name.
    pub async fn find(&self, wanted: Option<&str>) -> Result<Manifest> {
        Ok(self.manifest(&self.find_name(wanted).await?).await?.0)
    }

    pub(super) async fn find_name(&self, wanted: Option<&str>) -> Result<Name> {
        let is_meant = |name: &Name| wanted.is_none_or(|it| it == name.as_str() || it.parse() == Ok(name.number));
        // Numbers repeat between backups and bases, so the search among the bases accepts only a full name.
        let name = match self.backup_or_base_names().await?.into_iter().rfind(is_meant) {
            None => self.names(Series::Bases).await?.into_iter().find(|name| wanted == Some(name.as_str())),
            found => found,
        };
        name.ok_or_else(|| {
            BackupError::Refused(match wanted {
                Some(name) => {
                    format!("{} has no backup {name:?}: `slimcluster backup --list` names them", self.address)
                }
                None => format!("{} has no backup: name the target that the nodes had", self.address),
            })
        })
    }

    /// The checked chunks of a backup, in order.
    pub fn download(&self, manifest: &Manifest) -> impl Stream<Item = Result<Vec<u8>>> {
        let chunks = stream::iter(&manifest.chunks).map(async |chunk| {
            let bytes = self.get(&chunk.path).await?.bytes;
            let is_listed = digest(&bytes) == chunk.digest;
            if is_listed { Ok(bytes) } else { Err(BackupError::damaged(&chunk.path, "differs from its manifest")) }
        });
        chunks.buffered(CONCURRENT_TRANSFERS)
    }

    /// Like [`Repository::download`], and logs its progress.
    pub async fn read(&self, manifest: &Manifest, mut take: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let (mut progress, units) = (ProgressLog::new(), format!("chunks of {}", manifest.name));
        let mut chunks = pin!(self.download(manifest).enumerate());
        while let Some((done, chunk)) = chunks.next().await {
            take(&chunk?)?;
            progress.show(done + 1, manifest.chunks.len(), &units);
        }
        Ok(())
    }

    /// Reads a manifest. Also returns whether it is encrypted with the current backup key.
    pub(super) async fn manifest(&self, name: &Name) -> Result<(Manifest, bool)> {
        let path = name.manifest_path();
        let opened = self.get(&path).await?;
        // Reject absurd sizes, because their sum would overflow later.
        let has_real_sizes =
            |manifest: &Manifest| manifest.chunks.iter().all(|chunk| u32::try_from(chunk.bytes).is_ok());
        let manifest = serde_json::from_slice(&opened.bytes).ok().filter(has_real_sizes);
        let manifest = manifest.ok_or_else(|| BackupError::damaged(&path, "is malformed"))?;
        Ok((manifest, opened.has_current_key))
    }

    /// Writes an object and reads it back. Returns its version.
    pub(super) async fn put(&self, path: &str, bytes: &[u8]) -> Result<u32> {
        let mut copy = Vec::with_capacity(bytes.len() + super::cipher::OVERHEAD_BYTES);
        copy.extend_from_slice(bytes);
        self.put_unverified(path, copy).await?;
        self.version_if_equal(path, bytes).await?.ok_or_else(|| {
            BackupError::Place(format!("{}/{path} differs from what was written: check the store", self.address))
        })
    }

    /// Encrypts and writes an object, without reading it back.
    pub(super) async fn put_unverified(&self, path: &str, bytes: Vec<u8>) -> Result<()> {
        self.store.put(path, encrypt(&self.keys[0], path, bytes)?).await
    }

    /// Reads a chunk back, and compares it with `bytes`. Returns its updated description, or `None` if it is missing or
    /// damaged.
    pub(super) async fn check(&self, chunk: &Chunk, bytes: &[u8], now: u64) -> Result<Option<Chunk>> {
        let version = self.version_if_equal(&chunk.path, bytes).await?;
        Ok(version.map(|version| Chunk { version, checked: now, ..chunk.clone() }))
    }

    pub(super) async fn delete(&self, paths: impl IntoIterator<Item = String>) -> Result<()> {
        stream::iter(paths)
            .map(async |path| self.store.delete(&path).await)
            .buffer_unordered(CONCURRENT_TRANSFERS)
            .try_collect()
            .await
    }

    /// The object's version, if it holds exactly `bytes`. Only a failure of the target (`Place`) or of this node is an
    /// error.
    async fn version_if_equal(&self, path: &str, bytes: &[u8]) -> Result<Option<u32>> {
        match self.get(path).await {
            Err(error @ (BackupError::Place(_) | BackupError::Local(_))) => Err(error),
            opened => Ok(opened.ok().filter(|opened| opened.bytes == bytes).map(|opened| opened.version)),
        }
    }

    pub(super) async fn get(&self, path: &str) -> Result<DecryptedObject> {
        let (sealed, version) = self.store.get(path).await?.ok_or_else(|| BackupError::damaged(path, "is missing"))?;
        let (bytes, key) = decrypt(&self.keys, path, sealed)?;
        Ok(DecryptedObject { bytes, version, has_current_key: key == self.keys[0].name })
    }
}
