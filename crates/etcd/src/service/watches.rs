//! Drives the streams of watches: it brings them requests, changes and time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::sync::Notify;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep};

use super::node::{Node, Requests, Responses, Result};
use super::upkeep::PAUSE;
use crate::proto::{WatchRequest, WatchResponse};
use crate::store::Budget;
use crate::watch::WatchStream;

impl Node {
    /// The watchers continue after the last request. Nothing happens while the client does not read.
    pub fn watch(self: Arc<Self>, requests: Requests<WatchRequest>) -> Responses<WatchResponse> {
        self.streams.send_modify(|count| *count += 1);
        let mut ticks = interval_at(Instant::now() + PROGRESS_EVERY, PROGRESS_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let watching =
            Watching { stream: WatchStream::new(&self.notifier), node: self, requests: requests.fuse(), ticks };
        stream::unfold(Box::new(watching), |mut watching| async { Some((watching.next().await, watching)) }).boxed()
    }

    /// Shows each change to the notifier. While no stream is open, changes wake no task. Never returns.
    pub(super) async fn call_watchers(&self) {
        let mut streams = self.streams.subscribe();
        let changed = Notify::new();
        loop {
            drop(streams.wait_for(|count| *count > 0).await);
            // This condition runs under the lock of the state, so it leaves the work to the other future.
            let notice = self.store.wait_for(|_| {
                changed.notify_one();
                *self.streams.borrow() == 0
            });
            let advance = async {
                while self.local().map(|store| self.notifier.advance(&store)).is_ok() {
                    changed.notified().await;
                }
            };
            let has_failed = tokio::select! {
                biased;
                noticed = notice => noticed.is_err(),
                () = advance => true,
            };
            if has_failed {
                sleep(PAUSE).await;
            }
        }
    }
}

struct Watching {
    node: Arc<Node>,
    stream: WatchStream,
    requests: stream::Fuse<Requests<WatchRequest>>,
    ticks: Interval,
}

impl Watching {
    async fn next(&mut self) -> Result<Vec<WatchResponse>> {
        loop {
            tokio::select! {
                Some(request) = self.requests.next() => self.stream.handle(&self.node.local()?, &request?),
                _ = self.ticks.tick() => self.stream.tick(),
                () = self.stream.work() => {}
            }
            let mut responses = self.stream.poll(|| self.node.local(), Budget::of_a_task())?;
            responses.iter_mut().for_each(|response| self.node.sign(&mut response.header));
            if !responses.is_empty() {
                return Ok(responses);
            }
            // A watcher may search a long history without finding an event.
            tokio::task::yield_now().await;
        }
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.node.streams.send_modify(|count| *count -= 1);
    }
}

/// A client that has reconnected continues from its last progress, so that must be newer than any compaction.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);
