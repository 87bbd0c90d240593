//! The surroundings of the callers of one process: time, linearizable reads, and the orders of the world.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;

use slimcluster_core::health::SqlWrites;
use slimcluster_core::io::RequestId;
use slimcluster_core::{Instant, LogId};
use slimcluster_pages::{BLOCK_BYTES, BlockCache, Host, PageError, Pages};

use super::{Model, PageParameters};

pub(super) struct Application {
    pub pages: Arc<Pages>,
    pub host: Arc<Signals>,
    pub model: Rc<RefCell<Model>>,
    pub parameters: PageParameters,
    /// The callers begin together, at multiples of this time. Otherwise they would hardly ever meet.
    pub beat: u64,
    /// In virtual time.
    pub now: Cell<u64>,
    /// The earliest end of a sleep.
    pub wakes_at: Cell<u64>,
    pub has_load: Cell<bool>,
    /// The writes that the condition of the node allows, and since when.
    pub writes: Cell<(SqlWrites, u64)>,
    /// The world waits for a commit and a read that begin after this time.
    pub asked_since: Cell<Option<u64>>,
    /// When the last commit and the last linearizable read began that have succeeded.
    pub served: [Cell<Option<u64>>; 2],
    pub open_transactions: Cell<usize>,
    /// The transactions that wait for a pending commit on which they build.
    pub settling: Cell<usize>,
    /// The rounds of linearizable reads, by their callers.
    pub rounds: RefCell<BTreeMap<usize, Round>>,
    /// Since when each caller has waited for the write lock.
    pub waiters: RefCell<BTreeMap<usize, Instant>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Round {
    Wanted,
    Asked(RequestId),
    /// The replica must reach this command.
    Behind(LogId),
    Done,
    Refused,
}

impl Application {
    pub async fn sleep(&self, time: u64) {
        self.sleep_unless(time, || false).await;
    }

    pub async fn sleep_unless(&self, time: u64, is_needed: impl Fn() -> bool) {
        let end = self.now.get().saturating_add(time);
        poll_fn(|_| {
            if self.now.get() >= end || is_needed() {
                return Poll::Ready(());
            }
            self.wakes_at.update(|other| other.min(end));
            Poll::Pending
        })
        .await;
    }

    pub async fn settle<T>(&self, wait: impl Future<Output = T>) -> T {
        self.settling.update(|count| count + 1);
        let outcome = wait.await;
        self.settling.update(|count| count - 1);
        outcome
    }

    /// Waits until the replica has every commit that was acknowledged before.
    pub async fn catch_up(&self, caller: usize) -> Result<(), PageError> {
        self.rounds.borrow_mut().insert(caller, Round::Wanted);
        poll_fn(|_| match self.rounds.borrow()[&caller] {
            Round::Done => Poll::Ready(Ok(())),
            Round::Refused => Poll::Ready(Err(PageError::Unavailable("the read was refused".to_owned()))),
            _ => Poll::Pending,
        })
        .await
    }

    /// The place in `served` of the next operation that the world waits for.
    pub fn owed(&self) -> Option<usize> {
        self.served.iter().position(|began| began.get() < self.asked_since.get())
    }
}

/// The clock of the process, and the wake-ups of its threads.
#[derive(Default)]
pub(super) struct Signals {
    pub micros: AtomicU64,
    pub sender: AtomicBool,
    pub checkpoint: AtomicBool,
}

impl Host for Signals {
    fn now(&self) -> Instant {
        Instant::from_micros(self.micros.load(Ordering::Relaxed))
    }

    fn wake_sender(&self) {
        self.sender.store(true, Ordering::Relaxed);
    }

    /// Small files fit, and larger ones have conflicts.
    fn cache(&self) -> Option<Arc<BlockCache>> {
        Some(BlockCache::new(8 * BLOCK_BYTES))
    }

    fn wake_checkpoint(&self) {
        self.checkpoint.store(true, Ordering::Relaxed);
    }
}
