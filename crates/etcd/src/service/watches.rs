//! The handler of etcd's Watch service. The module `watch` has the logic, without I/O. This file feeds it the client's
//! requests, the changes of the store, and the ticks for progress notifications.
//!
//! One call is a *stream*, on which the client creates *watchers* for keys. The node's *notifier* wakes the watchers
//! whose keys have changed. A *progress notification* tells an idle watcher the revision up to which it has all events.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::sync::Notify;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep};

use super::background::RETRY_PAUSE;
use super::node::{Node, Requests, Responses, Result};
use crate::proto::{WatchRequest, WatchResponse};
use crate::store::Budget;
use crate::watch::WatchStream;

impl Node {
    /// Serves one watch stream. Its watchers continue after the client's last request. The stream does no work while
    /// the client does not read (backpressure).
    pub fn watch(self: Arc<Self>, requests: Requests<WatchRequest>) -> Responses<WatchResponse> {
        // The first stream wakes `notify_watchers`.
        self.streams.send_modify(|count| *count += 1);
        let mut ticks = interval_at(Instant::now() + PROGRESS_EVERY, PROGRESS_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let call = WatchCall { stream: WatchStream::new(&self.notifier), node: self, requests: requests.fuse(), ticks };
        // This stream never ends by itself. Its consumer drops it after an error, or when the client has gone.
        stream::unfold(Box::new(call), |mut call| async { Some((call.next().await, call)) }).boxed()
    }

    /// Passes each change of the store to the notifier. Never returns. While no stream is open, it does not subscribe
    /// to the store, so that writes wake no task.
    pub(super) async fn notify_watchers(&self) {
        let mut streams = self.streams.subscribe();
        let changed = Notify::new();
        loop {
            drop(streams.wait_for(|count| *count > 0).await);
            // `wait_for` calls this closure after each change, under the lock of the state. So the closure only wakes
            // `advance`, which does the work outside the lock. The wait ends when the last stream has closed.
            let notice = self.store.wait_for(|_| {
                changed.notify_one();
                *self.streams.borrow() == 0
            });
            let advance = async {
                while self.local_store().map(|store| self.notifier.advance(&store)).is_ok() {
                    changed.notified().await;
                }
            };
            // `advance` ends only if the store cannot be read.
            let has_failed = tokio::select! {
                biased;
                noticed = notice => noticed.is_err(),
                () = advance => true,
            };
            if has_failed {
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// One open watch call. It counts in `Node::streams` until it is dropped.
struct WatchCall {
    node: Arc<Node>,
    stream: WatchStream,
    requests: stream::Fuse<Requests<WatchRequest>>,
    ticks: Interval,
}

impl WatchCall {
    async fn next(&mut self) -> Result<Vec<WatchResponse>> {
        loop {
            // After the client's last request, `next` returns `None`, which only disables the first branch.
            tokio::select! {
                Some(request) = self.requests.next() => self.stream.handle(&self.node.local_store()?, &request?),
                _ = self.ticks.tick() => self.stream.tick(),
                () = self.stream.wait_for_work() => {}
            }
            // The budget limits one poll to about a millisecond of work. The closure clones the store, and is called
            // only if a watcher has to read events.
            let mut responses = self.stream.poll(|| self.node.local_store(), Budget::for_async_task())?;
            // The stream has set only the revision. Add the ids of the cluster and the node, and the term.
            responses.iter_mut().for_each(|response| self.node.complete_header(&mut response.header));
            if !responses.is_empty() {
                return Ok(responses);
            }
            // A watcher may search a long history without finding an event, and must not starve other tasks meanwhile.
            tokio::task::yield_now().await;
        }
    }
}

impl Drop for WatchCall {
    fn drop(&mut self) {
        self.node.streams.send_modify(|count| *count -= 1);
    }
}

/// The interval of progress notifications. It is short, because a client that reconnects continues from its last known
/// revision, and fails if that was compacted.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);
