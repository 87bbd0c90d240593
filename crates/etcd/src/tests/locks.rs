//! Callers that wait for a lock or an election.

use tokio::task::JoinHandle;
use tonic::Status;

use super::servers::*;
use crate::proto::*;

/// Returns once the call has written its key.
async fn campaign(port: &Port, lease: i64) -> JoinHandle<Result<CampaignResponse, Status>> {
    let _ = port.send(GRANT, LeaseGrantRequest { id: lease, ttl: 900 }).await;
    let (client, before) = (port.client.clone(), port.send(RANGE, everything()).await);
    let request = CampaignRequest { name: "x".into(), lease, value: lease.to_string().into() };
    let call = tokio::spawn(async move { client.call("/v3electionpb.Election/Campaign", request).await });
    until(async || port.send(RANGE, everything()).await != before).await;
    call
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_win_in_their_order_unless_they_give_up_or_lose_their_lease() {
    let test = nodes(3).await;
    let leader = campaign(&test[0], 9).await.await.unwrap().unwrap().leader;
    let mut observer: Duplex<_, LeaderResponse> =
        test[1].open("/v3electionpb.Election/Observe", LeaderRequest { name: "x".into() }).await;
    assert_eq!(observer.next().await.unwrap().kv.unwrap().value, "9");
    let (gives_up, expires) = (campaign(&test[1], 8).await, campaign(&test[2], 7).await);
    let (next, last) = (campaign(&test[0], 6).await, campaign(&test[1], 5).await);

    gives_up.abort();
    test[0].send(REVOKE, LeaseId { id: 7 }).await.unwrap();
    assert_eq!(expires.await.unwrap().unwrap_err().message(), "mutex: session is expired");
    until(async || test[0].all().await.len() == 3).await;
    let proclamation = ProclaimRequest { leader: leader.clone(), value: "news".into() };
    test[2].send("/v3electionpb.Election/Proclaim", proclamation).await.unwrap();
    assert!(!next.is_finished());
    test[2].send("/v3electionpb.Election/Resign", ResignRequest { leader }).await.unwrap();
    assert_eq!(next.await.unwrap().unwrap().leader.unwrap().key, "x/6");
    for value in ["news", "6"] {
        assert_eq!(observer.next().await.unwrap().kv.unwrap().value, value);
    }
    assert!(!last.is_finished());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_an_earlier_call_leaves_the_key_of_its_repetition() {
    let test = nodes(1).await;
    campaign(&test[0], 1).await.await.unwrap().unwrap();
    let (earlier, repeated) = (campaign(&test[0], 2).await, campaign(&test[0], 2).await);
    let applied = test.node(0).status().applied_index;
    earlier.abort();
    until(async || test.node(0).status().applied_index > applied).await;
    test[0].send(REVOKE, LeaseId { id: 1 }).await.unwrap();
    assert_eq!(repeated.await.unwrap().unwrap().leader.unwrap().rev, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_gives_up_while_its_node_is_cut_off_loses_its_place_afterwards() {
    let mut test = nodes(3).await;
    let leader = test.ready().await.unwrap();
    let cut = (leader + 1) % 3;
    campaign(&test[leader], 1).await.await.unwrap().unwrap();
    let waiter = campaign(&test[cut], 2).await;
    // Replies come in order, so the node knows its key after this one.
    test[cut].send(GRANT, LeaseGrantRequest { id: 3, ttl: 900 }).await.unwrap();
    test.cut(cut).unwrap();
    until(async || test.node(cut).leader().is_none()).await;
    waiter.abort();
    // These calls outlast the first attempt to delete the key.
    for _ in 0..2 {
        test[cut].send(REVOKE, LeaseId { id: 3 }).await.unwrap_err();
    }
    test.heal();
    until(async || test[leader].all().await.len() == 1).await;
}
