//! Live feeds: queries that run again after the commits of all nodes.
//!
//! Each commit wakes all feeds of a database, and most of their queries find no new row. So a feed that was woken in
//! vain reserves a time slot for its next query, in a rate limit that all feeds share.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use slimcluster::discovery::BoxFuture;
use tokio::time::Sleep;

use crate::base::address::Reads;
use crate::base::lock;
use crate::replica::{Feeds, Replica};
use crate::{Commits, DatabaseFile};

/// The time between two slots. A semaphore would not do: a feed with a slow client is not polled, and would keep its
/// permit.
const SPACING: Duration = Duration::from_millis(3);
/// With more feeds, the spacing shrinks, so that each has a slot within this time.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// After this much silence, a feed checks that its node still follows the cluster.
const CHECK_AFTER: Duration = Duration::from_secs(3);

/// Lets one feed wait for the next commit.
struct FeedWaiter {
    replica: Arc<Replica>,
    reads: Reads,
    commits: Commits,
    feeds: Feeds,
    /// The epoch of the database at the first query. It rises when a file replaces the database.
    epoch: Option<u64>,
}

impl DatabaseFile {
    /// A stream of the rows whose id is above `after`: first the present ones, and then those that any node adds.
    ///
    /// `query` gets the last id, and returns the next rows with their ids. It runs again after each commit:
    /// `SELECT id, item FROM orders WHERE id > ? ORDER BY id LIMIT 100`. The ids must rise with each insert, so use
    /// `AUTOINCREMENT` if you delete rows.
    ///
    /// The stream ends after an error of `query`, when the node stops, and when the database is replaced or removed. It
    /// also ends within about 10 s after the node has lost its cluster, unless this handle is
    /// [local](DatabaseFile::local). A client then continues with its last id, on any node.
    ///
    /// Feeds that a commit has woken in vain space out their queries, so that they do not slow the writes down. With
    /// hundreds of feeds, a row can then be up to a second late.
    pub fn feed<T, E, F>(
        &self,
        after: i64,
        query: impl FnMut(i64) -> F + Send + 'static,
    ) -> BoxStream<'static, Result<(i64, T), E>>
    where
        T: Send + 'static,
        E: Send + 'static,
        F: Future<Output = Result<Vec<(i64, T)>, E>> + Send + 'static,
    {
        let replica = Arc::clone(&self.replica);
        let waiter = FeedWaiter {
            feeds: replica.feeds.clone(),
            replica,
            reads: self.reads,
            commits: self.commits(),
            epoch: None,
        };
        // Each step yields the next non-empty batch of rows, and continues after its highest id.
        let batches = stream::try_unfold((waiter, query, after), |(mut waiter, mut query, after)| async move {
            let mut was_woken = false;
            loop {
                let mut rows = query(after).await?;
                // The ids of a replaced database may be lower, so the client must begin again.
                if *waiter.epoch.get_or_insert(waiter.replica.epoch()) != waiter.replica.epoch() {
                    return Ok(None);
                }
                // A query that ignores its parameter must not repeat its rows endlessly.
                rows.retain(|(id, _)| *id > after);
                if let Some(last) = rows.iter().map(|(id, _)| *id).max() {
                    return Ok(Some((stream::iter(rows).map(Ok), (waiter, query, last))));
                }
                if !waiter.next_commit(was_woken).await {
                    return Ok::<_, E>(None);
                }
                was_woken = true;
            }
        });
        batches.try_flatten().take_until(self.replica.cluster().stopping()).boxed()
    }
}

impl FeedWaiter {
    /// Returns false if the feed must end.
    fn next_commit(&mut self, was_woken_in_vain: bool) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            // The pause comes first, so that a commit after a quiet time is not delayed.
            if was_woken_in_vain {
                self.sleep(self.reserve_slot()).await;
            }
            loop {
                let silence = self.sleep(CHECK_AFTER);
                tokio::select! {
                    biased;
                    changed = self.commits.changed() => return changed.is_ok(),
                    () = silence => if !self.follows_cluster().await {
                        return false;
                    }
                }
            }
        })
    }

    /// Reserves the next free slot, and returns the time until then.
    fn reserve_slot(&self) -> Duration {
        let now = self.replica.now();
        // The reference count is about the number of feeds.
        let spacing = SPACING.min(DELAY_MAX / Arc::strong_count(&self.feeds.0) as u32);
        let mut times = lock(&self.feeds.0);
        // The new slot follows the last one. It is never in the past, and at most about `DELAY_MAX` ahead.
        times.last_slot = times.last_slot.clamp(now, now + DELAY_MAX) + spacing;
        times.last_slot.since(now)
    }

    /// Whether a linearizable read works on this node. If not, the feed must end: a load balancer leaves open
    /// connections alone, so only that moves a client to another node.
    async fn follows_cluster(&self) -> bool {
        let now = self.replica.now();
        // Local reads need no cluster, and one recent check serves all feeds.
        if self.reads == Reads::Local || now.since(lock(&self.feeds.0).caught_up) < CHECK_AFTER {
            return true;
        }
        let replica = Arc::clone(&self.replica);
        let caught_up = self.replica.background.run(async move { replica.catch_up(Reads::Linearizable).await }).await;
        let follows = matches!(caught_up, Ok(Ok(())));
        if follows {
            lock(&self.feeds.0).caught_up = now;
        }
        follows
    }

    /// A timer of the database's own runtime, because the caller's executor may have none.
    fn sleep(&self, time: Duration) -> Sleep {
        let _timers = self.replica.background.runtime.enter();
        tokio::time::sleep(time)
    }
}
