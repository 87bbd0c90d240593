//! The promises of a place. S3 gives them for single objects, so no upload has several parts.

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

    fn get<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<Option<Fetched>>>;

    /// The objects in this folder and in its folders, in any order.
    fn list<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, Result<Vec<Object>>>;

    /// A missing object is no error.
    fn delete<'a>(&'a self, path: &'a str) -> LocalBoxFuture<'a, Result<()>>;
}

#[derive(Clone, Debug)]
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
