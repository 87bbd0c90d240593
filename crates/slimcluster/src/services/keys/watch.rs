//! [`Watch`], the application's stream of changes to keys.
//!
//! A watch first *catches up*: it makes a linearizable read, and takes the current keys or the missed changes from the
//! replicated state. Then it follows the batches that `watchers.rs` broadcasts. If it lags behind those, or this node
//! may be outdated, it catches up again from its last position, so it never skips a change silently.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_core::Stream;
use slimcluster_core::Index;
use slimcluster_core::coordination::{Batch, Changed, Coordination, Position, Seen, Watcher};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep, timeout_at};

use super::kv::Entry;
use crate::base::boxed::SyncBoxFuture;
use crate::base::stream::from_steps;
use crate::error::ReadError;
use crate::replicated::Replicated;

/// The changes of all keys that begin with a prefix: each one once, in order. First come the present keys, as
/// [`Change::Put`].
///
/// A watch reads the existing keys in batches to save memory. A change to `limits/a`, which you have already received,
/// can therefore arrive before the initial value of `limits/z`.
///
/// ```
/// # use slimcluster::prelude::*;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), slimcluster::BoxError> {
/// # let test = slimcluster::testing::TestCluster::start(1, |_| async { Ok(()) }).await?;
/// # let cluster = test.node(0).clone();
/// use slimcluster::Change;
///
/// cluster.kv().put("limits/upload", "10").await?;
/// let mut limits = cluster.kv().watch("limits/");
/// assert!(matches!(limits.next().await, Some(Change::Put(entry)) if entry.value == "10"));
///
/// cluster.kv().delete("limits/upload").await?;
/// assert!(matches!(limits.next().await, Some(Change::Delete { .. })));
/// # Ok(())
/// # }
/// ```
pub struct Watch {
    /// `None` on a node without consensus.
    state: Option<Replicated<Coordination>>,
    /// The core's cursor. It `read`s pages of changes from the state, `hear`s broadcast batches, and queues both for
    /// `poll_seen`.
    watcher: Watcher,
    /// The broadcast of new changes. `None` until a linearizable read has confirmed that this node is up to date.
    events: Option<Receiver<Batch>>,
    /// Since when the watch waits for that.
    unconfirmed_since: Option<Instant>,
    /// [`Change::Stale`] was returned, and [`Change::Current`] not yet.
    is_stale: bool,
    /// When to check again whether this node is still up to date.
    next_check: Instant,
    /// The uuid of the cluster in which the resume revision was issued, if the client has named it.
    origin: Option<String>,
}

/// A change of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// The key has this value now.
    Put(Entry),
    /// The key was deleted.
    Delete {
        /// The key.
        key: Arc<str>,
        /// The revision that deleted it.
        revision: u64,
    },
    /// The time of the key was over, or its process has ended.
    Expire {
        /// The key.
        key: Arc<str>,
        /// The revision that deleted it.
        revision: u64,
    },
    /// Some changes are missing, because this watch was too far behind, or was behind at a
    /// [compaction](crate::Kv::compact), or because the cluster has gone back to a backup. The present keys follow, and
    /// all others are deleted.
    Compacted,
    /// The keys may change unnoticed, because this node has not reached a majority for some seconds.
    Stale {
        /// The reason, in plain words.
        reason: String,
    },
    /// The watch has caught up after [`Change::Stale`].
    Current,
}

impl Watch {
    pub(super) fn new(state: Option<Replicated<Coordination>>, prefix: &str) -> Self {
        let watcher = Watcher::new(prefix);
        let next_check = Instant::now() + CHECK_INTERVAL;
        Watch { state, watcher, events: None, unconfirmed_since: None, is_stale: false, next_check, origin: None }
    }

    /// Continues after this revision, on any node, instead of beginning with the present keys. If the cluster does not
    /// know the changes since then, the watch begins with [`Change::Compacted`].
    ///
    /// A new watch that resumes from revision 7 gets every change after 7, including any that your previous watch had
    /// already delivered.
    #[must_use]
    pub fn from(self, revision: u64) -> Self {
        Watch { watcher: self.watcher.after(Index(revision)), ..self }
    }

    /// Accepts the resume revision only if this cluster has this uuid. Otherwise the watch begins with `Compacted`.
    #[cfg(feature = "http")]
    pub(crate) fn only_in(self, uuid: &str) -> Self {
        Watch { origin: Some(uuid.to_owned()), ..self }
    }

    /// Whether a majority has confirmed that this node is up to date.
    #[cfg(feature = "http")]
    pub(crate) fn is_confirmed(&self) -> bool {
        self.events.is_some()
    }

    /// A revision to continue from: all changes up to it were returned. It is 0 until all present keys were returned.
    pub fn revision(&self) -> u64 {
        let last_broadcast = self.last_broadcast();
        let has_received_all = self.events.as_ref().is_some_and(Receiver::is_empty);
        self.watcher.revision(last_broadcast, has_received_all).0
    }

    /// The last change that was broadcast. Call this before checking `events`: if that is still empty afterwards, this
    /// watch has received everything up to the returned position.
    fn last_broadcast(&self) -> Position {
        self.state.as_ref().map(|state| state.cluster().services().keys.watchers.last_broadcast()).unwrap_or_default()
    }

    /// Waits for the next change. Returns `None` once the node has stopped.
    ///
    /// # Cancel safety
    /// Dropping the future loses no change.
    pub async fn next(&mut self) -> Option<Change> {
        loop {
            if let Some(seen) = self.watcher.poll_seen() {
                return Some(seen.into());
            }
            if self.events.is_none() {
                let since = *self.unconfirmed_since.get_or_insert_with(Instant::now);
                match self.catch_up().await {
                    Ok(()) => self.unconfirmed_since = None,
                    Err(ReadError::ShuttingDown | ReadError::Failed { .. }) => return None,
                    Err(error) if !self.is_stale && since.elapsed() >= STALE_AFTER => {
                        self.is_stale = true;
                        return Some(Change::Stale { reason: error.to_string() });
                    }
                    Err(_) => sleep(RETRY_PAUSE).await,
                }
            } else if self.watcher.must_read() {
                // More pages of missed changes are left. Yield now and then, so that a long list blocks no other task.
                tokio::task::coop::consume_budget().await;
                let (keys, fully_applied) = self.state.as_ref()?.local_keys().ok()?;
                self.watcher.read(&keys, fully_applied);
            } else if std::mem::take(&mut self.is_stale) {
                // The watch has caught up, and all its pending changes are returned. Report the end of a stale period,
                // once.
                return Some(Change::Current);
            } else {
                self.receive_batch().await?;
            }
        }
    }

    /// The items of [`next`](Watch::next), as a stream.
    pub fn into_stream(self) -> impl Stream<Item = Change> + Send + Unpin {
        from_steps(self, |mut this| Box::pin(async move { (this.next().await, Some(this)) }))
    }

    /// Reads the first page of the changes that this watch has missed, or of the present keys.
    fn catch_up(&mut self) -> SyncBoxFuture<'_, Result<(), ReadError>> {
        Box::pin(async move {
            let state = self.state.as_ref().ok_or(ReadError::ShuttingDown)?;
            let shared = state.cluster().shared();
            // Subscribe first, so that no change is missed in between.
            let events = state.cluster().services().keys.watchers.subscribe(self.watcher.prefix());
            let (keys, through) = state.latest_keys().await?;
            let is_own = |origin: String| shared.view().status.uuid.is_some_and(|own| own.to_string() == origin);
            if !self.origin.take().is_none_or(is_own) {
                // The revision comes from another cluster, so begin anew with `Compacted`.
                self.watcher.lose();
            }
            self.watcher.read(&keys, through);
            self.events = Some(events);
            Ok(())
        })
    }

    /// Advances the cursor, so that it does not fall behind while only other keys change.
    fn advance_if_idle(&mut self) {
        let last_broadcast = self.last_broadcast();
        if self.events.as_ref().is_some_and(Receiver::is_empty) {
            self.watcher.heard_all(last_broadcast);
        }
    }

    /// Waits for the next batch of changes, but not beyond `next_check`. Returns `None` if the node has stopped.
    async fn receive_batch(&mut self) -> Option<()> {
        self.advance_if_idle();
        let events = self.events.as_mut()?;
        let continues = match timeout_at(self.next_check, events.recv()).await {
            // `hear` queues the changes. It returns false if the batch only says that changes were skipped.
            Ok(Ok(batch)) => self.watcher.hear(&batch),
            // The channel has overflowed, so batches are lost.
            Ok(Err(RecvError::Lagged(_))) => false,
            Ok(Err(RecvError::Closed)) => return None,
            Err(_) => {
                // The check is due. Go on only if this node has a leader, and has no sign that it lags behind.
                self.next_check = Instant::now() + CHECK_INTERVAL;
                self.advance_if_idle();
                !self.state.as_ref()?.cluster().shared().may_be_outdated()
            }
        };
        if !continues {
            // The next step catches up again, after the last change that was seen.
            self.events = None;
        }
        Some(())
    }
}

impl From<Seen> for Change {
    fn from(seen: Seen) -> Self {
        // The only other item is `Seen::Compacted`.
        let Seen::Change(Changed { position, key, value, has_expired }) = seen else { return Change::Compacted };
        let revision = position.revision.0;
        match value {
            Some(value) => Change::Put(Entry { key, value, revision }),
            None if has_expired => Change::Expire { key, revision },
            None => Change::Delete { key, revision },
        }
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("prefix", &self.watcher.prefix()).field("revision", &self.revision()).finish()
    }
}

/// Before another attempt to read the keys, for example without a leader.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How often a watch checks that this node is up to date. Each one checks by itself, because the event loop may be
/// stuck.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A watch reports `Stale` after this time without a majority. An election takes less time.
const STALE_AFTER: Duration = Duration::from_secs(4);
