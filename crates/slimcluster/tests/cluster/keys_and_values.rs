//! Keys and values that all nodes share, and those who watch them.

use std::time::Duration;

use slimcluster::{Change, MemoryNetwork, Watch, WriteError};

use crate::common::{Counter, three, three_patient, within};
use crate::memory_network::alone;

async fn next(watch: &mut Watch) -> String {
    match within("a change", watch.next()).await.unwrap() {
        Change::Put(entry) => format!("{}={}", entry.key, String::from_utf8_lossy(&entry.value)),
        Change::Delete { key, .. } => format!("{key} deleted"),
        Change::Expire { key, .. } => format!("{key} expired"),
        change => format!("{change:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_written_here_and_read_and_watched_there() {
    let nodes = three::<Counter>().await;
    let [one, two, three] = [0, 1, 2].map(|node| nodes.node(node).kv());
    let first = within("a write", one.put("limits/a", "1").put("other", "x").into_future()).await.unwrap();
    assert_eq!(two.get("limits/a").await.unwrap().unwrap().revision, first);
    let keys: Vec<_> = two.list("limits/").await.unwrap().iter().map(|entry| entry.key.to_string()).collect();
    assert_eq!(keys, ["limits/a"]);

    let mut watch = three.watch("limits/");
    assert_eq!(watch.revision(), 0);
    assert_eq!(next(&mut watch).await, "limits/a=1");
    let conflict = one.put("limits/a", "2").if_absent().await.unwrap_err();
    assert_eq!(conflict.to_string(), format!("\"limits/a\" was not written: its revision is {first}"));
    let second = one.put("limits/a", "2").if_revision(first).delete("other").await.unwrap();
    two.put("limits/b", "3").expires_in(Duration::from_secs(1)).await.unwrap();
    two.delete("limits/a").await.unwrap();
    for change in ["limits/a=2", "limits/b=3", "limits/a deleted", "limits/b expired"] {
        assert_eq!(next(&mut watch).await, change);
    }
    assert_eq!(three.get_local("limits/b"), None);

    // The watch continues at another node.
    let mut again = two.watch("limits/").from(second);
    assert_eq!(next(&mut again).await, "limits/b=3");
    assert!(watch.revision() > second);
    within("a stop", nodes.node(2).shutdown()).await;
    assert_eq!(within("the end", watch.next()).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_through_a_lost_hold_is_refused() {
    let nodes = three_patient::<Counter>().await;
    let guard = within("the lock", nodes.node(0).lock("x").acquire()).await.unwrap();
    let kv = guard.kv();
    kv.put("position", "1").await.unwrap();
    guard.release().await.unwrap();
    assert_eq!(kv.put("position", "2").await, Err(WriteError::Lost));

    let (sent, mut tenures) = tokio::sync::mpsc::unbounded_channel();
    for cluster in nodes.nodes() {
        let sent = sent.clone();
        let task = cluster.run_on_leader("writer", move |hold| {
            let sent = sent.clone();
            async move {
                let written = hold.kv().put("leader", "1").await;
                sent.send((hold.kv(), written)).map_err(|_| "the test has ended".into())
            }
        });
        drop(task.unwrap());
    }
    let (old, written) = within("the first leader", tenures.recv()).await.unwrap();
    assert!(written.is_ok(), "{written:?}");
    let leader = nodes.ready().await.unwrap();
    within("a stop", nodes.node(leader).shutdown()).await;
    let (_, written) = within("the next leader", tenures.recv()).await.unwrap();
    assert!(written.is_ok(), "{written:?}");
    assert!(old.put("leader", "2").await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_of_a_process_ends_with_it() {
    let nodes = three::<Counter>().await;
    let cluster = nodes.node(2);
    let kv = nodes.node(0).kv();
    within("a write", cluster.kv().put("services/n3", "up").while_running().into_future()).await.unwrap();
    let mut watch = kv.watch("services/");
    assert_eq!(next(&mut watch).await, "services/n3=up");
    // It lives for longer than the presence of a process that is not renewed.
    assert!(tokio::time::timeout(Duration::from_secs(7), watch.next()).await.is_err());
    within("a stop", cluster.shutdown()).await;
    assert_eq!(next(&mut watch).await, "services/n3 expired");
}

#[tokio::test]
async fn a_write_that_can_never_succeed_is_refused_with_a_sentence() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let kv = cluster.kv();
    for (write, problem) in [
        (kv.put("", "v"), "the key \"\" is refused; give it 1 to 512 bytes"),
        (kv.put("k", vec![0; (1 << 20) + 1]), "1048577 bytes are too many; write at most 1048576 at once"),
        (kv.put("k", "v").delete("k"), "the key \"k\" stands there twice; write it once"),
        (kv.put("k", "v").expires_in(Duration::ZERO), "a key cannot expire in 0ns; give it from a second to 30 days"),
        (
            (0..129).fold(kv.delete("k"), |write, number| write.delete(&number.to_string())),
            "130 keys are too many; write at most 128 at once",
        ),
    ] {
        assert_eq!(write.await, Err(WriteError::Invalid { problem: problem.to_owned() }));
    }
    kv.put(&"k".repeat(512), vec![0; 1 << 20]).await.unwrap();
}

#[tokio::test]
async fn a_watch_that_is_behind_loses_nothing_if_its_future_is_dropped() {
    let mut nodes = three::<Counter>().await;
    let kv = nodes.node(0).kv();
    let first = kv.put("n", "first").await.unwrap();
    let mut watch = kv.watch("n");
    assert_eq!(next(&mut watch).await, "n=first");
    for number in 0..100 {
        kv.put("n", number.to_string()).await.unwrap();
    }
    // Otherwise the leader could answer within the one poll.
    nodes.cut(0).unwrap();
    tokio::select! {
        biased;
        change = watch.next() => panic!("it should wait for the leader: {change:?}"),
        () = std::future::ready(()) => {}
    }
    nodes.heal();
    assert_eq!(next(&mut watch).await, "n=0");
    let again = kv.watch("n").from(first);
    assert_eq!(next(&mut kv.watch("n").from(again.revision())).await, "n=0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_says_that_its_node_has_lost_the_majority() {
    let mut nodes = three::<Counter>().await;
    let kv = nodes.node(0).kv();
    within("a write", kv.put("k", "1").into_future()).await.unwrap();
    let mut old = kv.watch("");
    assert_eq!(next(&mut old).await, "k=1");
    for cluster in nodes.nodes().skip(1) {
        within("a stop", cluster.shutdown()).await;
    }
    let mut new = kv.watch("");
    let told = tokio::join!(next(&mut old), next(&mut new));
    assert!(told.0.starts_with("Stale") && told.1.starts_with("Stale"), "{told:?}");

    nodes.restart(1).await.unwrap();
    nodes.restart(2).await.unwrap();
    within("a write", kv.put("k", "2").into_future()).await.unwrap();
    assert_eq!([next(&mut old).await, next(&mut old).await], ["k=2", "Current"]);
    assert_eq!([next(&mut new).await, next(&mut new).await], ["k=2", "Current"]);
}

#[cfg(unix)]
#[tokio::test]
async fn a_new_watch_does_not_copy_all_keys() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let kv = cluster.kv();
    for first in (0..20_000).step_by(100) {
        (first + 1..first + 100)
            .fold(kv.put(&first.to_string(), "v"), |all, key| all.put(&key.to_string(), "v"))
            .await
            .unwrap();
    }
    let (mut watch, mut count) = (kv.watch(""), 0);
    let runtime = tokio::runtime::Handle::current();
    let kept = tokio::task::spawn_blocking(move || {
        allocation_counter::measure(|| {
            while runtime.block_on(watch.next()).is_some() && watch.revision() == 0 {
                count += 1;
            }
            assert_eq!(count, 19_999, "the last key completes the list");
        })
    });
    let bytes = within("all keys", kept).await.unwrap().bytes_max;
    assert!(bytes < 200_000, "{bytes} bytes at once");
}

#[tokio::test]
async fn a_watch_from_a_revision_of_the_future_begins_anew() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let last = cluster.kv().put("k", "1").await.unwrap();
    let mut watch = cluster.kv().watch("").from(last + 1_000);
    assert_eq!([next(&mut watch).await, next(&mut watch).await], ["Compacted", "k=1"]);
    assert_eq!(watch.revision(), last);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_after_a_compaction_has_no_earlier_value() {
    let nodes = three_patient::<Counter>().await;
    let kv = nodes.node(0).kv();
    let exported = async |node: usize| {
        let pieces = nodes.node(node).export().await.unwrap().into_sections().into_iter().flatten();
        String::from_utf8_lossy(&pieces.flat_map(Result::unwrap).collect::<Vec<u8>>()).into_owned()
    };
    let first = kv.put("stays", "replaced value").put("goes", "deleted value").await.unwrap();
    let last = kv.put("stays", "present value").delete("goes").await.unwrap();
    let mut current = kv.watch("");
    assert_eq!(next(&mut current).await, "stays=present value");
    assert!(exported(1).await.contains("deleted value"));

    assert_eq!(kv.compact().await, Ok(last));
    for node in 0..3 {
        let backup = exported(node).await;
        assert_eq!(
            ["present value", "replaced value", "deleted value"].map(|it| backup.contains(it)),
            [true, false, false]
        );
    }
    let mut behind = kv.watch("").from(first);
    assert_eq!([next(&mut behind).await, next(&mut behind).await], ["Compacted", "stays=present value"]);
    kv.put("new", "1").await.unwrap();
    assert_eq!([next(&mut current).await, next(&mut kv.watch("").from(last)).await], ["new=1"; 2]);
}
