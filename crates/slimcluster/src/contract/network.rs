//! The fixture of the conformance tests in `transport.rs`: it binds several nodes with the transport under test, and
//! sends datagrams and bytes between them.

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::StartError;
use crate::discovery::BoxFuture;
use crate::transport::{BindOptions, Endpoint, Stream, Transport};

/// The network of one test.
pub struct Network(Box<BindNode>);

type BindNode = dyn Fn(u16) -> BoxFuture<'static, Result<Endpoint, StartError>>;

/// Runs one test of [`transport`](mod@super::transport) on a single-threaded event loop like that of a node.
///
/// # Panics
/// If the test fails, or if it still waits after two minutes.
pub fn run(promise: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("an event loop");
    let limited = async { timeout(RUN_TIME_MAX, promise).await.expect("the test must not wait without end") };
    tokio::task::LocalSet::new().block_on(&runtime, limited);
}

impl Network {
    /// `node` takes the number of a node, and returns the transport of that node.
    pub fn new<T: Transport>(node: impl Fn(u16) -> T + 'static) -> Self {
        Network(Box::new(move |number| {
            let transport = node(number);
            Box::pin(async move {
                transport.validate()?;
                // Allow every address, because the author of the test has chosen it. The arguments are `has_key` and
                // `allow_insecure`.
                transport.bind(BindOptions::new(true, true)).await
            })
        }))
    }

    /// Binds the transport of a node. A later call with the same number restarts that node.
    pub(super) async fn bind(&self, node: u16) -> Result<Endpoint, StartError> {
        (self.0)(node).await
    }

    pub(super) async fn bind_two(&self) -> (Endpoint, Endpoint) {
        (self.bind(1).await.expect("node 1 binds"), self.bind(2).await.expect("node 2 binds"))
    }
}

pub(super) async fn receive(endpoint: &Endpoint, buffer_bytes: usize) -> io::Result<(Vec<u8>, SocketAddr)> {
    let mut buffer = vec![0; buffer_bytes];
    let (length, from) = poll_fn(|cx| endpoint.datagrams.poll_receive(cx, &mut buffer)).await?;
    assert!(length <= buffer_bytes, "a length of {length} for a buffer of {buffer_bytes} bytes");
    buffer.truncate(length);
    Ok((buffer, from))
}

/// Sends `bytes` until a datagram arrives, because datagrams may be lost. Returns the datagram and its source.
pub(super) async fn exchange(
    from: &Endpoint,
    to: &Endpoint,
    address: SocketAddr,
    bytes: &[u8],
    buffer_bytes: usize,
) -> (Vec<u8>, SocketAddr) {
    for _ in 0..50 {
        let _ = from.datagrams.try_send(bytes, address);
        if let Ok(Ok(received)) = timeout(QUIET, receive(to, buffer_bytes)).await {
            return received;
        }
    }
    panic!("a datagram of {} bytes was sent 50 times and never arrived", bytes.len());
}

/// Sends a datagram to `to`, and checks that it arrives unchanged.
pub(super) async fn deliver(from: &Endpoint, to: &Endpoint, bytes: &[u8]) {
    let (received, _) = exchange(from, to, to.address, bytes, 2048).await;
    assert!(received == bytes, "a datagram of {} bytes arrived as {} other bytes", bytes.len(), received.len());
}

/// Receives datagrams until none arrives for 100 ms. Returns the number of received bytes.
pub(super) async fn drain(endpoint: &Endpoint) -> usize {
    let mut bytes = 0;
    while let Ok(Ok((received, _))) = timeout(QUIET, receive(endpoint, 2048)).await {
        bytes += received.len();
    }
    bytes
}

pub(super) async fn accept(endpoint: &Endpoint) -> (Box<dyn Stream>, SocketAddr) {
    poll_fn(|cx| endpoint.streams.poll_accept(cx)).await.expect("a stream can be accepted")
}

/// Returns the dialled end and the accepted end of a new stream.
pub(super) async fn connect(from: &Endpoint, to: &Endpoint) -> (Box<dyn Stream>, Box<dyn Stream>) {
    let (dialled, (accepted, _)) = tokio::join!(from.streams.connect(to.address), accept(to));
    (dialled.expect("a node that accepts can be dialled"), accepted)
}

pub(super) async fn write_and_flush(stream: &mut Box<dyn Stream>, bytes: &[u8]) {
    stream.write_all(bytes).await.expect("bytes can be written");
    stream.flush().await.expect("bytes can be flushed");
}

pub(super) async fn expect_bytes(stream: &mut Box<dyn Stream>, expected: &[u8]) {
    let mut bytes = vec![0; expected.len()];
    stream.read_exact(&mut bytes).await.expect("bytes arrive");
    assert!(bytes == expected, "{} bytes arrived altered", bytes.len());
}

/// Returns test data in which lost or reordered bytes are noticed. Each `salt` gives other data.
pub(super) fn pattern(bytes: usize, salt: u64) -> Vec<u8> {
    // A multiplicative hash of each position, of which the top byte is used.
    (0..bytes as u64).map(|at| ((at + salt).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8).collect()
}

const RUN_TIME_MAX: Duration = Duration::from_secs(120);
/// If nothing arrives for this long, nothing is on its way.
pub(super) const QUIET: Duration = Duration::from_millis(100);
