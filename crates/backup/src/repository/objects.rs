//! Reads and writes the encrypted objects of a target.

use std::pin::pin;
use std::sync::{Arc, Mutex};

use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};

use super::cipher::{decrypt, digest, encrypt};
use super::key::Key;
use super::manifest::{Chunk, Manifest, Name, Series};
use super::meter::Meter;
use crate::error::{BackupError, Result};
use crate::place::{Between, Place};

/// This many chunks are on their way, which hides the latency of S3.
pub(super) const TRANSFERS: usize = 4;

pub(crate) struct Repository {
    pub(super) place: Arc<dyn Place>,
    /// The target, for people.
    pub address: String,
    keys: Vec<Key>,
    /// The folder and the number of the newest substitute of the heartbeat that a list has shown.
    pub(super) substitute: Mutex<(String, u64)>,
}

/// A decrypted object.
pub(super) struct Opened {
    pub bytes: Vec<u8>,
    version: u32,
    has_current_key: bool,
}

impl Repository {
    /// The first key encrypts.
    pub fn new(place: Arc<dyn Place>, address: String, keys: Vec<Key>) -> Self {
        Repository { place, address, keys, substitute: Mutex::default() }
    }

    /// The oldest one comes first.
    pub async fn names(&self, series: Series) -> Result<Vec<Name>> {
        self.place.collect(series.manifests(), &Between::ALL, |object| Name::of_manifest(series, &object.path)).await
    }

    /// The backups, or the bases if somebody has deleted all backups.
    pub async fn any_names(&self) -> Result<Vec<Name>> {
        let backups = self.names(Series::Backups).await?;
        if backups.is_empty() { self.names(Series::Bases).await } else { Ok(backups) }
    }

    /// The backup with this name or number, or the newest one. A base needs its whole name.
    pub async fn find(&self, wanted: Option<&str>) -> Result<Manifest> {
        Ok(self.manifest(&self.find_name(wanted).await?).await?.0)
    }

    pub(super) async fn find_name(&self, wanted: Option<&str>) -> Result<Name> {
        let is_meant = |name: &Name| wanted.is_none_or(|it| it == name.as_str() || it.parse() == Ok(name.number));
        let name = match self.any_names().await?.into_iter().rfind(is_meant) {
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
        chunks.buffered(TRANSFERS)
    }

    /// Like [`Repository::download`], and logs its progress.
    pub async fn read(&self, manifest: &Manifest, mut take: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let (mut meter, units) = (Meter::new(), format!("chunks of {}", manifest.name));
        let mut chunks = pin!(self.download(manifest).enumerate());
        while let Some((done, chunk)) = chunks.next().await {
            take(&chunk?)?;
            meter.show(done + 1, manifest.chunks.len(), &units);
        }
        Ok(())
    }

    /// Also returns whether the backup has the key that encrypts now.
    pub(super) async fn manifest(&self, name: &Name) -> Result<(Manifest, bool)> {
        let path = name.manifest_path();
        let opened = self.get(&path).await?;
        // Later code adds up the sizes.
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
        self.put_unread(path, copy).await?;
        self.version_if_equal(path, bytes).await?.ok_or_else(|| {
            BackupError::Place(format!("{}/{path} differs from what was written: check the store", self.address))
        })
    }

    pub(super) async fn put_unread(&self, path: &str, bytes: Vec<u8>) -> Result<()> {
        self.place.put(path, encrypt(&self.keys[0], path, bytes)?).await
    }

    /// Reads a chunk back. Returns `None` if it is missing or damaged.
    pub(super) async fn check(&self, chunk: &Chunk, bytes: &[u8], now: u64) -> Result<Option<Chunk>> {
        let version = self.version_if_equal(&chunk.path, bytes).await?;
        Ok(version.map(|version| Chunk { version, checked: now, ..chunk.clone() }))
    }

    pub(super) async fn delete(&self, paths: impl IntoIterator<Item = String>) -> Result<()> {
        stream::iter(paths)
            .map(async |path| self.place.delete(&path).await)
            .buffer_unordered(TRANSFERS)
            .try_collect()
            .await
    }

    async fn version_if_equal(&self, path: &str, bytes: &[u8]) -> Result<Option<u32>> {
        match self.get(path).await {
            Err(error @ (BackupError::Place(_) | BackupError::Local(_))) => Err(error),
            opened => Ok(opened.ok().filter(|opened| opened.bytes == bytes).map(|opened| opened.version)),
        }
    }

    pub(super) async fn get(&self, path: &str) -> Result<Opened> {
        let (sealed, version) = self.place.get(path).await?.ok_or_else(|| BackupError::damaged(path, "is missing"))?;
        let (bytes, key) = decrypt(&self.keys, path, sealed)?;
        Ok(Opened { bytes, version, has_current_key: key == self.keys[0].name })
    }
}
