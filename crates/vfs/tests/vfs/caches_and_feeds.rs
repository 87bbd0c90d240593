//! Caches and feeds follow the commits of all copies.

use std::future::ready;

use futures_util::{FutureExt as _, StreamExt as _};
use slimcluster_vfs::Cache;
use tokio::time::timeout;

use super::*;

async fn cached(cache: &Cache<u8, i64>, key: u8) -> Option<i64> {
    cache.get(key, ready(Err(()))).await.ok()
}

#[tokio::test]
async fn a_cache_never_hides_a_commit_and_keeps_its_bound() {
    let mut copies = copies(3).await;
    let (cache, reader) = (copies[0].cache(2), connect(&copies[0]));
    let load = async || Ok::<_, ()>(count(&reader));
    for rows in 1..=9 {
        run(&connect(&copies[rows as usize % 3]), &fill(1));
        assert_eq!((cache.get(0, load()).await, cached(&cache, 0).await), (Ok(rows), Some(rows)));
    }
    let overtaken = async {
        let old = load().await;
        run(&connect(&copies[1]), &fill(1));
        assert_eq!(cached(&cache, 0).await, None);
        old
    };
    assert_eq!((cache.get(1, overtaken).await, cached(&cache, 1).await), (Ok(9), None));

    for key in 0..3 {
        cache.get(key, load()).await.unwrap();
    }
    assert_eq!((cached(&cache, 0).await, cached(&cache, 2).await), (None, Some(10)));
    copies.cut(0).unwrap();
    assert_eq!(cached(&cache, 2).await, None);
}

#[tokio::test]
async fn a_feed_gives_each_row_of_each_copy_once_and_ends_with_the_node() {
    let copies = copies(2).await;
    run(&connect(&copies[0]), &fill(5));
    let reader = connect(&copies[0].local());
    let mut feed = copies[0].feed(2, move |after| {
        let mut query = reader.prepare("SELECT rowid FROM t WHERE rowid >= ? LIMIT 3").unwrap();
        ready(query.query_map([after], |row| Ok((row.get(0)?, ()))).unwrap().collect::<Result<_, _>>())
    });
    for id in 3..10 {
        if id > 5 {
            assert!(feed.next().now_or_never().is_none());
            run(&connect(&copies[id as usize % 2]), &fill(1));
        }
        assert_eq!(timeout(HANG, feed.next()).await.unwrap().unwrap().unwrap(), (id, ()));
    }
    let failing = copies[0].feed::<(), _, _>(0, |_| ready(Err("no table")));
    assert_eq!(failing.collect::<Vec<_>>().await, [Err("no table")]);
    copies.node(0).shutdown().await;
    assert!(feed.next().await.is_none());
}

#[tokio::test]
async fn a_feed_ends_when_its_node_is_cut_off() {
    let mut copies = copies(2).await;
    let mut feed = copies[0].feed::<(), (), _>(0, |_| ready(Ok(Vec::new())));
    copies.cut(0).unwrap();
    assert_eq!(timeout(HANG, feed.next()).await, Ok(None));
}
