//! A background task that warns in the node's health when the queues come near a limit: the number of queues, their
//! total size, and the size and the workers of one queue.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use slimcluster::internal::LimitWarning;
use tokio::time::timeout;

use crate::limits::{ALL_BYTES_MAX, QUEUE_BYTES_DEFAULT, QUEUES_MAX, WORKERS_MAX};
use crate::state::Backlogs;
use crate::store::QueueStore;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The size limits that this process has set with `with_bytes_max`. The replicated state does not know them, because
/// each push carries its own limit.
#[derive(Default)]
pub(crate) struct SizeLimits {
    by_queue: Mutex<BTreeMap<Arc<str>, u64>>,
    /// The limit from `Queues::with_bytes_max`, for the queues that are not in `by_queue`.
    of_others: OnceLock<u64>,
}

impl SizeLimits {
    /// Only the first call has an effect.
    pub fn set_default(&self, bytes_max: u64) {
        self.of_others.get_or_init(|| bytes_max);
    }

    pub fn set(&self, queue: &Arc<str>, bytes_max: u64) {
        let mut sizes = self.lock();
        // The map is bounded, because a program may create handles for any number of names.
        if sizes.insert(Arc::clone(queue), bytes_max).is_none() && sizes.len() > 2 * QUEUES_MAX {
            sizes.pop_first();
        }
    }

    fn of(&self, queue: &str) -> u64 {
        self.lock().get(queue).or(self.of_others.get()).copied().unwrap_or(QUEUE_BYTES_DEFAULT)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, u64>> {
        self.by_queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs until the node has stopped. The limits for all queues together apply only to this crate's own state machine.
pub(crate) async fn run(store: Arc<dyn QueueStore>, sizes: Arc<SizeLimits>, has_own_machine: bool) {
    let cluster = store.cluster();
    // Each warning shows a health problem while the last `update` has reported a value near its limit.
    let [mut queue_count, mut all_bytes, mut bytes, mut workers] = <[LimitWarning; 4]>::default();
    // The timeout is the pause between two rounds. The loop ends when `stopped` completes first.
    while timeout(POLL_INTERVAL, cluster.stopped()).await.is_err() {
        // A node that cannot read its state keeps the last warnings. The closure must return a `bool`, which only
        // `wait_for` uses.
        let _ = store.read_local(&mut |queues: &dyn Backlogs| {
            let all = queues.all();
            if has_own_machine {
                queue_count.update(cluster, "queues", all.len() as u64, QUEUES_MAX as u64);
                all_bytes.update(
                    cluster,
                    "bytes of all queues",
                    all.iter().map(|(_, it)| it.bytes()).sum(),
                    ALL_BYTES_MAX,
                );
            }
            // Only the fullest queue is named, so that the list of problems stays short. The fill level is rounded down
            // to tenths.
            let filled = all.iter().map(|(name, queue)| (*name, queue.bytes(), sizes.of(name)));
            let (name, used, limit) =
                filled.max_by_key(|(_, used, limit)| used * 10 / limit.max(&1)).unwrap_or_default();
            bytes.update(cluster, format_args!("bytes of the queue {name:?}"), used, limit);
            let (used, name) =
                all.iter().map(|(name, queue)| (queue.workers().count(), *name)).max().unwrap_or_default();
            workers.update(cluster, format_args!("workers of the queue {name:?}"), used as u64, WORKERS_MAX as u64);
            true
        });
    }
}
