//! Frees the jobs of workers that have died.
//!
//! Each worker holds a lock of its own, and runs jobs only under it. The *keeper* waits for all these locks. When it
//! gets one, that worker has certainly stopped, so the keeper retires it. One copy at a time is the keeper, so that the
//! number of waiters grows only with the workers. Without a worker, no copy asks for a lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::QueueError;
use crate::home::{Boxed, Home};
use crate::state::{Backlogs, Command, WorkerId};

/// The pause after a request that the cluster has refused.
const PAUSE: Duration = Duration::from_millis(250);

/// Runs until the node has stopped.
pub(crate) async fn keep(home: Arc<dyn Home>, lock: String) {
    let lock = home.cluster().lock(lock);
    let keeping = async {
        loop {
            until_workers(&*home, true).await;
            let as_keeper = async {
                if let Ok(guard) = lock.acquire().await {
                    let _ = guard.run(watch_workers(&home)).await;
                }
                sleep(PAUSE).await;
            };
            tokio::select! {
                () = as_keeper => {}
                () = until_workers(&*home, false) => {}
            }
        }
    };
    tokio::select! {
        () = keeping => {}
        () = home.cluster().stopped() => {}
    }
}

async fn until_workers(home: &dyn Home, must_exist: bool) {
    loop {
        let (workers, changed) = workers(home).await;
        if workers.is_empty() != must_exist {
            return;
        }
        changed.await;
    }
}

async fn watch_workers(home: &Arc<dyn Home>) {
    // Dropping a set ends its task.
    let mut watched: BTreeMap<WorkerId, JoinSet<()>> = BTreeMap::new();
    loop {
        let (workers, changed) = workers(&**home).await;
        watched.retain(|worker, _| workers.contains_key(worker));
        for (worker, queue) in workers {
            watched.entry(worker).or_insert_with(|| JoinSet::from_iter([retire(Arc::clone(home), queue, worker)]));
        }
        changed.await;
    }
}

async fn retire(home: Arc<dyn Home>, queue: String, worker: WorkerId) {
    // No worker takes its lock twice, so the guard is not needed.
    while home.cluster().lock(worker.lock()).acquire().await.is_err() {
        sleep(PAUSE).await;
    }
    while free_jobs(&*home, &queue, worker).await.is_err() {
        sleep(PAUSE).await;
    }
}

async fn free_jobs(home: &(dyn Home + 'static), queue: &str, worker: WorkerId) -> Result<(), QueueError> {
    let verdicts = home.read(|queues| queues.get(queue).map(|queue| queue.verdicts_after_death(worker))).await?;
    for command in verdicts.into_iter().flatten().chain([Command::Retire(worker)]) {
        home.submit(queue, command, None).await?;
    }
    Ok(())
}

/// The workers with the names of their queues, and a future that ends when they have changed.
async fn workers(home: &dyn Home) -> (BTreeMap<WorkerId, String>, Boxed<'static, ()>) {
    loop {
        let mut workers = BTreeMap::new();
        let mut look = |queues: &dyn Backlogs| {
            for (name, queue) in queues.all() {
                workers.extend(queue.workers().map(|worker| (worker, name.to_owned())));
            }
            true
        };
        match home.read_and_subscribe(&mut look).await {
            Ok(changed) => return (workers, changed),
            Err(_) => sleep(PAUSE).await,
        }
    }
}
