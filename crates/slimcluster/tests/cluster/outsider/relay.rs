//! Relays between the cluster ports. They record everything.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

/// Each part has the number of the node that it was sent to.
pub type Parts = Vec<(usize, Vec<u8>)>;

#[derive(Default)]
pub struct Tape {
    datagrams: Parts,
    /// The bytes that diallers have sent.
    streams: Parts,
    answers: Vec<u8>,
}

impl Tape {
    pub fn shows(&self, text: &str) -> bool {
        let parts = self.datagrams.iter().chain(&self.streams).map(|(_, bytes)| bytes).chain([&self.answers]);
        parts.into_iter().any(|bytes| bytes.windows(text.len()).any(|window| window == text.as_bytes()))
    }

    /// The datagrams and the streams.
    pub fn all(&self) -> (Parts, Parts) {
        (self.datagrams.clone(), self.streams.clone())
    }

    pub fn forget_datagrams(&mut self) {
        self.datagrams.clear();
    }
}

/// Passes everything that arrives at the port `from` on to the port `to` of the node `number`.
pub async fn start(tape: Arc<Mutex<Tape>>, number: usize, from: u16, to: u16) {
    let listener = TcpListener::bind(("127.0.0.1", from)).await.unwrap();
    let socket = Arc::new(UdpSocket::bind(("127.0.0.1", from)).await.unwrap());
    tokio::spawn(pass_streams(Arc::clone(&tape), number, listener, to));
    tokio::spawn(pass_datagrams(tape, number, socket, to));
}

async fn pass_streams(tape: Arc<Mutex<Tape>>, number: usize, listener: TcpListener, to: u16) {
    while let Ok((dialler, _)) = listener.accept().await {
        let Ok(node) = TcpStream::connect(("127.0.0.1", to)).await else { continue };
        let at = {
            let streams = &mut tape.lock().unwrap().streams;
            streams.push((number, Vec::new()));
            streams.len() - 1
        };
        let ((from_dialler, to_dialler), (from_node, to_node)) = (dialler.into_split(), node.into_split());
        let (asked, answered) = (Arc::clone(&tape), Arc::clone(&tape));
        tokio::spawn(pass(from_dialler, to_node, move |bytes| asked.lock().unwrap().streams[at].1.extend(bytes)));
        tokio::spawn(pass(from_node, to_dialler, move |bytes| answered.lock().unwrap().answers.extend(bytes)));
    }
}

async fn pass(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, keep: impl Fn(&[u8])) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        keep(&buffer[..length]);
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
    // The other side may have ended first.
    let _ = to.shutdown().await;
}

async fn pass_datagrams(tape: Arc<Mutex<Tape>>, number: usize, socket: Arc<UdpSocket>, to: u16) {
    // The node answers to the address from which it gets a datagram. So each sender needs a socket of its own.
    let mut senders = HashMap::new();
    let mut buffer = vec![0; 2_048];
    loop {
        // An error tells that an earlier datagram did not arrive.
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
        tape.lock().unwrap().datagrams.push((number, buffer[..length].to_vec()));
        if let Entry::Vacant(new) = senders.entry(from) {
            // It stays unconnected. Under Wine, a connected one that meets a closed port makes tokio spin forever.
            let own = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
            new.insert(Arc::clone(&own));
            let socket = Arc::clone(&socket);
            tokio::spawn(async move {
                let mut buffer = vec![0; 2_048];
                loop {
                    if let Ok((length, _)) = own.recv_from(&mut buffer).await {
                        let _ = socket.send_to(&buffer[..length], from).await;
                    }
                }
            });
        }
        let _ = senders[&from].send_to(&buffer[..length], ("127.0.0.1", to)).await;
    }
}
