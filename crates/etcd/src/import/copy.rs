//! Reads one revision of the source in pages, and sends it to the cluster in steps.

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
    #[error("the import may be complete, so look whether the cluster has keys: {0}")]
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
    let mut range = RangeRequest { revision: source_revision, limit: PAGE_MIN, ..all_keys() };
    let mut read = 0;
    loop {
        let page = copy.read_page(range.clone()).await?;
        let Some(last) = page.kvs.last() else { break };
        range.key = [&last.key[..], b"\0"].concat().into();
        // etcd counts all remaining keys for each page, so small keys need long pages.
        range.limit = (range.limit * PAGE_BYTES / page.encoded_len() as i64).clamp(PAGE_MIN, PAGE_MAX);
        read += page.kvs.len() as u64;
        for kv in page.kvs {
            copy.add_key(kv).await?;
        }
        progress(read, total);
    }
    copy.finish(source_revision).await
}

struct Copying<'a> {
    from: &'a Endpoint,
    to: &'a Endpoint,
    source: Client,
    target: Client,
    step: ImportRequest,
    step_bytes: usize,
    /// Whether each lease still existed when it was asked for.
    leases: BTreeMap<i64, bool>,
    keys: u64,
}

impl<'a> Copying<'a> {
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

    /// Adds the leases without keys, and sends the last step.
    fn finish(&mut self, source_revision: i64) -> BoxFuture<'_, Result<Imported, ImportError>> {
        Box::pin(async move {
            for lease in self.ask::<LeasesResponse>("/etcdserverpb.Lease/LeaseLeases", Empty {}).await?.leases {
                self.add_lease(lease.id).await?;
            }

            let last_revision = self.size_of_source().await?.0.max(1);
            self.step.revision = last_revision;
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
        Box::pin(self.ask(RANGE, range))
    }

    /// The revision, and the number of keys.
    async fn size_of_source(&self) -> Result<(i64, u64), ImportError> {
        let all = self.read_page(RangeRequest { count_only: true, ..all_keys() }).await?;
        Ok((all.header.unwrap_or_default().revision, all.count.unsigned_abs()))
    }

    /// Leaves out a key whose lease has ended during the copy.
    fn add_key(&mut self, kv: KeyValue) -> BoxFuture<'_, Result<(), ImportError>> {
        Box::pin(async move {
            if kv.key.len() + kv.value.len() > REQUEST_BYTES_MAX {
                let key = String::from_utf8_lossy(&kv.key[..kv.key.len().min(200)]);
                return Err(ImportError::NotImported(format!("the key {key:?} exceeds 1.5 MiB: shorten or delete it")));
            }
            if kv.lease == 0 || self.add_lease(kv.lease).await? {
                self.make_room(kv.encoded_len()).await?;
                self.step.kvs.push(kv);
                self.keys += 1;
            }
            Ok(())
        })
    }

    async fn add_lease(&mut self, id: i64) -> Result<bool, ImportError> {
        if let Some(exists) = self.leases.get(&id) {
            return Ok(*exists);
        }
        let request = TimeToLiveRequest { id, keys: false };
        let ttl = self.ask::<LeaseResponse>("/etcdserverpb.Lease/LeaseTimeToLive", request).await?.granted_ttl;
        if ttl > 0 {
            let lease = LeaseGrantRequest { id, ttl };
            self.make_room(lease.encoded_len()).await?;
            self.step.leases.push(lease);
        }
        Ok(*self.leases.entry(id).or_insert(ttl > 0))
    }

    async fn make_room(&mut self, bytes: usize) -> Result<(), ImportError> {
        if self.step_bytes + bytes > STEP_BYTES {
            self.send().await?;
        }
        self.step_bytes += bytes;
        Ok(())
    }

    /// Returns the revision of the cluster.
    async fn send(&mut self) -> Result<i64, ImportError> {
        let is_last = self.step.revision != 0;
        let sent = self.target.call("/slimcluster.Etcd/Import", std::mem::take(&mut self.step)).await;
        let ImportResponse { header, id } = sent.map_err(|status| match status.code() {
            Code::Unimplemented => advice(self.to, &status, "give the --etcd address of an agent as the target"),
            Code::ResourceExhausted => advice(self.to, &status, "check --etcd-bytes-max and the disks"),
            Code::FailedPrecondition | Code::Aborted | Code::InvalidArgument => failure(self.to, &status),
            _ if is_last => ImportError::Unknown(explain(&status)),
            _ => failure(self.to, &status),
        })?;
        self.step.id = id;
        self.step_bytes = 0;
        Ok(header.unwrap_or_default().revision)
    }

    async fn ask<R: prost::Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl prost::Message + 'static,
    ) -> Result<R, ImportError> {
        self.source.call(path, request).await.map_err(|status| match status.code() {
            Code::OutOfRange => advice(self.from, &status, "stop its writers, and try again"),
            _ => failure(self.from, &status),
        })
    }
}

fn all_keys() -> RangeRequest {
    RangeRequest { key: Bytes::from_static(b"\0"), range_end: Span::NO_END.into(), ..RangeRequest::default() }
}

fn failure(endpoint: &Endpoint, error: &(dyn Error + 'static)) -> ImportError {
    ImportError::NotImported(format!("{}: {}", endpoint.url, explain(error)))
}

fn advice(endpoint: &Endpoint, status: &Status, remedy: &str) -> ImportError {
    ImportError::NotImported(format!("{}: {}; {remedy}", endpoint.url, explain(status)))
}

const RANGE: &str = "/etcdserverpb.KV/Range";
// A page aims at this size, with these numbers of keys.
const PAGE_BYTES: i64 = 8 << 20;
const PAGE_MIN: i64 = 16;
const PAGE_MAX: i64 = 10_000;
/// Other commands wait while a step is applied.
const STEP_BYTES: usize = 256 << 10;
