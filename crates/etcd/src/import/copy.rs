//! The client side of an import: copies the keys and leases of a running etcd (the *source*) into a cluster (the
//! *target*).
//!
//! All keys are read at one revision, page by page, so the copy is consistent. They go to the target in *steps*:
//! `Import` calls of about 256 KiB. The target stages the steps (`store/import.rs`), and shows the keys only after the
//! last one.

use std::collections::BTreeMap;
use std::error::Error;

use bytes::Bytes;
use prost::Message as _;
use slimcluster::discovery::BoxFuture;
use tonic::{Code, Status};

use super::client::{Client, Endpoint, explain};
use crate::proto::{
    Empty, ImportRequest, ImportResponse, KeyValue, LeaseGrantRequest, LeaseResponse, LeasesResponse, RangeRequest,
    RangeResponse, TimeToLiveRequest,
};
use crate::store::{REQUEST_BYTES_MAX, Span};

/// The result of an [`import`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Imported {
    /// The number of keys that were copied.
    pub keys: u64,
    /// The number of leases that were copied.
    pub leases: u64,
    /// The revision of the source that was copied.
    pub source_revision: i64,
    /// The number of revisions that the source has added meanwhile. Their changes are missing.
    pub missed_revisions: i64,
    /// The revision at which the cluster continues.
    pub revision: i64,
}

/// Why an [`import`] has failed. The source is never changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The cluster is unchanged. It is safe to try again.
    #[error("nothing was imported: {0}")]
    NotImported(String),
    /// The last step has no answer. The cluster has all keys or none.
    #[error("the outcome of the import is unknown; check the cluster, which has all keys or none: {0}")]
    Unknown(String),
}

/// Copies all keys and leases of the etcd `from` into the cluster `to`, which must have no keys.
///
/// The keys appear together, with their revisions and versions, but without their history. Each lease begins its time
/// anew. `progress` gets the number of keys that are read, and that of all keys.
///
/// # Errors
/// [`ImportError`] says whether the cluster may have the keys.
pub async fn import(
    from: &Endpoint,
    to: &Endpoint,
    mut progress: impl FnMut(u64, u64),
) -> Result<Imported, ImportError> {
    let mut copy = Copying::begin(from, to).await?;
    let (source_revision, total) = copy.size_of_source().await?;
    let mut range = RangeRequest { revision: source_revision, limit: PAGE_KEYS_MIN, ..all_keys() };
    let mut read = 0;
    loop {
        let page = copy.read_page(range.clone()).await?;
        let Some(last) = page.kvs.last() else { break };
        // The next page begins at the smallest key after the last one of this page.
        range.key = [&last.key[..], b"\0"].concat().into();
        // Scale the limit so that a page has about `PAGE_BYTES`. etcd counts all remaining keys for each page, so many
        // small pages would be slow.
        range.limit = (range.limit * PAGE_BYTES / page.encoded_len() as i64).clamp(PAGE_KEYS_MIN, PAGE_KEYS_MAX);
        read += page.kvs.len() as u64;
        for kv in page.kvs {
            copy.add_key(kv).await?;
        }
        progress(read, total);
    }
    copy.finish(source_revision).await
}

/// The state of a running import.
///
/// The methods that [`import`] calls return boxed futures. `import` is generic, so each program that uses it would
/// otherwise compile their bodies again.
struct Copying<'a> {
    from: &'a Endpoint,
    to: &'a Endpoint,
    source: Client,
    target: Client,
    /// The next step, while it is being filled.
    step: ImportRequest,
    /// The encoded size of the keys and leases in `step`.
    step_bytes: usize,
    /// The leases that were looked up in the source so far, and whether each one still existed.
    leases: BTreeMap<i64, bool>,
    /// The number of keys that were added to a step.
    keys: u64,
}

impl<'a> Copying<'a> {
    /// Connects to both sides. The first step is empty: it gets the id of the import, and fails early if the target has
    /// keys.
    fn begin(from: &'a Endpoint, to: &'a Endpoint) -> BoxFuture<'a, Result<Self, ImportError>> {
        Box::pin(async move {
            let source = from.connect().await.map_err(|error| failure(from, &*error))?;
            let target = to.connect().await.map_err(|error| failure(to, &*error))?;
            let mut copy = Copying {
                from,
                to,
                source,
                target,
                step: Default::default(),
                step_bytes: 0,
                leases: Default::default(),
                keys: 0,
            };
            copy.send().await?;
            Ok(copy)
        })
    }

    /// Adds the leases that no key has named, and sends the last step.
    fn finish(&mut self, source_revision: i64) -> BoxFuture<'_, Result<Imported, ImportError>> {
        Box::pin(async move {
            for lease in self.call_source::<LeasesResponse>("/etcdserverpb.Lease/LeaseLeases", Empty {}).await?.leases {
                self.add_lease(lease.id).await?;
            }

            // The revision marks the last step, so it must not be 0.
            let (last_revision, _) = self.size_of_source().await?;
            let last_revision = last_revision.max(1);
            self.step.revision = last_revision;
            // The target continues far above this revision, so that clients of the source read all keys again.
            let revision = self.send().await?;
            let leases = self.leases.values().filter(|exists| **exists).count() as u64;
            Ok(Imported {
                keys: self.keys,
                leases,
                source_revision,
                missed_revisions: last_revision - source_revision,
                revision,
            })
        })
    }

    fn read_page(&self, range: RangeRequest) -> BoxFuture<'_, Result<RangeResponse, ImportError>> {
        Box::pin(self.call_source(RANGE, range))
    }

    /// Returns the current revision of the source, and its number of keys.
    async fn size_of_source(&self) -> Result<(i64, u64), ImportError> {
        let all = self.read_page(RangeRequest { count_only: true, ..all_keys() }).await?;
        Ok((all.header.unwrap_or_default().revision, all.count.unsigned_abs()))
    }

    /// Adds a key to the step, unless its lease has ended during the copy. The lease id 0 means no lease.
    fn add_key(&mut self, kv: KeyValue) -> BoxFuture<'_, Result<(), ImportError>> {
        Box::pin(async move {
            if kv.key.len() + kv.value.len() > REQUEST_BYTES_MAX {
                let key = String::from_utf8_lossy(&kv.key[..kv.key.len().min(200)]);
                return Err(ImportError::NotImported(format!("the key {key:?} exceeds 1.5 MiB: shorten or delete it")));
            }
            if kv.lease == 0 || self.add_lease(kv.lease).await? {
                self.flush_if_full(kv.encoded_len()).await?;
                self.step.kvs.push(kv);
                self.keys += 1;
            }
            Ok(())
        })
    }

    /// Adds a lease to the step, unless it was added before. Returns false if it has expired or was revoked.
    async fn add_lease(&mut self, id: i64) -> Result<bool, ImportError> {
        if let Some(exists) = self.leases.get(&id) {
            return Ok(*exists);
        }
        // This call also returns the full TTL. The target starts that anew, so the remaining time is not needed.
        let request = TimeToLiveRequest { id, keys: false };
        let ttl = self.call_source::<LeaseResponse>("/etcdserverpb.Lease/LeaseTimeToLive", request).await?.granted_ttl;
        // etcd reports no granted TTL for a lease that does not exist.
        if ttl > 0 {
            let lease = LeaseGrantRequest { id, ttl };
            self.flush_if_full(lease.encoded_len()).await?;
            self.step.leases.push(lease);
        }
        Ok(*self.leases.entry(id).or_insert(ttl > 0))
    }

    /// Counts `bytes` towards the step. Sends the step first if they do not fit.
    async fn flush_if_full(&mut self, bytes: usize) -> Result<(), ImportError> {
        if self.step_bytes + bytes > STEP_BYTES {
            self.send().await?;
        }
        self.step_bytes += bytes;
        Ok(())
    }

    /// Sends the step to the target, and returns the target's revision.
    async fn send(&mut self) -> Result<i64, ImportError> {
        // Only the last step has a revision. It makes the keys visible, so only its outcome can be unknown.
        let is_last = self.step.revision != 0;
        let sent = self.target.call("/slimcluster.Etcd/Import", std::mem::take(&mut self.step)).await;
        let ImportResponse { header, id } = sent.map_err(|status| match status.code() {
            // The call `Import` is our own, so a real etcd does not have it.
            Code::Unimplemented => {
                failure_with_remedy(self.to, &status, "give the --etcd address of an agent as the target")
            }
            Code::ResourceExhausted => failure_with_remedy(self.to, &status, "check --etcd-bytes-max and the disks"),
            // These are certain refusals: the target has keys, the import was ended, or the step is malformed.
            Code::FailedPrecondition | Code::Aborted | Code::InvalidArgument => failure(self.to, &status),
            _ if is_last => ImportError::Unknown(explain(&status)),
            _ => failure(self.to, &status),
        })?;
        // The target gives the import an id, which each further step must repeat.
        self.step.id = id;
        self.step_bytes = 0;
        Ok(header.unwrap_or_default().revision)
    }

    async fn call_source<R: prost::Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl prost::Message + 'static,
    ) -> Result<R, ImportError> {
        self.source.call(path, request).await.map_err(|status| match status.code() {
            // The source has compacted the revision that is being copied.
            Code::OutOfRange => failure_with_remedy(self.from, &status, "stop its writers, and try again"),
            _ => failure(self.from, &status),
        })
    }
}

/// A read of all keys: from the smallest possible key on, without an end.
fn all_keys() -> RangeRequest {
    RangeRequest { key: Bytes::from_static(b"\0"), range_end: Span::NO_END.into(), ..RangeRequest::default() }
}

fn failure(endpoint: &Endpoint, error: &(dyn Error + 'static)) -> ImportError {
    ImportError::NotImported(format!("{}: {}", endpoint.url, explain(error)))
}

fn failure_with_remedy(endpoint: &Endpoint, status: &Status, remedy: &str) -> ImportError {
    ImportError::NotImported(format!("{}: {}; {remedy}", endpoint.url, explain(status)))
}

const RANGE: &str = "/etcdserverpb.KV/Range";
// The intended size of a page, and the bounds for its number of keys.
const PAGE_BYTES: i64 = 8 << 20;
const PAGE_KEYS_MIN: i64 = 16;
const PAGE_KEYS_MAX: i64 = 10_000;
/// Steps are small, because all other commands wait while one is applied.
const STEP_BYTES: usize = 256 << 10;
