//! The import from a running etcd.

use super::servers::*;
use crate::proto::*;
use crate::{Endpoint, import};

const IMPORT: &str = "/slimcluster.Etcd/Import";

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_etcd_arrive_with_their_revisions_and_leases() {
    let Some((_etcd, source)) = Etcd::start().await else { return };
    let mut test = nodes(3).await;
    for id in [1, 2] {
        source.send(GRANT, LeaseGrantRequest { id, ttl: 900 }).await.unwrap();
    }
    for batch in [0, 1, 255, 1] {
        let put =
            |key| RequestOp::put(PutRequest { lease: i64::from(key % 2), ..put(vec![batch, key], vec![key; 2_000]) });
        source.send(TXN, all_of((0..100).map(put))).await.unwrap();
    }
    let revision = source.send(PUT, put("large", vec![1; 1_572_000])).await.unwrap();
    let mut watch = test[1].watch_all(WatchCreateRequest::default()).await;

    let (from, to, mut shown) = (Endpoint::new(source.address), Endpoint::new(test[0].address), Vec::new());
    let imported = import(&from, &to, |read, total| shown.push((read, total))).await.unwrap();
    assert_eq!((imported.keys, imported.leases, imported.source_revision), (301, 2, revision));
    assert!(imported.revision > revision && shown == [(16, 301), (301, 301)]);
    assert_eq!(watch.next().await.unwrap().compact_revision, imported.revision);
    test.restart(2).await.unwrap();
    assert!(test[2].all().await == source.all().await);
    assert_eq!(test[2].send(REVOKE, LeaseId { id: 1 }).await, Ok(imported.revision + 1));
    assert_eq!(test[2].all().await.len(), 151);

    assert!(import(&from, &to, |_, _| {}).await.unwrap_err().to_string().contains("has keys already"));
    assert!(import(&to, &from, |_, _| {}).await.unwrap_err().to_string().contains("address of an agent"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_import_shows_nothing_and_overwrites_nothing() {
    let test = nodes(1).await;
    let kv = KeyValue { key: "a".into(), create_revision: 2, mod_revision: 2, version: 1, ..KeyValue::default() };
    let step = |kv| ImportRequest { kvs: vec![kv], ..ImportRequest::default() };
    let begin = async || test[0].client.call::<ImportResponse>(IMPORT, step(kv.clone())).await.unwrap().id;
    let finish = |id| test[0].send(IMPORT, ImportRequest { id, revision: 2, ..ImportRequest::default() });
    let (first, second) = (begin().await, begin().await);
    assert_eq!(finish(first).await, refused(Refusal::ImportEnded));
    assert_eq!(test[0].send(IMPORT, step(KeyValue { version: i64::MAX, ..kv })).await, refused(Refusal::Malformed));
    assert_eq!(test[0].all().await, []);
    test[0].send(PUT, put("b", "")).await.unwrap();
    assert_eq!(finish(second).await, refused(Refusal::NotEmpty));
}
