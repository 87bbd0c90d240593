//! Locks and semaphores that all nodes share.

use std::time::{Duration, Instant};

use slimcluster::prelude::*;
use slimcluster::{LockError, MemoryNetwork};

use crate::common::{Counter, three, within};
use crate::memory_network::alone;

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_goes_from_one_caller_to_the_next_and_never_to_two() {
    let nodes = three::<Counter>().await;
    let locks: Vec<_> = nodes.nodes().map(|cluster| cluster.lock("invoices")).collect();
    let first = within("the lock", locks[0].acquire()).await.unwrap();
    assert!(first.is_held());
    assert!(locks[1].try_acquire().await.unwrap().is_none(), "it is busy");
    let holders = locks[2].holders().await.unwrap();
    assert_eq!((holders.len(), &*holders[0].node_name, holders[0].fencing_token), (1, "n0", first.fencing_token()));

    let waiting = locks[1].clone();
    let second = tokio::spawn(async move { waiting.acquire().await.unwrap() });
    // This caller gives up, so it never gets the lock.
    assert!(tokio::time::timeout(Duration::from_millis(200), locks[2].acquire()).await.is_err());
    assert!(!second.is_finished());
    let (hold, token) = ((*first).clone(), first.fencing_token());
    drop(first);
    assert!(!hold.is_held(), "a clone of the hold ends with the guard");
    let second = within("the second caller", second).await.unwrap();
    assert!(second.fencing_token() > token);
    within("the release", second.release()).await.unwrap();
    assert!(locks[2].try_acquire().await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_gives_its_locks_to_the_others_at_once() {
    let nodes = three::<Counter>().await;
    let cluster = nodes.node(0);
    let guard = within("the lock", cluster.lock("x").acquire()).await.unwrap();
    let (tidied, tidy) = tokio::sync::oneshot::channel();
    tokio::spawn(async move {
        guard.lost().await;
        // The application still has some time, and the lock, to end in order.
        tokio::time::sleep(Duration::from_millis(300)).await;
        tidied.send(()).unwrap();
        drop(guard);
    });
    let next = nodes.node(1).lock("x");
    let next = tokio::spawn(async move { next.acquire().await.map(|_| tidy) });
    within("the end", cluster.shutdown()).await;
    let mut tidy = within("the next caller", next).await.unwrap().unwrap();
    assert!(tidy.try_recv().is_ok());
    assert!(matches!(cluster.lock("x").acquire().await, Err(LockError::Refused(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_locks_of_a_crashed_process_are_free_once_it_is_back() {
    let (network, data) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let start = async || alone(&network).storage(Wal::at(data.path())).start().await.unwrap();
    let cluster = start().await;
    let lock = cluster.semaphore("gpu", 2);
    let guards = [lock.acquire().await.unwrap(), lock.acquire().await.unwrap()];
    assert!(lock.try_acquire().await.unwrap().is_none(), "all permits are in use");
    within("a crash", cluster.abort()).await;
    assert!(!guards[0].is_held());

    let cluster = start().await;
    let began = Instant::now();
    let next = within("the lock", cluster.semaphore("gpu", 1).acquire()).await.unwrap();
    assert!(next.fencing_token() > guards[1].fencing_token());
    assert!(began.elapsed() < Duration::from_secs(4), "nobody waits until the presence of the old process expires");
}

#[tokio::test]
async fn a_lock_that_cannot_exist_is_refused_with_a_sentence() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let refused = cluster.lock("").acquire().await.unwrap_err();
    assert_eq!(refused.to_string(), "the lock name \"\" is refused: give it 1 to 512 bytes");
    assert!(matches!(cluster.semaphore("gpu", 0).acquire().await, Err(LockError::NoPermits { .. })));
}

async fn time_until_free(cluster: &Cluster, name: &str) -> Duration {
    let began = Instant::now();
    let _guard = within("the lock", cluster.lock(name).acquire()).await.unwrap();
    began.elapsed()
}

/// The stop takes the lock away after 3 s. Then it must be free at once.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_that_a_stopping_process_does_not_drop_is_free_after_the_stop() {
    let nodes = three::<Counter>().await;
    let cluster = nodes.node(2);
    let guard = within("the lock", cluster.lock("x").acquire()).await.unwrap();
    let began = Instant::now();
    within("the end", cluster.shutdown()).await;
    let stopped = began.elapsed();
    assert!(!guard.is_held());
    let free = time_until_free(nodes.node(0), "x").await;
    assert!(free < Duration::from_secs(1), "stopped after {stopped:?}, and free {free:?} later");
}

/// The caller waits for the answer while the node stops.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_that_was_wanted_during_the_stop_is_free_after_it() {
    let nodes = three::<Counter>().await;
    let cluster = nodes.node(2);
    drop(within("the lock", cluster.lock("warm").acquire()).await.unwrap());
    tokio::time::sleep(Duration::from_millis(300)).await;
    // Without another holder, the caller could get the lock before the stop begins.
    let guard = within("the lock", nodes.node(1).lock("x").acquire()).await.unwrap();
    let lock = cluster.lock("x");
    let (acquired, ()) = tokio::join!(lock.acquire(), cluster.shutdown());
    assert!(acquired.is_err());
    drop(guard);
    let free = time_until_free(nodes.node(0), "x").await;
    assert!(free < Duration::from_secs(1), "free {free:?} after the stop");
}
