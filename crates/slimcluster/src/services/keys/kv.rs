//! [`Kv`], the application's handle of the built-in key-value store, and [`Write`], which builds one atomic write.

use std::collections::BTreeSet;
use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use slimcluster_core::coordination::{self, Command, Condition, Coordination, Fence, KeyWrite, Lifetime, Owner, Reply};
use slimcluster_core::log::format::FORMAT_COMPACTED;
use slimcluster_core::{CommandId, Generation, Index, NodeId};

use super::watch::Watch;
use crate::base::boxed::SyncBoxFuture;
use crate::base::excerpt::Excerpt;
use crate::cluster::Cluster;
use crate::driver::StopPhase;
use crate::error::{ReadError, Refused, SubmitError};
use crate::replicated::Replicated;
use crate::services::grant::Grant;
use crate::services::hold::Hold;
use crate::services::owner::presence_lasts;

/// Keys and values that all nodes share. Clones are cheap.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), slimcluster::BoxError> {
/// # let test = slimcluster::testing::TestCluster::start(1, |_| async { Ok(()) }).await?;
/// # let cluster = test.node(0).clone();
/// let kv = cluster.kv();
/// kv.put("limits/upload", "10").await?;
/// let limit = kv.get("limits/upload").await?.expect("it was just written");
/// // Only if nobody has changed it in the meantime:
/// kv.put("limits/upload", "20").if_revision(limit.revision).await?;
/// assert!(kv.put("limits/upload", "30").if_revision(limit.revision).await.is_err());
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Kv {
    /// The built-in state machine, which stores the keys. `None` on a node without consensus (without a Raft log).
    state: Option<Replicated<Coordination>>,
    /// If set, a write is applied only while this lock or leadership is still held.
    fence: Option<Fence>,
    /// The lease behind a handle from [`Hold::kv`]. The log does not know when a [part](Hold::part) of a hold (a child
    /// lease) ends, so each write checks that here.
    grant: Option<Grant>,
}

/// A key with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key.
    pub key: Arc<str>,
    /// The value.
    pub value: Bytes,
    /// The revision that wrote the value. Later revisions are higher, also those of other keys.
    pub revision: u64,
}

/// A part of a long list of keys.
#[cfg(feature = "http")]
pub(crate) struct Page {
    pub entries: Vec<Entry>,
    /// A watch that continues from this revision misses no change of the entries.
    pub revision: u64,
    pub has_more: bool,
}

/// Changes of some keys. `.await` commits all of them or none, and returns the revision.
///
/// # Cancel safety
/// Dropping the future does not cancel a write that was sent, and loses its outcome.
#[must_use = "nothing is written before .await"]
pub struct Write {
    kv: Kv,
    writes: Vec<KeyWrite>,
    /// The first mistake in the builder calls. `.await` returns it.
    problem: Option<String>,
}

/// Why nothing was written, or why the outcome is unknown.
///
/// Inside a `slimcluster::Error`, the HTTP status is 409 for `Conflict`, 400 for `Invalid`, 503 for `Lost` and `Full`,
/// and that of the inner error for `Submit`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The condition of a compare-and-swap is not met. Nothing was written.
    #[error("{key:?} was not written: {}", match revision {
        Some(revision) => format!("its revision is {revision}"),
        None => "it does not exist".to_owned(),
    })]
    Conflict {
        /// The key.
        key: String,
        /// Its present revision, or `None` if it does not exist.
        revision: Option<u64>,
    },
    /// The hold that this write depends on is lost. Nothing was written. Stop the work that the hold protected.
    #[error("nothing was written: another process may continue this work")]
    Lost,
    /// All keys and values together would take more than 256 MiB. Nothing was written. Delete some keys first.
    #[error("nothing was written: all keys and values together have at most 256 MiB; delete some first")]
    Full,
    /// A key, a value or a TTL is outside its limits, so the write can never be accepted. Nothing was written.
    #[error("nothing was written: {problem}")]
    Invalid {
        /// The value, the limit and the remedy.
        problem: String,
    },
    /// The write was not committed, or its outcome is unknown.
    #[error(transparent)]
    Submit(#[from] SubmitError),
}

impl Entry {
    /// The value as text.
    ///
    /// # Errors
    /// The value is not UTF-8.
    pub fn text(&self) -> Result<&str, std::str::Utf8Error> {
        std::str::from_utf8(&self.value)
    }
}

/// # Keys and values
impl Cluster {
    /// The keys and values that all nodes share.
    pub fn kv(&self) -> Kv {
        Kv { state: self.coordination().ok(), fence: None, grant: None }
    }
}

impl Hold {
    /// The keys and values of the cluster. A write through this handle is applied only if the hold is not lost at its
    /// place in the log, even if this process was paused in between.
    pub fn kv(&self) -> Kv {
        let state = self.cluster().coordination().ok();
        let grant = self.grant();
        Kv { state, fence: Some(grant.fence().clone()), grant: Some(grant.clone()) }
    }
}

impl Kv {
    /// Reads the latest value of a key: it includes every write that was acknowledged before this call.
    ///
    /// # Errors
    /// Nothing was read. It is safe to try again.
    pub async fn get(&self, key: &str) -> Result<Option<Entry>, ReadError> {
        self.state()?.read(|state| entry(key, state.keys().get(key)?)).await
    }

    /// Reads the value that this process has in memory, without asking other nodes. It may be old, but never goes back
    /// in time. `None` also means that this node has not caught up since its start.
    pub fn get_local(&self, key: &str) -> Option<Entry> {
        self.state.as_ref()?.read_local(|state| entry(key, state.keys().get(key)?)).ok()?
    }

    /// Reads all keys that begin with `prefix`, in order.
    ///
    /// # Errors
    /// Nothing was read. It is safe to try again.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Entry>, ReadError> {
        // The copy is cheap, and no command waits while it is read.
        let keys = self.state()?.read(|state| state.keys().clone()).await?;
        Ok(keys.list(prefix).filter_map(|(key, found)| entry(key, found)).collect())
    }

    /// Watches all keys that begin with `prefix`.
    pub fn watch(&self, prefix: &str) -> Watch {
        Watch::new(self.state.clone(), prefix)
    }

    /// Writes a value. Await the result, or add more writes and conditions first.
    pub fn put(&self, key: &str, value: impl Into<Bytes>) -> Write {
        self.write().put(key, value)
    }

    /// Deletes a key. Await the result, or add more writes and conditions first.
    pub fn delete(&self, key: &str) -> Write {
        self.write().delete(key)
    }

    /// Returns the outcome of a write after [`SubmitError::Unknown`], like [`Replicated::resubmit`].
    ///
    /// # Errors
    /// Like those of the write itself.
    pub async fn resubmit(&self, id: CommandId) -> Result<u64, WriteError> {
        outcome(self.state().map_err(|_| no_consensus())?.resubmit(id).await?)
    }

    /// Forgets the history of all keys, so that later snapshots and backups lack every value that was deleted, was
    /// replaced or has expired. Earlier backups and the log keep those values; `docs/use/keys.md` says for how long.
    ///
    /// Returns the revision of the last forgotten change. A [watch](Kv::watch) that has not reached it gets
    /// [`Change::Compacted`](crate::Change::Compacted). The present keys stay as they are, so no hold fences the call.
    ///
    /// **After the first compaction, a downgrade to release 0.1.7 or earlier is impossible.**
    ///
    /// # Errors
    /// [`Refused::Unreadable`] names the nodes of an older release, and nothing has changed. It is safe to repeat the
    /// call after any error.
    pub async fn compact(&self) -> Result<u64, WriteError> {
        self.compact_boxed().await
    }

    fn compact_boxed(&self) -> SyncBoxFuture<'_, Result<u64, WriteError>> {
        Box::pin(async move {
            let state = self.state.as_ref().ok_or_else(no_consensus)?;
            state.cluster().use_format(FORMAT_COMPACTED).await.map_err(SubmitError::from)?;
            outcome(state.submit(Command::Compact).await?)
        })
    }

    /// The size of all keys and values, as this node knows it.
    pub(crate) fn bytes(&self) -> usize {
        self.state.as_ref().and_then(|state| state.read_local(|state| state.keys().bytes()).ok()).unwrap_or_default()
    }

    /// Reads at most `limit` keys that begin with `prefix` and come after `after`.
    #[cfg(feature = "http")]
    pub(crate) async fn page(&self, prefix: &str, after: &str, limit: usize) -> Result<Page, ReadError> {
        let (keys, fully_applied) = self.state()?.latest_keys().await?;
        // A slow client must not keep all keys of this moment in memory, so only its page is kept.
        let mut found = keys.list_after(prefix, after);
        let entries = found.by_ref().take(limit).filter_map(|(key, found)| entry(key, found)).collect();
        // Use the revision of the last change, but none beyond `fully_applied`: later changes may be incomplete.
        let revision = keys.position().revision.min(keys.revision_at(fully_applied)).0;
        Ok(Page { entries, revision, has_more: found.next().is_some() })
    }

    /// The highest revision that a watch can continue from. `None` if this node cannot tell now.
    #[cfg(feature = "http")]
    pub(crate) async fn present_revision(&self) -> Option<u64> {
        // Without a leader, or while this node lags, the linearizable read below could wait long.
        let state = self.state.as_ref().filter(|state| !state.cluster().shared().may_be_outdated())?;
        let (keys, through) = state.latest_keys().await.ok()?;
        Some(keys.revision_at(through).0)
    }

    /// Makes writes apply only while this lock is held with this fencing token.
    #[cfg(feature = "http")]
    pub(crate) fn while_held(self, lock: String, token: u64) -> Self {
        Kv { fence: Some(Fence::Named { lock, token: Index(token) }), ..self }
    }

    fn write(&self) -> Write {
        Write { kv: self.clone(), writes: Vec::new(), problem: None }
    }

    fn state(&self) -> Result<&Replicated<Coordination>, ReadError> {
        self.state.as_ref().ok_or_else(|| ReadError::Failed { reason: NO_CONSENSUS.to_owned() })
    }
}

fn entry(key: &str, found: &coordination::Entry) -> Option<Entry> {
    Some(Entry { key: key.into(), value: found.value.clone(), revision: found.revision.0 })
}

fn no_consensus() -> WriteError {
    SubmitError::NotCommitted(Refused::Failed { reason: NO_CONSENSUS.to_owned() }).into()
}

fn outcome(reply: Reply) -> Result<u64, WriteError> {
    match reply {
        Reply::Written(revision) => Ok(revision.0),
        Reply::Conflict(key, revision) => Err(WriteError::Conflict { key, revision: revision.map(|index| index.0) }),
        Reply::Lost => Err(WriteError::Lost),
        Reply::Full => Err(WriteError::Full),
        reply => Err(SubmitError::Reply(format!("{reply:?}")).into()),
    }
}

impl Write {
    /// Also writes this value.
    pub fn put(self, key: &str, value: impl Into<Bytes>) -> Self {
        self.add(key, Some(value.into()))
    }

    /// Also deletes this key.
    pub fn delete(self, key: &str) -> Self {
        self.add(key, None)
    }

    /// Writes only if the key of the last `put` or `delete` does not exist.
    pub fn if_absent(self) -> Self {
        self.condition(Condition::Absent)
    }

    /// Writes only if the key of the last `put` or `delete` still has this revision.
    pub fn if_revision(self, revision: u64) -> Self {
        self.condition(Condition::Revision(Index(revision)))
    }

    /// The key of the last `put` expires after this time: from a second to 30 days. Another `put` replaces the time.
    pub fn expires_in(mut self, time: Duration) -> Self {
        if !(TTL_MIN..=TTL_MAX).contains(&time) {
            self.problem.get_or_insert(format!("a key cannot expire in {time:?}; give it from a second to 30 days"));
        }
        self.lifetime(Lifetime::Time(time))
    }

    /// The key of the last `put` is deleted when this process ends. If the process is cut off for six seconds, the key
    /// is deleted as well, and the process must write it again.
    pub fn while_running(self) -> Self {
        // These are placeholders, which `.await` replaces. The id of this node is final only when its cluster exists.
        let owner = Owner { node: NodeId(0), generation: Generation(0) };
        let lasts = Duration::ZERO;
        self.lifetime(Lifetime::Process { owner, lasts })
    }

    fn add(mut self, key: &str, value: Option<Bytes>) -> Self {
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            self.problem
                .get_or_insert(format!("the key {} is refused; give it 1 to {KEY_BYTES_MAX} bytes", Excerpt(key)));
        }
        let key = key.to_owned();
        let lifetime = Lifetime::Unlimited;
        self.writes.push(KeyWrite { key, value, condition: None, lifetime });
        self
    }

    fn condition(mut self, condition: Condition) -> Self {
        let before = self.writes.last_mut().and_then(|write| write.condition.replace(condition));
        if before.is_some() {
            self.problem.get_or_insert("a key has two conditions; give it one".to_owned());
        }
        self
    }

    fn lifetime(mut self, lifetime: Lifetime) -> Self {
        let last = self.writes.last_mut();
        if let Some(write) = last.filter(|write| write.value.is_some() && write.lifetime == Lifetime::Unlimited) {
            write.lifetime = lifetime;
        } else {
            let problem = "only a put can have a lifetime, and only one: expires_in(..) or while_running()";
            self.problem.get_or_insert(problem.to_owned());
        }
        self
    }

    /// Whether the keys would take more memory, as far as this node knows them.
    fn grows(&self) -> bool {
        self.writes.iter().any(|KeyWrite { key, value, .. }| {
            let Some(value) = value else { return false };
            // Small values under the library's prefix are exempt, so that schedules keep running.
            let is_of_schedule = key.starts_with(LIBRARY_PREFIX) && value.len() <= LIBRARY_VALUE_BYTES_MAX;
            !is_of_schedule && self.kv.get_local(key).is_none_or(|old| old.value.len() < value.len())
        })
    }

    fn check(&self) -> Result<(), WriteError> {
        let invalid = |problem| Err(WriteError::Invalid { problem });
        if let Some(problem) = &self.problem {
            return invalid(problem.clone());
        }
        if self.writes.len() > WRITES_MAX {
            return invalid(format!("{} keys are too many; write at most {WRITES_MAX} at once", self.writes.len()));
        }
        let mut keys = BTreeSet::new();
        if let Some(twice) = self.writes.iter().find(|write| !keys.insert(&write.key)) {
            return invalid(format!("the key {:?} stands there twice; write it once", twice.key));
        }
        let bytes: usize = self.writes.iter().filter_map(|write| write.value.as_ref()).map(Bytes::len).sum();
        if bytes > VALUES_BYTES_MAX {
            return invalid(format!("{bytes} bytes are too many; write at most {VALUES_BYTES_MAX} at once"));
        }
        Ok(())
    }
}

impl IntoFuture for Write {
    type Output = Result<u64, WriteError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            self.check()?;
            if self.kv.grant.as_ref().is_some_and(Grant::has_part_ended) {
                return Err(WriteError::Lost);
            }
            let state = self.kv.state.as_ref().ok_or_else(no_consensus)?;
            let shared = state.cluster().shared();
            let services = state.cluster().services();
            // With full memory, still allow the writes that need no more of it, so that the application can delete
            // keys.
            if let Err(full) = state.cluster().check_memory()
                && self.grows()
            {
                return Err(SubmitError::from(full).into());
            }
            // A disaster recovery may have lost the end of the log. Raise the offset of the revisions first, or this
            // write could reuse one.
            state.rebase().await.map_err(|refused| SubmitError::from(Refused::new(refused, shared)))?;
            let of_process = |write: &&mut KeyWrite| matches!(write.lifetime, Lifetime::Process { .. });
            for write in self.writes.iter_mut().filter(of_process) {
                if shared.stop().has_reached(StopPhase::NodeEnds) {
                    // The key would outlive the process.
                    return Err(SubmitError::NotCommitted(Refused::ShuttingDown).into());
                }
                // Tie the key to this process's lease in the log (its *presence*), which expires unless it is renewed.
                let owner = services.owner.current();
                let lasts = presence_lasts(shared.settings());
                write.lifetime = Lifetime::Process { owner, lasts };
            }
            let reply = state.submit(Command::Write { writes: self.writes, fence: self.kv.fence }).await?;
            if matches!(reply, Reply::Full) {
                // The event loop turns this into the health problem `keys_full`.
                services.keys.has_refused_a_key.store(true, Ordering::Relaxed);
            }
            outcome(reply)
        })
    }
}

impl fmt::Debug for Kv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kv").field("fence", &self.fence).finish_non_exhaustive()
    }
}

impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Write").field(&self.writes).finish()
    }
}

pub(crate) const KEY_BYTES_MAX: usize = 512;
/// Schedules keep their progress in a few small keys, and must run when the memory is full: they may delete data.
const LIBRARY_PREFIX: &str = "slimcluster/";
const LIBRARY_VALUE_BYTES_MAX: usize = 1 << 10;
const WRITES_MAX: usize = 128;
pub(crate) const VALUES_BYTES_MAX: usize = 1 << 20;
const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_secs(30 * 86_400);
const NO_CONSENSUS: &str = "it has no consensus, so it has no keys; call .consensus(..) on the builder";
