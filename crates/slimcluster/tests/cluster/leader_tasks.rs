//! Tasks that only the leader runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use slimcluster::prelude::*;
use slimcluster::{MemoryNetwork, TaskError};
use slimcluster_harness::eventually;

use crate::common::{Command, Counter, LONG, leader, three, within};
use crate::memory_network::alone;

/// (node, fencing token, whether the task begins or ends)
type Journal = Arc<Mutex<Vec<(String, u64, bool)>>>;

/// The task needs some time to end in order, and a command.
fn run_journaled(counter: &Replicated<Counter>, journal: &Journal) {
    let cluster = counter.cluster();
    let (name, counter, journal) = (cluster.node_name().to_owned(), counter.clone(), Arc::clone(journal));
    let task = cluster.run_on_leader("journal", move |hold| {
        let (name, counter, journal) = (name.clone(), counter.clone(), Arc::clone(&journal));
        async move {
            journal.lock().unwrap().push((name.clone(), hold.fencing_token(), true));
            hold.lost().await;
            tokio::time::sleep(Duration::from_millis(300)).await;
            counter.submit(Command::Add(1)).await?;
            journal.lock().unwrap().push((name, hold.fencing_token(), false));
            Ok(())
        }
    });
    drop(task.unwrap());
}

async fn wait_for(journal: &Journal, count: usize) -> Vec<(String, u64, bool)> {
    eventually(LONG, "the next entry of the journal", async || {
        Some(journal.lock().unwrap().clone()).filter(|entries| entries.len() >= count)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_begins_after_the_task_has_ended() {
    let journal = Journal::default();
    let nodes = three::<Counter>().await;
    nodes.iter().for_each(|node| run_journaled(node, &journal));
    let first = leader(nodes.node(0)).await.name;
    assert_eq!(wait_for(&journal, 1).await[0].0, first);

    let stopping = nodes.nodes().find(|cluster| cluster.node_name() == first).unwrap();
    within("the end", stopping.shutdown()).await;
    let entries = wait_for(&journal, 3).await;
    assert_eq!((&entries[1].0, entries[1].2), (&first, false), "the task ends in order");
    assert!(entries[2].0 != first && entries[2].1 > entries[0].1 && entries[2].2, "{entries:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_fails_begins_again_and_harms_nobody() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let attempts = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&attempts);
    let task = cluster.run_on_leader("flaky", move |_| {
        let attempt = counted.fetch_add(1, Ordering::SeqCst);
        async move {
            match attempt {
                0 => Err("no such file".into()),
                1 => panic!("an index out of bounds"),
                _ => Ok(()),
            }
        }
    });
    let again = cluster.run_on_leader("flaky", |_| async { Ok(()) });
    assert_eq!(again.unwrap_err(), TaskError::InUse { name: "flaky".to_owned() });
    eventually(LONG, "the third attempt", async || attempts.load(Ordering::SeqCst) >= 3).await;
    within("the end", task.unwrap().stop()).await;
    drop(cluster.run_on_leader("flaky", |_| async { Ok(()) }).unwrap());
    assert!(cluster.is_leader());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_node_keeps_its_work() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    leader(&cluster).await;
    let refused = within("the answer", cluster.drain()).await.unwrap_err().to_string();
    assert!(refused.contains("no other voter answers"), "{refused}");
    assert!(leader(&cluster).await.is_self);
}

/// Where each of the tasks runs now.
type Places = Arc<Mutex<BTreeMap<&'static str, String>>>;

async fn wait_for_places(places: &Places, is_right: impl Fn(&BTreeMap<&str, String>) -> bool) {
    eventually(LONG, "the tasks to move", async || is_right(&places.lock().unwrap())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nodes_share_the_tasks() {
    let places = Places::default();
    let nodes = three::<Counter>().await;
    for cluster in nodes.nodes() {
        for task in ["north", "south", "west"] {
            let (name, places) = (cluster.node_name().to_owned(), Arc::clone(&places));
            let running = cluster.run_on_one(task, move |hold| {
                let (name, places) = (name.clone(), Arc::clone(&places));
                async move {
                    assert_eq!(places.lock().unwrap().insert(task, name), None, "{task} runs on two nodes");
                    hold.lost().await;
                    places.lock().unwrap().remove(task);
                    Ok(())
                }
            });
            drop(running.unwrap());
        }
    }
    let nodes_of = |places: &BTreeMap<&str, String>| places.values().cloned().collect::<BTreeSet<_>>();
    wait_for_places(&places, |places| places.len() == 3 && nodes_of(places).len() == 3).await;

    let (drained, stopping) = (nodes.node(0), nodes.node(1));
    within("the end of its work", drained.drain()).await.unwrap();
    wait_for_places(&places, |places| places.len() == 3 && nodes_of(places).len() == 2).await;
    within("the end", stopping.shutdown()).await;
    wait_for_places(&places, |places| places.len() == 3 && nodes_of(places).len() == 1).await;
}
