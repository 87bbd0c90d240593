//! The attacks. Each one counts the bytes that a node sends back.

use std::io::{ErrorKind, Write as _};
use std::net::{TcpStream as StdStream, UdpSocket as StdSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use slimcluster_core::swim::{Body, Message, Seq};
use slimcluster_core::wire::{Codec, Envelope, cluster_tag, encode_datagram};
use slimcluster_core::{Generation, NodeId};
use slimcluster_seal::OPENING_BYTES;
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use super::relay::Parts;
use crate::common::{greeting, within};

/// An answer on this host takes less than a millisecond.
const ANSWER_WITHIN: Duration = Duration::from_millis(300);

/// Messages that a node without a key would answer, and sealed ones of a sender that only knows the name of the key.
pub fn forged_datagrams() -> Vec<Vec<u8>> {
    let envelope = Envelope { cluster_tag: cluster_tag("outsider"), sender: NodeId(7), generation: Generation(1) };
    let question = |body| encode_datagram(Codec::Protobuf, &envelope, &Message { body, updates: Vec::new() }, 1_180);
    let ping = question(Body::Ping { seq: Seq(1), target: None });
    let sync = question(Body::SyncRequest { seq: Seq(2), after: None });
    let mut sealed = b"SLIM\x01\x03\x01\x00".to_vec();
    sealed.resize(600, 0xa5);
    vec![ping.to_vec(), sync.to_vec(), sealed, Vec::new(), vec![0xa5; 1_500]]
}

/// A greeting in plaintext, the beginnings of other protocols, and a handshake with another key.
pub fn forged_openings() -> Vec<Vec<u8>> {
    let mut handshake = b"SEAL\x01\x01".to_vec();
    handshake.resize(OPENING_BYTES, 0xa5);
    let tls = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03";
    vec![greeting("outsider"), b"GET / HTTP/1.1\r\n\r\n".to_vec(), tls.to_vec(), handshake]
}

/// One bit of the last byte is different.
pub fn damaged(recorded: &[u8]) -> Vec<u8> {
    let mut damaged = recorded.to_owned();
    damaged.last_mut().into_iter().for_each(|last| *last ^= 1);
    damaged
}

/// Returns the number of bytes that the node sends back.
pub async fn answer_to_datagrams(port: u16, datagrams: Vec<Vec<u8>>) -> usize {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.connect(("127.0.0.1", port)).await.unwrap();
    for datagram in datagrams {
        socket.send(&datagram).await.unwrap();
    }
    let (mut answered, mut buffer) = (0, [0; 2_048]);
    while let Ok(Ok(length)) = tokio::time::timeout(ANSWER_WITHIN, socket.recv(&mut buffer)).await {
        answered += length;
    }
    answered
}

/// Sends these bytes and waits until the node closes the connection. Returns the number of bytes that it sends back.
pub async fn answer_to_stream(port: u16, bytes: &[u8]) -> usize {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    // The node may close the connection before it has read everything.
    let _ = stream.write_all(bytes).await;
    let mut answer = Vec::new();
    let _ = within("the end of the connection", stream.read_to_end(&mut answer)).await;
    answer.len()
}

/// Like `answer_to_stream`, but awaits the answer to the opening before it sends the rest, as a dialler does. Otherwise
/// the node may reset the connection first, and Windows then discards the unread answer.
pub async fn answer_to_recording(port: u16, bytes: &[u8]) -> usize {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let (opening, rest) = bytes.split_at(OPENING_BYTES);
    stream.write_all(opening).await.unwrap();
    let mut answer = Vec::with_capacity(1_024);
    within("the answer to the opening", stream.read_buf(&mut answer)).await.unwrap();
    let _ = stream.write_all(rest).await;
    let _ = within("the end of the connection", stream.read_to_end(&mut answer)).await;
    answer.len()
}

/// Opens connections that say nothing.
pub async fn silent_links(port: u16, count: usize) -> Vec<TcpStream> {
    let mut links = Vec::new();
    for _ in 0..count {
        links.push(TcpStream::connect(("127.0.0.1", port)).await.unwrap());
    }
    links
}

#[derive(Debug, Default)]
pub struct Sent {
    pub datagrams: u64,
    pub connections: u64,
    pub answered_bytes: usize,
}

/// Sends 20,000 datagrams and opens 1,000 connections per second, until it is stopped.
pub struct Flood {
    stops: Arc<AtomicBool>,
    threads: [JoinHandle<Sent>; 2],
}

impl Flood {
    /// Half of the datagrams are recorded ones, which go to the same node again.
    pub fn start(ports: Vec<u16>, recorded: Parts) -> Self {
        let stops = Arc::new(AtomicBool::new(false));
        let (one, two) = (Arc::clone(&stops), Arc::clone(&stops));
        let targets = ports.clone();
        let datagrams = std::thread::spawn(move || send_datagrams(&one, &targets, recorded));
        let connections = std::thread::spawn(move || open_connections(&two, &ports));
        Flood { stops, threads: [datagrams, connections] }
    }

    pub fn stop(self) -> Sent {
        self.stops.store(true, Ordering::Relaxed);
        let [datagrams, connections] = self.threads.map(|thread| thread.join().unwrap());
        Sent { connections: connections.connections, ..datagrams }
    }
}

fn send_datagrams(stops: &AtomicBool, ports: &[u16], recorded: Parts) -> Sent {
    let socket = StdSocket::bind("127.0.0.1:0").unwrap();
    socket.set_nonblocking(true).unwrap();
    let forged = forged_datagrams();
    let (mut sent, mut buffer) = (Sent::default(), [0; 2_048]);
    pace(20_000, stops, |number| {
        let number = number as usize;
        let (to, datagram) = match &recorded[number / 2 % recorded.len()] {
            (to, datagram) if number.is_multiple_of(2) => (*to, datagram),
            _ => (number / 2 % ports.len(), &forged[number / 2 % forged.len()]),
        };
        // A full buffer loses the datagram.
        let _ = socket.send_to(datagram, ("127.0.0.1", ports[to]));
        sent.datagrams += 1;
        if let Ok(length) = socket.recv(&mut buffer) {
            sent.answered_bytes += length;
        }
    });
    sent
}

fn open_connections(stops: &AtomicBool, ports: &[u16]) -> Sent {
    let mut openings = forged_openings().into_iter().cycle();
    let mut sent = Sent::default();
    pace(1_000, stops, |number| match StdStream::connect(("127.0.0.1", ports[number as usize % ports.len()])) {
        Ok(mut stream) => {
            let _ = stream.write_all(&openings.next().unwrap_or_default());
            // A reset leaves no port behind that has to wait.
            let _ = SockRef::from(&stream).set_linger(Some(Duration::ZERO));
            sent.connections += 1;
        }
        Err(error) => assert_ne!(error.kind(), ErrorKind::PermissionDenied, "{error}"),
    });
    sent
}

/// Calls `act` so many times per second.
fn pace(per_second: u64, stops: &AtomicBool, mut act: impl FnMut(u64)) {
    let began = Instant::now();
    let mut done = 0;
    while !stops.load(Ordering::Relaxed) {
        if done < (began.elapsed().as_secs_f64() * per_second as f64) as u64 {
            act(done);
            done += 1;
        } else {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
