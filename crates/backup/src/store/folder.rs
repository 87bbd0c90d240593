//! A local or mounted folder as a backup target. Each object is a file, and is written atomically by a rename.
//!
//! The root folder is never created, because a missing one often means that a volume is not mounted.

use std::fs::{self, File, Metadata, ReadDir};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::future::LocalBoxFuture;
use slimcluster::disk::files::{open_for_sync, remove_file, rename};
use slimcluster::disk::{sync_all, sync_data};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::contract::{NameRange, OBJECT_BYTES_MAX, Object, TEMPORARY_SUFFIX, TargetStore, with_timeout};
use super::retry::RetryPolicy;
use crate::error::{BackupError, Result};
use crate::os::{Identity, drop_cache, identity, modified};

/// The limit of concurrent file operations. A call to a hanging file server blocks its thread even after the timeout.
const CALLS_MAX: usize = 8;
/// A list reads this many entries per call, so that a large folder does not exceed the timeout.
const LISTED_AT_ONCE: usize = 256;
/// A file is synced in pieces of this size. If the Raft log is on the same disk, its fsync waits for all unsynced data.
const SYNCED_BYTES: usize = 256 << 10;

pub(super) struct Folder {
    root: PathBuf,
    retry_policy: RetryPolicy,
    calls: Arc<Semaphore>,
    /// The identity of the root at the last call.
    identity: Arc<Mutex<Option<Identity>>>,
}

impl Folder {
    pub fn new(root: &Path, retry_policy: RetryPolicy) -> Self {
        Folder {
            root: root.to_owned(),
            retry_policy,
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
            identity: Arc::default(),
        }
    }

    /// Runs `work` with the full path, on a thread that may block. `bytes` is the size of the transfer, for the
    /// timeout.
    async fn call<T: Send + 'static>(
        &self,
        path: &str,
        bytes: u64,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let root = self.root.clone();
        let path = root.join(path);
        let identity = Arc::clone(&self.identity);
        let call = async {
            let permit = Arc::clone(&self.calls).acquire_owned().await;
            crate::thread::blocking(move || {
                let _permit = permit;
                let before = identify(&root)?;
                let previous = identity.lock().unwrap_or_else(PoisonError::into_inner).replace(before);
                check_same(&root, previous.unwrap_or(before), before)?;
                let result = work(&path);
                // If the root has gone meanwhile, an object that was not found may exist, and a new one may be lost.
                check_same(&root, before, identify(&root)?)?;
                result.map_err(|error| with_remedy(&path, &error))
            })
            .await
        };
        let (mut call, began) = (pin!(call), Instant::now());
        loop {
            // A blocked file operation cannot be cancelled. So a retry keeps waiting for the same one.
            match with_timeout(&self.root.display(), bytes, &mut call).await {
                Ok(result) => return result,
                Err(timeout) => self.retry_policy.wait_before_retry(began, timeout).await?,
            }
        }
    }
}

impl TargetStore for Folder {
    fn put<'a>(&'a self, path: &'a str, bytes: Vec<u8>) -> LocalBoxFuture<'a, Result<()>> {
        let root = self.root.clone();
        Box::pin(self.call(path, bytes.len() as u64, move |path| {
            create_folder(&root, parent(path))?;
            let mut unfinished = path.as_os_str().to_owned();
            unfinished.push(TEMPORARY_SUFFIX);
            // Remove the temporary file after a failure, because the disk may be full.
            write(unfinished.as_ref(), path, &bytes).inspect_err(|_| drop(remove_file(unfinished.as_ref())))
        }))
    }

    fn get<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<Option<(Vec<u8>, u32)>>> {
        Box::pin(async move {
            let open = |path: &Path| if_present(File::open(path).and_then(|file| Ok((file.metadata()?, file))));
            // Open the file first, because the timeout of the read depends on its size.
            let Some((metadata, file)) = self.call(path, 0, open).await? else { return Ok(None) };
            let length = metadata.len().min(OBJECT_BYTES_MAX);
            let mut bytes = Vec::with_capacity(length as usize);
            self.call(path, length, move |_| {
                (&file).take(length).read_to_end(&mut bytes)?;
                drop_cache(&file);
                Ok(Some((bytes, version(&metadata))))
            })
            .await
        })
    }

    fn scan<'a>(
        &'a self,
        folder: &'a str,
        names: &'a NameRange,
        visit: &'a dyn Fn(Object),
    ) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut folders = vec![folder.to_owned()];
            while let Some(folder) = folders.pop() {
                let mut rest = self.call(&folder, 0, |path| if_present(fs::read_dir(path))).await?;
                while let Some(entries) = rest {
                    let batch;
                    let names = names.clone();
                    (batch, rest) = self.call(&folder, 0, move |_| next_entries(entries, &names)).await?;
                    for (name, metadata) in batch {
                        let path = format!("{folder}/{name}");
                        match metadata.is_dir() {
                            true => folders.push(path),
                            false => visit(Object { path, bytes: metadata.len(), version: version(&metadata) }),
                        }
                    }
                }
            }
            Ok(())
        })
    }

    fn delete<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<()>> {
        // Only the folder of one backup or one log is removed with its last file. Top-level folders stay.
        let is_nested = path.matches('/').count() > 1;
        Box::pin(self.call(path, 0, move |path| {
            if_present(remove_file(path))?;
            if is_nested {
                // This fails while the folder has other files.
                let _ = fs::remove_dir(parent(path));
            }
            Ok(())
        }))
    }
}

fn identify(root: &Path) -> Result<Identity> {
    identity(root).map_err(|error| with_remedy(root, &error))
}

/// After a remount, the root may be another folder. The error makes the caller check the target again before it writes
/// more.
fn check_same(root: &Path, earlier: Identity, now: Identity) -> Result<()> {
    if earlier == now {
        return Ok(());
    }
    let root = root.display();
    Err(BackupError::Place(format!("{root} was replaced, or its mount was: check that the right volume is mounted")))
}

/// Writes and syncs the temporary file `unfinished`, and renames it to `path`.
fn write(unfinished: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(unfinished)?;
    bytes.chunks(SYNCED_BYTES).try_for_each(|piece| file.write_all(piece).and_then(|()| sync_data(&file)))?;
    drop_cache(&file);
    rename(unfinished, path)?;
    sync_folder(parent(path))
}

/// Creates `folder` and its missing parents below `root`. Syncs the parent of each, so that a crash cannot lose it.
fn create_folder(root: &Path, folder: &Path) -> io::Result<()> {
    if folder == root || folder.try_exists()? {
        return Ok(());
    }
    create_folder(root, parent(folder))?;
    // `create_dir_all` would also create a root that has just vanished.
    match fs::create_dir(folder) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => sync_folder(parent(folder)),
    }
}

/// Some network file systems cannot sync a folder, and need not.
fn sync_folder(folder: &Path) -> io::Result<()> {
    match sync_all(&open_for_sync(folder)?) {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        result => result,
    }
}

type Entries = Vec<(String, Metadata)>;

/// Reads the next entries of a folder. Also returns the iterator, if there may be more.
fn next_entries(mut entries: ReadDir, names: &NameRange) -> io::Result<(Entries, Option<ReadDir>)> {
    let mut batch = Vec::new();
    for _ in 0..LISTED_AT_ONCE {
        let Some(entry) = entries.next().transpose()? else { return Ok((batch, None)) };
        if let Some(name) = entry.file_name().into_string().ok().filter(|name| names.contains(name)) {
            batch.extend(if_present(entry.metadata())?.map(|metadata| (name, metadata)));
        }
    }
    Ok((batch, Some(entries)))
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."))
}

/// A checksum of the modification time, which shows that somebody has changed the file.
fn version(metadata: &Metadata) -> u32 {
    crc32c::crc32c(modified(metadata).map(i64::to_le_bytes).as_flattened())
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(None) } else { Err(error) })
}

fn with_remedy(path: &Path, error: &io::Error) -> BackupError {
    let remedy = match error.kind() {
        ErrorKind::NotFound => "create the folder of the backups, or mount it",
        ErrorKind::NotADirectory => "name a folder for the backups",
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "make room for one more backup",
        ErrorKind::PermissionDenied => "let this user read and write the folder",
        ErrorKind::ReadOnlyFilesystem => "mount the folder for writing or, under systemd, add it to ReadWritePaths",
        _ => "check the disk or the file server",
    };
    BackupError::Place(format!("{}: {error}; {remedy}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_no_remedy_for_a_read_only_folder() {
        let said = |kind: ErrorKind| with_remedy(Path::new("backups"), &kind.into()).to_string();
        assert!(said(ErrorKind::ReadOnlyFilesystem).contains("ReadWritePaths"));
        assert!(said(ErrorKind::PermissionDenied).contains("this user"));
    }

    #[test]
    fn a_missing_root_is_not_created_for_its_subfolders() {
        let data = tempfile::tempdir().unwrap();
        for name in ["plain", "slash/", "dot/."] {
            let root = data.path().join(name);
            let nested = root.join("log/1");
            assert_eq!(create_folder(&root, &nested).unwrap_err().kind(), ErrorKind::NotFound);
            assert!(!root.exists());
            fs::create_dir(root.components().as_path()).unwrap();
            create_folder(&root, &nested).unwrap();
            assert!(nested.is_dir());
        }
    }

    #[tokio::test]
    async fn an_object_is_not_reported_missing_if_its_root_goes_during_the_call() {
        for (is_replaced, remedy) in [(false, "or mount it"), (true, "was replaced")] {
            let data = tempfile::tempdir().unwrap();
            let [root, away] = ["place", "away"].map(|name| data.path().join(name));
            fs::create_dir(&root).unwrap();
            let folder = Folder::new(&root, RetryPolicy::default());
            folder.put("log/1", vec![1]).await.unwrap();
            let open = move |path: &Path| {
                fs::rename(&root, away)?;
                if is_replaced {
                    fs::create_dir(&root)?;
                }
                if_present(File::open(path))
            };
            let error = folder.call("log/1", 0, open).await.unwrap_err().to_string();
            assert!(error.contains(remedy), "{error}");
        }
    }
}
