//! [`Cache`]: the program's cache for query results. Each commit of any node invalidates all its values.

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::sync::{Arc, Mutex};

use slimcluster_pages::CommitId;

use crate::DatabaseFile;
use crate::base::lock;
use crate::replica::Request;

/// Values from queries, from [`DatabaseFile::cache`]. Clones share them, and keep the node running.
#[derive(Clone)]
#[non_exhaustive]
pub struct Cache<K, V> {
    db: DatabaseFile,
    entries_max: usize,
    entries: Arc<Mutex<Entries<K, V>>>,
}

struct Entries<K, V> {
    /// Each value began to load at this version.
    version: CommitId,
    values: HashMap<K, V>,
}

impl DatabaseFile {
    /// Makes a cache whose values are as new as a query on the addresses of this handle. Each commit of any node
    /// empties it, whichever table it changes. It also begins again when it has `entries_max` values.
    pub fn cache<K, V>(&self, entries_max: usize) -> Cache<K, V> {
        let entries = Entries { version: CommitId::default(), values: HashMap::new() };
        Cache { db: self.clone(), entries_max, entries: Arc::new(Mutex::new(entries)) }
    }
}

impl<K: Eq + Hash, V: Clone> Cache<K, V> {
    /// Returns the value of `key`, and runs `load` if there is none. Callers that come together may each load it.
    ///
    /// `load` must begin its own queries: use the pool, and not an open transaction. Put a `spawn_blocking` into an
    /// async block.
    ///
    /// # Errors
    /// The error of `load`, which is not kept. A node that cannot catch up always runs `load`.
    pub async fn get<E>(&self, key: K, load: impl Future<Output = Result<V, E>>) -> Result<V, E> {
        let DatabaseFile { replica, reads, .. } = &self.db;
        // After the same wait as a query, the id of the last commit names the version. It comes from the store, because
        // the watch channel of `DatabaseFile::commits` may still be old when a commit returns.
        let request = Request::current().and_then(|request| request.of(replica));
        let version = replica.catch_up_statement(*reads, request.as_deref()).await.and_then(|()| replica.pages.head());
        // Without a known version, the cache is neither read nor filled.
        let Ok(version) = version else { return load.await };
        if let Some(value) = lock(&self.entries).at(version).get(&key) {
            return Ok(value.clone());
        }
        let value = load.await?;
        let mut entries = lock(&self.entries);
        // Another caller may have moved the cache to another version during the load. This value could then be stale.
        if entries.version == version && self.entries_max > 0 {
            if entries.values.len() >= self.entries_max {
                entries.values.clear();
            }
            entries.values.insert(key, value.clone());
        }
        Ok(value)
    }
}

impl<K, V> Entries<K, V> {
    /// The values for this version. Those of any other version are dropped.
    fn at(&mut self, version: CommitId) -> &HashMap<K, V> {
        if std::mem::replace(&mut self.version, version) != version {
            self.values.clear();
        }
        &self.values
    }
}

impl<K, V> fmt::Debug for Cache<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Cache").field(&self.db.name()).finish()
    }
}
