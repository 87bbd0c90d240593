//! Detects dead workers, and gives their jobs back to the queue.
//!
//! Each worker holds a cluster lock of its own, and runs jobs only while it has that lock. The *rescuer* tries to
//! acquire the locks of all workers. When it gets one, that worker has certainly stopped, so the rescuer submits
//! `Command::Retire` for it.
//!
//! A further lock elects one node as the rescuer. Otherwise every node would wait for every worker's lock. While there
//! is no worker, no node requests any lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::QueueError;
use crate::state::{Backlogs, Command, WorkerId};
use crate::store::{BoxFuture, QueueStore};

/// The pause after a request that the cluster has refused.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Competes for the rescuer's `lock` while workers exist. Runs until the node has stopped.
pub(crate) async fn run(store: Arc<dyn QueueStore>, lock: String) {
    let lock = store.cluster().lock(lock);
    let rescuing = async {
        loop {
            // Wait until a worker exists. Then act as the rescuer, or wait for that role, until no worker is left.
            wait_for_workers(&*store, true).await;
            let as_rescuer = async {
                if let Ok(guard) = lock.acquire().await {
                    // `run` ends when the lock is lost.
                    let _ = guard.run(watch_workers(&store)).await;
                }
                sleep(RETRY_PAUSE).await;
            };
            tokio::select! {
                () = as_rescuer => {}
                () = wait_for_workers(&*store, false) => {}
            }
        }
    };
    tokio::select! {
        () = rescuing => {}
        () = store.cluster().stopped() => {}
    }
}

/// Waits until there is a worker if `must_exist`, and until there is none otherwise.
async fn wait_for_workers(store: &dyn QueueStore, must_exist: bool) {
    loop {
        let (workers, changed) = workers(store).await;
        if workers.is_empty() != must_exist {
            return;
        }
        changed.await;
    }
}

/// Keeps one [`retire`] task running for each worker.
async fn watch_workers(store: &Arc<dyn QueueStore>) {
    // Each `JoinSet` has one task, and aborts it when it is dropped.
    let mut watched: BTreeMap<WorkerId, JoinSet<()>> = BTreeMap::new();
    loop {
        let (workers, changed) = workers(&**store).await;
        watched.retain(|worker, _| workers.contains_key(worker));
        for (worker, queue) in workers {
            watched.entry(worker).or_insert_with(|| JoinSet::from_iter([retire(Arc::clone(store), queue, worker)]));
        }
        changed.await;
    }
}

/// Waits until the worker has lost or released its lock, and then frees its jobs.
async fn retire(store: Arc<dyn QueueStore>, queue: String, worker: WorkerId) {
    // The guard is dropped at once. A worker never takes the same lock twice, so it cannot come back.
    while store.cluster().lock(worker.lock()).acquire().await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
    while free_jobs(&*store, &queue, worker).await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
}

/// Submits the *verdicts*, and then retires the worker. A verdict concerns a job that an earlier crash has interrupted,
/// too: the job becomes a suspected poison job, or is dead if it was one already (`state/suspects.rs`).
async fn free_jobs(store: &(dyn QueueStore + 'static), queue: &str, worker: WorkerId) -> Result<(), QueueError> {
    let verdicts = store.read(|queues| queues.get(queue).map(|queue| queue.verdicts_after_death(worker))).await?;
    for command in verdicts.into_iter().flatten().chain([Command::Retire(worker)]) {
        // No hold fences the command (`None`). The worker never returns, so even a former rescuer may say so.
        store.submit(queue, command, None).await?;
    }
    Ok(())
}

/// The workers with the names of their queues, and a future that ends when they have changed.
async fn workers(store: &dyn QueueStore) -> (BTreeMap<WorkerId, String>, BoxFuture<'static, ()>) {
    loop {
        let mut workers = BTreeMap::new();
        // The closure's result is not used: `read_and_subscribe` reads only once.
        let mut visit = |queues: &dyn Backlogs| {
            for (name, queue) in queues.all() {
                workers.extend(queue.workers().map(|worker| (worker, name.to_owned())));
            }
            true
        };
        match store.read_and_subscribe(&mut visit).await {
            Ok(changed) => return (workers, changed),
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}
