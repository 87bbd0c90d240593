//! Clients of nodes that crash, stop or are cut off.

use std::time::Duration;

use super::servers::*;
use crate::proto::*;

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
