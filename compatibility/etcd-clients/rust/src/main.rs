//! Uses keys, a watch, leases, a lock and an election of `etcd-client` across a kill of the leader.
//!
//! The arguments are the endpoints of the leader and of two followers. The crate does not resume a stream at another
//! node, so the calls that span the kill go to the followers.

use etcd_client::{
    Client, Compare, CompareOp, EventType, GetOptions, LeaderResponse, LockOptions, ProclaimOptions, PutOptions,
    ResignOptions, Txn, TxnOp, WatchOptions, WatchStream,
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Result<()> {
    let (mut leader, mut a, mut b) = (connect(1).await?, connect(2).await?, connect(3).await?);
    let lease_a = leader.lease_grant(TTL, None).await?.id();
    let lease_b = leader.lease_grant(TTL, None).await?.id();
    let put = leader.put("keys/plain", "1", None).await?;
    let start = put.header().ok_or("no header")?.revision();
    let from_start = Some(WatchOptions::new().with_prefix().with_start_revision(start));
    let mut watch = b.watch("keys/", from_start.clone()).await?;
    a.put("keys/leased", "2", Some(PutOptions::new().with_lease(lease_a))).await?;
    let (mut keeper, mut renewals) = a.lease_keep_alive(lease_a).await?;

    // Client a gets the lock and the office at the node that will be killed. Client b waits for both.
    let lock = leader.lock("queues/lock", Some(LockOptions::new().with_lease(lease_a))).await?;
    let office = leader.campaign("queues/office", "a", lease_a).await?.take_leader().ok_or("no leader key")?;
    let mut observer = b.observe("queues/office").await?;
    assert_eq!(winner(observer.message().await?)?, "a");
    let (mut locker, mut candidate) = (b.clone(), b.clone());
    let with_lease_b = Some(LockOptions::new().with_lease(lease_b));
    let next_lock = tokio::spawn(async move { locker.lock("queues/lock", with_lease_b).await });
    let next_office = tokio::spawn(async move { candidate.campaign("queues/office", "b", lease_b).await });
    take(&mut b.watch("queues/", from_start.clone()).await?, 4).await?;

    request("kill")?;
    let swap = Txn::new().when([Compare::mod_revision("keys/plain", CompareOp::Equal, start)]);
    let swap = swap.and_then([TxnOp::put("keys/plain", "3", None)]);
    assert!(a.txn(swap.clone()).await?.succeeded());
    assert!(!b.txn(swap).await?.succeeded());
    keeper.keep_alive().await?;
    assert_eq!(renewals.message().await?.ok_or("the renewals ended")?.ttl(), TTL);

    assert!(!next_lock.is_finished(), "the wait for a held lock ended: {:?}", next_lock.await);
    a.unlock(lock.key()).await?;
    let next_lock = next_lock.await??;

    a.proclaim("still a", Some(ProclaimOptions::new().with_leader(office.clone()))).await?;
    assert_eq!(winner(observer.message().await?)?, "still a");
    assert!(!next_office.is_finished(), "the campaign for a held office ended: {:?}", next_office.await);
    a.resign(Some(ResignOptions::new().with_leader(office.clone()))).await?;
    next_office.await??;
    assert_eq!(winner(observer.message().await?)?, "b");
    let refusal = a.proclaim("late", Some(ProclaimOptions::new().with_leader(office))).await.expect_err("resigned");
    assert!(refusal.to_string().contains("election: not leader"), "{refusal}");
    a.lease_revoke(lease_a).await?;

    request("restart")?;
    let mut restarted = connect(1).await?;
    assert_eq!(restarted.get(next_lock.key(), None).await?.kvs()[0].lease(), lease_b);
    assert_eq!(winner(Some(restarted.leader("queues/office").await?))?, "b");
    assert_eq!(restarted.lease_time_to_live(lease_a, None).await?.ttl(), -1);
    assert_eq!(restarted.delete("keys/plain", None).await?.deleted(), 1);
    let old = restarted.get("keys/plain", Some(GetOptions::new().with_revision(start))).await?;
    assert_eq!(old.kvs()[0].value(), b"1");
    let history = ["keys/plain=1", "keys/leased=2", "keys/plain=3", "keys/leased deleted", "keys/plain deleted"];
    assert_eq!(take(&mut watch, history.len()).await?, history);
    assert_eq!(take(&mut restarted.watch("keys/", from_start).await?, history.len()).await?, history);
    Ok(())
}

async fn connect(argument: usize) -> Result<Client> {
    let endpoint = std::env::args().nth(argument).ok_or("usage: etcd-client-check LEADER FOLLOWER FOLLOWER")?;
    Ok(Client::connect([endpoint], None).await?)
}

/// Asks `test_rust.py` for an action, and waits until it is done.
fn request(action: &str) -> Result<()> {
    println!("{action}");
    std::io::stdin().lines().next().ok_or("the test ended")??;
    Ok(())
}

fn winner(response: Option<LeaderResponse>) -> Result<String> {
    Ok(response.ok_or("the observation ended")?.kv().ok_or("no winner")?.value_str()?.to_owned())
}

async fn take(watch: &mut WatchStream, count: usize) -> Result<Vec<String>> {
    let mut events = Vec::new();
    while events.len() < count {
        for event in watch.message().await?.ok_or("the watch ended")?.events() {
            let pair = event.kv().ok_or("an event without a key")?;
            events.push(match event.event_type() {
                EventType::Put => format!("{}={}", pair.key_str()?, pair.value_str()?),
                EventType::Delete => format!("{} deleted", pair.key_str()?),
            });
        }
    }
    Ok(events)
}

/// In seconds. No lease expires during the test.
const TTL: i64 = 600;
