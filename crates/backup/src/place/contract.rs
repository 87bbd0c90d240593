//! The promises of a target. S3 gives them for single objects, so no upload has several parts.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::time::timeout;

use crate::error::{BackupError, Result};

/// A crash may leave an object whose path has this ending. Lists include it.
pub(crate) const UNFINISHED: &str = ".part";
/// Enough for the manifest of 3 TB. A read ends there.
pub(super) const OBJECT_BYTES_MAX: u64 = 256 << 20;
const SILENT_AFTER: Duration = Duration::from_secs(20);
/// For each of the transfers that run at the same time.
const BYTES_PER_SECOND_MIN: u64 = 32 << 10;

/// The bytes of an object, and its [`Object::version`].
type Fetched = (Vec<u8>, u32);

/// Each call sees the effects of all calls that have returned, and each call ends.
pub(crate) trait Place: Send + Sync {
    /// The object appears whole or not at all, and is durable after a success.
    fn put<'a>(&'a self, path: &'a str, bytes: Vec<u8>) -> LocalBoxFuture<'a, Result<()>>;

    /// Like `put`, for an object that may exist. Returns the answer of a store that works, but refuses this write.
    fn replace<'a>(&'a self, path: &'a str, bytes: Vec<u8>) -> LocalBoxFuture<'a, Result<Option<BackupError>>> {
        Box::pin(async move { self.put(path, bytes).await.map(|()| None) })
    }

    fn get<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<Option<Fetched>>>;

    /// Visits the objects in this folder and in its folders. They come in any order, and perhaps twice.
    fn scan<'a>(
        &'a self,
        folder: &'a str,
        names: &'a Between,
        visit: &'a dyn Fn(Object),
    ) -> LocalBoxFuture<'a, Result<()>>;

    /// A missing object is no error.
    fn delete<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<()>>;
}

impl dyn Place {
    /// The objects in this folder and in its folders, sorted by their paths.
    pub async fn list(&self, folder: &str) -> Result<Vec<Object>> {
        self.collect(folder, &Between::ALL, Some).await
    }

    /// Like [`Place::scan`]. Returns what `select` makes of the objects, sorted.
    pub async fn collect<T: Ord>(
        &self,
        folder: &str,
        names: &Between,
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

/// Limits a list to the names between two others, in a folder without folders.
#[derive(Clone)]
pub(crate) struct Between {
    pub after: Option<String>,
    pub before: Option<String>,
}

impl Between {
    pub const ALL: Between = Between { after: None, before: None };

    pub fn contains(&self, name: &str) -> bool {
        self.after.as_deref().is_none_or(|after| name > after)
            && self.before.as_deref().is_none_or(|before| name < before)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Object {
    pub path: String,
    pub bytes: u64,
    /// It changes when somebody writes other bytes.
    pub version: u32,
}

/// Gives up a step that moves this many bytes, if it takes too long.
pub(super) async fn in_time<T>(place: &impl ToString, bytes: u64, step: impl Future<Output = T>) -> Result<T> {
    let time = SILENT_AFTER + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
    timeout(time, step).await.map_err(|_| {
        let place = place.to_string();
        BackupError::Place(format!("{place} has not answered for {time:?}: check its server, and the network"))
    })
}
