//! Keeps a job on trial apart from all other jobs of its node that were lost before, so that a crash has one suspect.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use slimcluster::NodeId;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use tokio::time::timeout;

/// A job that waits counts as running. So it soon goes back, and perhaps to an idle worker.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The workers of all queues share the trials of their node. A test has several nodes in one process.
static BY_NODE: Mutex<BTreeMap<NodeId, Weak<RwLock<()>>>> = Mutex::new(BTreeMap::new());

/// The right of a job that was lost before to run now.
#[expect(dead_code, reason = "the guards are only held")]
pub(super) enum Permit {
    Alone(OwnedRwLockWriteGuard<()>),
    BesideOthers(OwnedRwLockReadGuard<()>),
}

/// Returns `None` if the job cannot run now.
pub(super) async fn permit(node: NodeId, is_on_trial: bool) -> Option<Permit> {
    let lock = lock_of(node);
    let permit = async {
        if is_on_trial {
            Permit::Alone(lock.write_owned().await)
        } else {
            Permit::BesideOthers(lock.read_owned().await)
        }
    };
    timeout(WAIT_MAX, permit).await.ok()
}

fn lock_of(node: NodeId) -> Arc<RwLock<()>> {
    let mut locks = BY_NODE.lock().unwrap_or_else(PoisonError::into_inner);
    locks.retain(|_, lock| lock.strong_count() > 0);
    locks.get(&node).and_then(Weak::upgrade).unwrap_or_else(|| {
        let lock = Arc::default();
        locks.insert(node, Arc::downgrade(&lock));
        lock
    })
}
