//! The conformance tests for a [`Transport`](crate::Transport). Each function tests one *promise*, a property that this
//! library relies on, and says why it matters. The numbered rules are in `RULES.md`.
//!
//! `near` and `far` are the endpoints of two nodes. The node that opens a stream *dials*. The functions of `network.rs`
//! make the traffic: `deliver` checks that a datagram arrives, `exchange` returns it with its source, `drain` discards
//! the waiting ones, and `pattern(length, salt)` makes test data. `QUIET` is the time after which nothing is on its way
//! any more.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::{Duration, Instant};

use slimcluster_core::base::random::Random;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::network::{
    QUIET, accept, connect, deliver, drain, exchange, expect_bytes, pattern, receive, write_and_flush,
};
use crate::transport::Stream;

pub use super::network::{Network, run};

/// A node advertises the address that it is bound to, for datagrams and streams (rule 34).
pub async fn a_node_is_reached_at_its_address(network: Network) {
    let (near, far) = network.bind_two().await;
    assert!(near.address.port() != 0 && far.address.port() != 0, "port 0 cannot be dialled");
    assert_ne!(near.address, far.address);
    deliver(&near, &far, b"a datagram").await;
    let (mut dialled, mut accepted) = connect(&near, &far).await;
    write_and_flush(&mut dialled, b"a stream").await;
    expect_bytes(&mut accepted, b"a stream").await;
    let third = network.bind(3).await.expect("node 3 binds");
    let _ = near.datagrams.try_send(b"for the second node", far.address);
    assert!(timeout(QUIET, receive(&third, 2048)).await.is_err(), "a datagram reached another node");
}

/// A datagram is one message with one checksum (rule 35).
pub async fn datagrams_arrive_whole(network: Network) {
    let (near, far) = network.bind_two().await;
    // Nodes send at most 1,232 bytes, and accept at most 1,500.
    for bytes in [1, 2, 44, 512, 1231, 1232, 1500] {
        deliver(&near, &far, &pattern(bytes, bytes as u64)).await;
        drain(&far).await;
    }
}

/// Members may send many datagrams in a short time. Datagrams may be lost, but never merged or altered.
pub async fn a_burst_of_datagrams_is_not_altered(network: Network) {
    let (near, far) = network.bind_two().await;
    let mut random = super::random();
    let sent: Vec<Vec<u8>> = (0..400).map(|salt| pattern(8 + random.below(1200) as usize, salt)).collect();
    let mut count = 0;
    for burst in sent.chunks(20) {
        for datagram in burst {
            let _ = near.datagrams.try_send(datagram, far.address);
        }
        for _ in burst {
            let Ok(received) = timeout(QUIET, receive(&far, 2048)).await else { break };
            let (bytes, _) = received.expect("a datagram can be received");
            assert!(sent.contains(&bytes), "a datagram of {} bytes was never sent", bytes.len());
            count += 1;
        }
    }
    assert!(count > sent.len() / 2, "only {count} of {} datagrams arrived", sent.len());
}

/// The receiver's buffer is longer than the longest datagram that it accepts. So the receiver recognises a datagram
/// that is too long, even if its end was cut off.
pub async fn a_long_datagram_is_cut_to_the_buffer(network: Network) {
    let (near, far) = network.bind_two().await;
    let sent = pattern(1500, 3);
    // The last argument is the size of the receiver's buffer.
    let (received, _) = exchange(&near, &far, far.address, &sent, 100).await;
    assert!(received == sent[..100], "{} other bytes arrived", received.len());
    // The rest must not arrive as another datagram.
    while let Ok(Ok((again, _))) = timeout(QUIET, receive(&far, 2048)).await {
        assert!(again == sent, "a datagram of {} bytes was never sent", again.len());
    }
    deliver(&near, &far, b"next").await;
}

/// A joining node is known only by the source of its first datagram (rule 34).
pub async fn the_source_of_a_datagram_can_be_answered(network: Network) {
    let (near, far) = network.bind_two().await;
    let (_, from) = exchange(&near, &far, far.address, b"ping", 2048).await;
    if !near.address.ip().is_unspecified() {
        assert_eq!(from, near.address);
    }
    let (received, _) = exchange(&far, &near, from, b"ack", 2048).await;
    assert_eq!(received, b"ack");
}

/// Members crash. A probe of a crashed member must not make the sender's socket unusable.
pub async fn a_closed_port_does_not_harm_the_sender(network: Network) {
    let (near, far) = network.bind_two().await;
    // The endpoint is dropped at once, so nothing listens at this address.
    let closed = network.bind(3).await.expect("node 3 binds").address;
    for _ in 0..100 {
        // The call may fail, and the datagram may be lost. Both are allowed.
        let _ = near.datagrams.try_send(b"probe", closed);
    }
    deliver(&near, &far, b"ping").await;
    deliver(&far, &near, b"ack").await;
}

/// A queue without a limit would use up the memory of the process (architecture invariant 8).
pub async fn unread_datagrams_are_bounded(network: Network) {
    let (near, far) = network.bind_two().await;
    let datagram = pattern(1232, 9);
    let started = Instant::now();
    // No kernel keeps 64 MiB for one socket.
    for _ in 0..(64 << 20) / datagram.len() {
        let _ = near.datagrams.try_send(&datagram, far.address);
    }
    assert!(started.elapsed() < Duration::from_secs(20), "a sender must not wait, and took {:?}", started.elapsed());
    let held = drain(&far).await;
    assert!(held <= HELD_BYTES_MAX, "{held} bytes were held for a receiver that sleeps");
    deliver(&near, &far, b"awake").await;
}

/// The event loop sleeps until a datagram, a stream or bytes arrive.
pub async fn a_waiting_receiver_is_woken(network: Network) {
    let (near, far) = network.bind_two().await;
    let far = Rc::new(far);
    for _ in 0..5 {
        // A separate task continues only if it is woken.
        let receiver = Rc::clone(&far);
        let waiting = spawn_local(async move { receive(&receiver, 2048).await });
        while !waiting.is_finished() {
            sleep(Duration::from_millis(20)).await;
            let _ = near.datagrams.try_send(b"wake up", far.address);
        }
        waiting.await.expect("no panic").expect("a datagram can be received");
        drain(&far).await;
    }

    let acceptor = Rc::clone(&far);
    let waiting = spawn_local(async move { accept(&acceptor).await });
    sleep(Duration::from_millis(50)).await;
    let mut dialled = near.streams.connect(far.address).await.expect("a node that accepts can be dialled");
    let (mut accepted, _) = waiting.await.expect("no panic");

    let waiting = spawn_local(async move { accepted.read_u8().await });
    sleep(Duration::from_millis(50)).await;
    write_and_flush(&mut dialled, &[7]).await;
    assert_eq!(waiting.await.expect("no panic").expect("a byte arrives"), 7);
}

/// Nodes without seeds find each other by announcements, and each also hears its own (rule 34).
pub async fn announcements_reach_the_whole_group(network: Network) {
    let mut nodes = Vec::new();
    for number in 1..=3 {
        nodes.push(network.bind(number).await.expect("the node binds"));
    }
    let groups: Vec<_> = nodes.iter().map(|node| node.multicast.as_ref().expect("each node has a group")).collect();
    assert!(!groups[0].describe().is_empty(), "a group must say where it was joined");
    for group in &groups {
        let mut buffer = [0; 2048];
        let received = loop {
            let _ = groups[0].try_send(b"here I am");
            if let Ok(received) = timeout(QUIET, poll_fn(|cx| group.poll_receive(cx, &mut buffer))).await {
                break received;
            }
        };
        let (length, _) = received.expect("an announcement can be received");
        assert_eq!(&buffer[..length], b"here I am");
    }
}

/// Frames follow each other without marks between them. One lost or misplaced byte ends the link (rule 35).
pub async fn a_stream_carries_bytes_in_order_both_ways(network: Network) {
    let (near, far) = network.bind_two().await;
    let (dialled, accepted) = connect(&near, &far).await;
    let (mut near_reads, mut near_writes) = tokio::io::split(dialled);
    let (mut far_reads, mut far_writes) = tokio::io::split(accepted);
    let forth = pattern(3 << 20, 1);
    let back = pattern(3 << 20, 2);
    let (_, _, received_forth, received_back) = tokio::join!(
        write_in_pieces(&mut near_writes, &forth, super::random()),
        write_in_pieces(&mut far_writes, &back, Random::new(2)),
        read_until_end(&mut far_reads),
        read_until_end(&mut near_reads),
    );
    assert!(received_forth == forth, "the bytes from the dialler arrived altered");
    assert!(received_back == back, "the bytes to the dialler arrived altered");
}

async fn write_in_pieces(to: &mut (impl AsyncWriteExt + Unpin), bytes: &[u8], mut random: Random) {
    let mut rest = bytes;
    while !rest.is_empty() {
        let size = 1 + if random.chance(1, 2) { random.below(100) } else { random.below(100_000) };
        let (piece, left) = rest.split_at(rest.len().min(size as usize));
        to.write_all(piece).await.expect("bytes can be written");
        to.flush().await.expect("bytes can be flushed");
        rest = left;
    }
    to.shutdown().await.expect("the writer can shut down");
}

async fn read_until_end(from: &mut (impl AsyncReadExt + Unpin)) -> Vec<u8> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes).await.expect("bytes arrive until the writer shuts down");
    bytes
}

/// A heartbeat must not wait until a buffer is full (rule 35).
pub async fn flushed_bytes_arrive_without_more(network: Network) {
    let (near, far) = network.bind_two().await;
    let (mut dialled, mut accepted) = connect(&near, &far).await;
    for round in 0..20 {
        let sent = pattern(1 + round * 7, round as u64);
        write_and_flush(&mut dialled, &sent).await;
        expect_bytes(&mut accepted, &sent).await;
        write_and_flush(&mut accepted, &sent).await;
        expect_bytes(&mut dialled, &sent).await;
    }
}

/// A node limits the unproven connections of each host: those that have not yet shown their cluster.
pub async fn an_accepted_stream_names_its_source(network: Network) {
    let (near, far) = network.bind_two().await;
    let (_dialled, (_, source)) = tokio::join!(near.streams.connect(far.address), accept(&far));
    assert!(!source.ip().is_unspecified(), "{source} names no host");
    if !near.address.ip().is_unspecified() {
        assert_eq!(source.ip(), near.address.ip());
    }
}

/// A node that leaves writes its last messages just before it closes the stream (rule 30).
pub async fn a_shutdown_ends_one_direction_after_all_bytes(network: Network) {
    let (near, far) = network.bind_two().await;
    let (mut dialled, mut accepted) = connect(&near, &far).await;
    let sent = pattern(100_000, 4);
    let (_, received) =
        tokio::join!(write_in_pieces(&mut dialled, &sent, super::random()), read_until_end(&mut accepted));
    assert!(received == sent, "{} bytes arrived before the end", received.len());
    // The other direction is still open.
    write_and_flush(&mut accepted, b"the last answer").await;
    expect_bytes(&mut dialled, b"the last answer").await;
    accepted.shutdown().await.expect("the other side can shut down too");
    assert!(read_until_end(&mut dialled).await.is_empty(), "bytes arrived that were never sent");
}

/// A node must notice that a peer is gone, instead of waiting for it (rule 35).
pub async fn the_end_of_a_peer_is_seen(network: Network) {
    let (near, far) = network.bind_two().await;
    for dialler_ends in [true, false] {
        let (dialled, accepted) = connect(&near, &far).await;
        let (gone, mut left) = if dialler_ends { (dialled, accepted) } else { (accepted, dialled) };
        write_and_flush(&mut left, b"unread").await;
        drop(gone);
        // The read may return the end of the stream or an error.
        assert!(!matches!(left.read(&mut [0]).await, Ok(1..)), "a byte arrived that was never sent");
        let piece = pattern(64 << 10, 5);
        let mut written = 0;
        while left.write_all(&piece).await.is_ok() {
            written += piece.len();
            assert!(written < HELD_BYTES_MAX, "{written} bytes were written to a peer that is gone");
        }
    }
}

/// A stream that accepted bytes without limit would use up the memory (architecture invariant 8).
pub async fn a_writer_waits_for_its_reader(network: Network) {
    let (near, far) = network.bind_two().await;
    let (mut dialled, mut accepted) = connect(&near, &far).await;
    let written = write_until_stalled(&mut dialled).await;
    assert!(written.len() < HELD_BYTES_MAX, "{} bytes were written that nobody reads", written.len());
    expect_bytes(&mut accepted, &written).await;
    write_and_flush(&mut dialled, b"continues").await;
    expect_bytes(&mut accepted, b"continues").await;
}

/// Writes until the stream accepts nothing more for a moment. Returns the accepted bytes.
async fn write_until_stalled(stream: &mut Box<dyn Stream>) -> Vec<u8> {
    let mut bytes = pattern(HELD_BYTES_MAX, 77);
    let mut written = 0;
    while written < bytes.len()
        && let Ok(count) = timeout(Duration::from_millis(300), stream.write(&bytes[written..])).await
    {
        let count = count.expect("a full stream waits");
        assert!(count > 0, "a full stream waits, and does not accept 0 bytes");
        written += count;
    }
    bytes.truncate(written);
    bytes
}

/// A node has two links with each peer, one in each direction (rule 35).
pub async fn many_streams_are_kept_apart(network: Network) {
    let (near, far) = network.bind_two().await;
    let mut streams = Vec::new();
    for _ in 0..16 {
        streams.push(connect(&near, &far).await);
        streams.push(connect(&far, &near).await);
    }
    for round in 0..5 {
        // Each round, stream and direction gets its own data, so that mixed-up bytes are noticed.
        let bytes = |number: usize, side| pattern(300, (round * 1000 + number * 2 + side) as u64);
        for (number, (dialled, accepted)) in streams.iter_mut().enumerate() {
            write_and_flush(dialled, &bytes(number, 0)).await;
            write_and_flush(accepted, &bytes(number, 1)).await;
        }
        for (number, (dialled, accepted)) in streams.iter_mut().enumerate().rev() {
            expect_bytes(accepted, &bytes(number, 0)).await;
            expect_bytes(dialled, &bytes(number, 1)).await;
        }
    }
}

/// One slow follower must not slow down the leader's other links (rule 35).
pub async fn a_stalled_stream_stalls_nothing_else(network: Network) {
    let (near, far) = network.bind_two().await;
    let (mut stalled, mut unread) = connect(&near, &far).await;
    write_until_stalled(&mut stalled).await;
    // Another stream, the other direction of the full stream, and datagrams must still work.
    let (mut dialled, mut accepted) = connect(&near, &far).await;
    for round in 0..50 {
        write_and_flush(&mut dialled, &pattern(5000, round)).await;
        expect_bytes(&mut accepted, &pattern(5000, round)).await;
    }
    write_and_flush(&mut unread, b"backwards").await;
    expect_bytes(&mut stalled, b"backwards").await;
    deliver(&near, &far, b"beside it").await;
}

/// After a refusal, a node can try the next address immediately.
pub async fn a_dial_to_a_closed_port_is_refused(network: Network) {
    let near = network.bind(1).await.expect("node 1 binds");
    // Another process may take one of the free ports, but is unlikely to take all three.
    for number in 2..=4 {
        // The endpoint is dropped at once, which closes its port.
        let closed = network.bind(number).await.expect("the node binds").address;
        if near.streams.connect(closed).await.is_err() {
            return;
        }
    }
    panic!("three closed ports accepted a stream");
}

/// The driver cancels a dial by dropping its future.
pub async fn a_cancelled_dial_does_no_harm(network: Network) {
    let (near, far) = network.bind_two().await;
    for timeout_millis in [0, 0, 1, 5] {
        let _ = timeout(Duration::from_millis(timeout_millis), near.streams.connect(far.address)).await;
    }
    let mut dialled = near.streams.connect(far.address).await.expect("the last dial succeeds");
    write_and_flush(&mut dialled, b"still here").await;
    // Cancelled dials may be accepted, but only as streams that have ended.
    let mut bytes = [0; 10];
    while accept(&far).await.0.read_exact(&mut bytes).await.is_err() {}
    assert_eq!(&bytes, b"still here");
}

/// A node may stop before it accepts a stream. The node that dialled must notice that.
pub async fn a_dropped_endpoint_ends_streams_that_it_did_not_accept(network: Network) {
    let (near, far) = network.bind_two().await;
    // The dial may also be refused.
    let Ok(mut dialled) = near.streams.connect(far.address).await else { return };
    drop(far);
    assert!(!matches!(dialled.read(&mut [0]).await, Ok(1..)), "a byte arrived that was never sent");
}

/// A node restarts at the same address, and must not receive what was sent to the previous process.
pub async fn a_dropped_endpoint_frees_its_address(network: Network) {
    let (near, first) = network.bind_two().await;
    for _ in 0..10 {
        let _ = near.datagrams.try_send(b"for the first", first.address);
    }
    let _dialled = near.streams.connect(first.address).await;
    drop(first);
    let second = network.bind(2).await.expect("the address is free again");
    assert!(timeout(QUIET, receive(&second, 2048)).await.is_err(), "an old datagram arrived");
    assert!(timeout(QUIET, accept(&second)).await.is_err(), "an old stream was accepted");
    deliver(&near, &second, b"for the second").await;
}

/// Two nodes that share an address would each receive only a part of their messages.
pub async fn an_address_has_one_holder(network: Network) {
    let (near, first) = network.bind_two().await;
    // A transport that chooses a free port may bind again, at another address.
    if let Ok(second) = network.bind(2).await {
        assert_ne!(second.address, first.address);
    }
    deliver(&near, &first, b"unharmed").await;
}

// More bytes than a kernel or a transport keeps for one receiver.
const HELD_BYTES_MAX: usize = 32 << 20;
