//! Frees the jobs of workers that have died.
//!
//! Each worker holds a lock of its own, and runs jobs only under it. The *rescuer* waits for all these locks. When it
//! gets one, that worker has certainly stopped, so the rescuer retires it. One node at a time is the rescuer, so that
//! the number of waiters grows only with the workers. Without a worker, no node asks for a lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::QueueError;
use crate::state::{Backlogs, Command, WorkerId};
use crate::store::{Boxed, QueueStore};

/// The pause after a request that the cluster has refused.
const PAUSE: Duration = Duration::from_millis(250);

/// Runs until the node has stopped.
pub(crate) async fn run(store: Arc<dyn QueueStore>, lock: String) {
    let lock = store.cluster().lock(lock);
    let rescuing = async {
        loop {
            until_workers(&*store, true).await;
            let as_rescuer = async {
                if let Ok(guard) = lock.acquire().await {
                    let _ = guard.run(watch_workers(&store)).await;
                }
                sleep(PAUSE).await;
            };
            tokio::select! {
                () = as_rescuer => {}
                () = until_workers(&*store, false) => {}
            }
        }
    };
    tokio::select! {
        () = rescuing => {}
        () = store.cluster().stopped() => {}
    }
}

async fn until_workers(store: &dyn QueueStore, must_exist: bool) {
    loop {
        let (workers, changed) = workers(store).await;
        if workers.is_empty() != must_exist {
            return;
        }
        changed.await;
    }
}

async fn watch_workers(store: &Arc<dyn QueueStore>) {
    // Dropping a set ends its task.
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

async fn retire(store: Arc<dyn QueueStore>, queue: String, worker: WorkerId) {
    // No worker takes its lock twice, so the guard is not needed.
    while store.cluster().lock(worker.lock()).acquire().await.is_err() {
        sleep(PAUSE).await;
    }
    while free_jobs(&*store, &queue, worker).await.is_err() {
        sleep(PAUSE).await;
    }
}

async fn free_jobs(store: &(dyn QueueStore + 'static), queue: &str, worker: WorkerId) -> Result<(), QueueError> {
    let verdicts = store.read(|queues| queues.get(queue).map(|queue| queue.verdicts_after_death(worker))).await?;
    for command in verdicts.into_iter().flatten().chain([Command::Retire(worker)]) {
        store.submit(queue, command, None).await?;
    }
    Ok(())
}

/// The workers with the names of their queues, and a future that ends when they have changed.
async fn workers(store: &dyn QueueStore) -> (BTreeMap<WorkerId, String>, Boxed<'static, ()>) {
    loop {
        let mut workers = BTreeMap::new();
        let mut look = |queues: &dyn Backlogs| {
            for (name, queue) in queues.all() {
                workers.extend(queue.workers().map(|worker| (worker, name.to_owned())));
            }
            true
        };
        match store.read_and_subscribe(&mut look).await {
            Ok(changed) => return (workers, changed),
            Err(_) => sleep(PAUSE).await,
        }
    }
}
