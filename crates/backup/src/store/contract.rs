//! The trait that a backup target implements, and the guarantees on which `repository` relies.
//!
//! The guarantees are those that S3 gives for single objects: atomic writes and strong consistency. So each object is
//! uploaded in one request, never as a multipart upload, which a failure could leave unfinished.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::time::timeout;

use crate::error::{BackupError, Result};

/// The suffix of a temporary file, which a crash during a write may leave behind. Lists include such files.
pub(crate) const TEMPORARY_SUFFIX: &str = ".part";
/// No more than this is read of one object. The largest object is a manifest (the list of a backup's chunks), and this
/// fits that of a 3 TB backup.
pub(super) const OBJECT_BYTES_MAX: u64 = 256 << 20;
/// The timeout of a request, without the time for its data.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The lowest throughput that the timeout allows for. It applies to each of several concurrent transfers.
const BYTES_PER_SECOND_MIN: u64 = 32 << 10;

/// The bytes of an object, and its [`Object::version`].
type Fetched = (Vec<u8>, u32);

/// An object store. It is strongly consistent: each call sees the effects of all calls that have returned. Each call
/// has a timeout.
pub(crate) trait TargetStore: Send + Sync {
    /// The object appears whole or not at all, and is durable after a success.
    fn put<'a>(&'a self, path: &'a str, bytes: Vec<u8>) -> LocalBoxFuture<'a, Result<()>>;

    /// Like `put`, for an object that may exist. Returns `Ok(Some(refusal))` if the store works but rejects this write,
    /// as a bucket that forbids overwrites does.
    fn replace<'a>(&'a self, path: &'a str, bytes: Vec<u8>) -> LocalBoxFuture<'a, Result<Option<BackupError>>> {
        Box::pin(async move { self.put(path, bytes).await.map(|()| None) })
    }

    /// Returns `None` for a missing object.
    fn get<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<Option<Fetched>>>;

    /// Visits the objects in this folder and in its folders. They come in any order, and perhaps twice.
    fn scan<'a>(
        &'a self,
        folder: &'a str,
        names: &'a NameRange,
        visit: &'a dyn Fn(Object),
    ) -> LocalBoxFuture<'a, Result<()>>;

    /// A missing object is no error.
    fn delete<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<()>>;
}

impl dyn TargetStore {
    /// The objects in this folder and in its folders, sorted by their paths.
    pub async fn list(&self, folder: &str) -> Result<Vec<Object>> {
        self.collect(folder, &NameRange::ALL, Some).await
    }

    /// Like [`TargetStore::scan`]. Returns what `select` makes of the objects, sorted.
    pub async fn collect<T: Ord>(
        &self,
        folder: &str,
        names: &NameRange,
        select: impl Fn(Object) -> Option<T>,
    ) -> Result<Vec<T>> {
        let all = RefCell::new(Vec::new());
        self.scan(folder, names, &|object| all.borrow_mut().extend(select(object))).await?;
        let mut all = all.into_inner();
        all.sort_unstable();
        all.dedup();
        Ok(all)
    }
}

/// Limits a list to the names between two exclusive bounds. Use bounds only for a folder without subfolders.
#[derive(Clone)]
pub(crate) struct NameRange {
    pub after: Option<String>,
    pub before: Option<String>,
}

impl NameRange {
    pub const ALL: NameRange = NameRange { after: None, before: None };

    pub fn contains(&self, name: &str) -> bool {
        self.after.as_deref().is_none_or(|after| name > after)
            && self.before.as_deref().is_none_or(|before| name < before)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Object {
    pub path: String,
    pub bytes: u64,
    /// A checksum of the ETag or of the modification time. It changes when somebody writes other bytes.
    pub version: u32,
}

/// Runs a request that transfers `bytes` bytes, with a timeout that grows with that size.
pub(super) async fn with_timeout<T>(target: &impl ToString, bytes: u64, step: impl Future<Output = T>) -> Result<T> {
    let time = REQUEST_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
    timeout(time, step).await.map_err(|_| {
        let target = target.to_string();
        BackupError::Place(format!("{target} has not answered for {time:?}: check its server, and the network"))
    })
}
