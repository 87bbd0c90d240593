//! Tells the outbox which databases of a node have changed, so that it need not watch thousands of them one by one.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::Notify;

use crate::base::lock;

/// Names in their order, and the same as a set.
type Names = (VecDeque<Arc<str>>, BTreeSet<Arc<str>>);

#[derive(Default)]
pub(crate) struct ChangeQueues {
    queues: Mutex<Vec<Weak<ChangeQueue>>>,
    is_closed: AtomicBool,
}

/// Has each name at most once, so it needs no further limit.
#[derive(Default)]
pub(crate) struct ChangeQueue {
    names: Mutex<Names>,
    changed: Notify,
    pub has_removal: AtomicBool,
}

impl ChangeQueues {
    pub fn watch(&self) -> Arc<ChangeQueue> {
        let queue = Arc::default();
        lock(&self.queues).push(Arc::downgrade(&queue));
        queue
    }

    /// The database has a new commit.
    pub fn on_change(&self, name: &Arc<str>) {
        lock(&self.queues).retain(|queue| queue.upgrade().inspect(|queue| queue.push(name)).is_some());
    }

    pub(super) fn on_removed(&self, name: &Arc<str>) {
        for queue in lock(&self.queues).iter().filter_map(Weak::upgrade) {
            queue.has_removal.store(true, Ordering::SeqCst);
            queue.push(name);
        }
    }

    /// The node has stopped.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        for queue in lock(&self.queues).iter().filter_map(Weak::upgrade) {
            queue.changed.notify_one();
        }
    }

    /// Waits for the next name of `queue`. Returns `None` once the node has stopped.
    pub async fn next(&self, queue: &ChangeQueue) -> Option<Arc<str>> {
        while !self.is_closed.load(Ordering::SeqCst) {
            if let Some(name) = queue.pop() {
                return Some(name);
            }
            queue.changed.notified().await;
        }
        None
    }
}

impl ChangeQueue {
    pub fn push(&self, name: &Arc<str>) {
        let (order, known) = &mut *lock(&self.names);
        if known.insert(Arc::clone(name)) {
            order.push_back(Arc::clone(name));
            self.changed.notify_one();
        }
    }

    fn pop(&self) -> Option<Arc<str>> {
        let (order, known) = &mut *lock(&self.names);
        known.take(&order.pop_front()?)
    }
}
