//! Clients of nodes that crash, stop or are cut off.

use std::time::Duration;

use slimcluster::MessagePack;

use super::servers::*;
use crate::attach_when_used;
use crate::proto::*;
use crate::store::{Command, Store};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_sends_its_watchers_away_and_serves_only_stale_reads() {
    let mut test = nodes(3).await;
    let leader = test.ready().await.unwrap();
    let (cut, other) = (test[leader].clone(), test[(leader + 1) % 3].clone());
    let mut watch = cut.watch_all(WatchCreateRequest::default()).await;
    test.cut(leader).unwrap();
    assert_eq!(other.send(PUT, put("a", "")).await, Ok(2));
    assert_eq!(watch.next().await.unwrap_err().message(), "etcdserver: no leader");
    assert_eq!(cut.send(RANGE, RangeRequest { serializable: true, ..everything() }).await, Ok(1));
    let (range, only_compares) = tokio::join!(cut.send(RANGE, everything()), cut.send(TXN, all_of([])));
    assert_eq!([range, only_compares], [refused(Refusal::NoLeader), refused(Refusal::NoLeader)]);
    assert_eq!((cut.post("/health", "").await.0, cut.post("/health?serializable=true", "").await.0), (503, 200));

    test.heal();
    until(async || cut.post("/health", "").await.0 == 200).await;
    let mut watch = cut.watch_all(WatchCreateRequest { start_revision: 2, ..Default::default() }).await;
    assert_eq!(watch.next().await.unwrap().events.len(), 1);
    test.restart(leader).await.unwrap();
    assert_eq!(watch.next().await.unwrap_err().message(), "etcdserver: server stopped");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_survives_the_leader_and_an_expiry_is_one_revision() {
    let mut test = nodes(3).await;
    let leader = test.ready().await.unwrap();
    let port = test[(leader + 1) % 3].clone();
    let LeaseResponse { id, .. } = port.client.call(GRANT, LeaseGrantRequest { id: 0, ttl: 300 }).await.unwrap();
    for key in ["a", "b"] {
        port.send(PUT, PutRequest { lease: id, ..put(key, "") }).await.unwrap();
    }
    test.advance(Duration::from_secs(200)).await.unwrap();
    test[leader].send(KEEP_ALIVE, LeaseId { id }).await.unwrap();
    test.crash(leader).await.unwrap();
    test.advance(Duration::from_secs(200)).await.unwrap();
    assert_eq!(port.all().await.len(), 2);

    let mut watch = port.watch_all(WatchCreateRequest { progress_notify: true, ..Default::default() }).await;
    assert_eq!(watch.next().await.map(|progress| progress.header.unwrap().revision).unwrap(), 3);
    test.advance(Duration::from_secs(101)).await.unwrap();
    assert_eq!((port.all().await, port.send(RANGE, everything()).await), (vec![], Ok(4)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_server_keeps_the_keys() {
    let mut test = nodes_without_servers(2).await;
    let port = Port::at(serve(test.node(0), |builder| builder)).await;
    soon(attach_when_used(test.node(1))).await.unwrap();
    assert_eq!(port.send(PUT, put("a", "")).await, Ok(2));
    test.restart(1).await.unwrap();
    soon(attach_when_used(test.node(1))).await.unwrap();
    test.ready().await.unwrap();
    assert_eq!(port.send(PUT, put("b", "")).await, Ok(3));
}

/// A restore gives the cluster a new id.
#[tokio::test(flavor = "multi_thread")]
async fn the_revisions_jump_once_if_another_cluster_has_written_the_store() {
    let mut test = nodes_without_servers(1).await;
    let store: slimcluster::Replicated<Store> = test.node(0).replicate_with(Store::NAME, MessagePack).await.unwrap();
    store.submit(Command::Open { cluster_id: 1, bytes_max: 1 << 20 }).await.unwrap().unwrap();
    let mut revisions = Vec::new();
    for bytes in [1 << 20, 2 << 20] {
        test.restart(0).await.unwrap();
        let port = Port::at(serve(test.node(0), |builder| builder.bytes_max(bytes))).await;
        revisions.push(port.send(RANGE, everything()).await.unwrap());
        assert_eq!(port.send(RANGE, RangeRequest { revision: 1, ..everything() }).await, refused(Refusal::Compacted));
    }
    assert!(revisions[0] > 1_000_000_000 && revisions[1] == revisions[0], "{revisions:?}");
}
