//! A cluster with a key, attacked from outside. The nodes are processes. The attacker has standard sockets, and a
//! recording of everything that passes between the cluster ports. It does not have the key.

mod attack;
mod nodes;
mod relay;

use std::time::{Duration, Instant};

use attack::Flood;
use nodes::{NAMES, Nodes, SECRET};
use slimcluster_harness::ran_in_own_process;
use slimcluster_seal::OPENING_BYTES;

const KEY: &str = "5e0cd1a72c3f4b6a8897f0e1d2c3b4a5968778695a4b3c2d1e0f112233445566";
/// How long the flood lasts.
const FLOOD: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_recording_shows_no_command_and_no_name() {
    // Without a key, the same recording shows both. So the search works.
    for (key, is_readable) in [(None, true), (Some(KEY), false)] {
        let nodes = Nodes::start(key).await;
        nodes.say().await.unwrap();
        nodes.until("three members alive", |view| view.alive() == 3).await;
        let tape = nodes.tape.lock().unwrap();
        for text in [SECRET, NAMES[0], NAMES[1], NAMES[2]] {
            assert_eq!(tape.shows(text), is_readable, "{text}, with the key {key:?}");
        }
    }
}

#[tokio::test]
async fn a_sender_without_the_key_gets_no_answer() {
    let nodes = Nodes::start(Some(KEY)).await;
    nodes.say().await.unwrap();
    let (datagrams, streams) = nodes.recording().await;
    for (node, port) in nodes.ports.iter().enumerate() {
        let port = port.node;
        assert_eq!(attack::answer_to_datagrams(port, attack::forged_datagrams()).await, 0);
        let recorded: Vec<_> = datagrams.iter().filter(|(to, _)| *to == node).map(|(_, bytes)| bytes.clone()).collect();
        assert_eq!(
            attack::answer_to_datagrams(port, recorded.iter().map(|bytes| attack::damaged(bytes)).collect()).await,
            0
        );
        assert_eq!(attack::answer_to_datagrams(port, recorded).await, 0);
        for opening in attack::forged_openings() {
            assert_eq!(attack::answer_to_stream(port, &opening).await, 0, "{opening:?}");
        }
        // The node cannot know yet that the handshake is a recording. Its answer has 48 bytes.
        let is_link = |(to, bytes): &&(usize, Vec<u8>)| *to == node && bytes.len() > OPENING_BYTES;
        let (_, recorded) = streams.iter().find(is_link).expect("others dial each node");
        assert_eq!(attack::answer_to_recording(port, recorded).await, 48);
        assert_eq!(attack::answer_to_recording(port, &attack::damaged(recorded)).await, 48);
    }
    nodes.say().await.unwrap();
    assert_eq!(attack::answer_to_stream(nodes.ports[0].node, b"").await, 0);
    nodes
        .until_refused(&[
            "refused: not sealed",
            "refused: sealed with an unknown key",
            "refused: forged or damaged",
            "refused: repeated",
            "a link on which the peer did not prove itself in time",
        ])
        .await;
}

#[tokio::test]
#[cfg_attr(
    windows,
    ignore = "LEFT OUT: needs Unix, because Wine serves all sockets on one thread, which a flood starves"
)]
async fn a_flood_deposes_no_leader_and_keeps_no_member_out() {
    if ran_in_own_process() {
        return;
    }
    // The other half of the descriptors is for the flood.
    let silent_count = slimcluster_harness::limit_descriptors(2_048) as usize / 2;
    let mut nodes = Nodes::start(Some(KEY)).await;
    nodes.say().await.unwrap();
    let before = nodes.until("a leader", |view| view.leader.is_some()).await;
    let targets: Vec<u16> = nodes.ports.iter().map(|ports| ports.node).collect();
    let (recorded, _) = nodes.recording().await;
    let silent = attack::silent_links(targets[0], silent_count).await;
    let (began, flood) = (Instant::now(), Flood::start(targets, recorded));
    let (mut said, mut slowest) = (0, Duration::ZERO);
    // The new member joins during the flood, however slow the machine is.
    while began.elapsed() < FLOOD || said <= 10 {
        let asked = Instant::now();
        nodes.say().await.unwrap();
        (said, slowest) = (said + 1, slowest.max(asked.elapsed()));
        if said == 10 {
            nodes.add(Some(KEY)).await;
        }
    }
    let sent = flood.stop();
    println!("{said} commands, the slowest in {slowest:?}, during {sent:?}");
    assert_eq!(sent.answered_bytes, 0);
    let after = nodes.until("the new member", |view| view.alive() == 4 && view.leader.is_some()).await;
    assert_eq!((after.term, after.leader), (before.term, before.leader));
    drop(silent);
}

/// The other tests start this program again with only this test, which then runs as a node.
#[tokio::test]
async fn node() {
    nodes::run_if_told().await;
}
