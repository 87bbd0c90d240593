//! The two tasks that receive datagrams: one for SWIM's messages, and one for multicast announcements.
//!
//! Each decrypts a datagram, and queues it for the event loop. They run as long as the node.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use slimcluster_core::io::Input;

use super::encryption::Encryption;
use crate::driver::arrivals::Arrivals;
use crate::log;
use crate::transport::{DatagramSocket, MulticastSocket};

pub(super) async fn receive_datagrams(socket: Arc<dyn DatagramSocket>, encryption: Rc<Encryption>, arrivals: Arrivals) {
    let mut buffer = [0; BUFFER_BYTES];
    loop {
        let received = poll_fn(|cx| socket.poll_receive(cx, &mut buffer)).await;
        queue_datagram(received, &buffer, &encryption, &arrivals, |from, bytes| Input::Datagram { from, bytes }).await;
    }
}

pub(super) async fn receive_announcements(
    socket: Arc<dyn MulticastSocket>,
    encryption: Rc<Encryption>,
    arrivals: Arrivals,
) {
    let mut buffer = [0; BUFFER_BYTES];
    loop {
        let received = poll_fn(|cx| socket.poll_receive(cx, &mut buffer)).await;
        queue_datagram(received, &buffer, &encryption, &arrivals, |from, bytes| Input::Announcement { from, bytes })
            .await;
    }
}

/// Decrypts one received datagram, and queues it as the input that `input` makes of it.
async fn queue_datagram(
    received: std::io::Result<(usize, SocketAddr)>,
    buffer: &[u8],
    encryption: &Encryption,
    arrivals: &Arrivals,
    input: impl Fn(SocketAddr, Bytes) -> Input,
) {
    match received {
        // No node sends datagrams of this length, so nothing is lost.
        Ok((length, from)) if length > DATAGRAM_BYTES_MAX => {
            // This counts it for the metrics.
            arrivals.drop_datagram();
            log!(DEBUG, "a datagram of more than {DATAGRAM_BYTES_MAX} bytes from {from} was dropped");
        }
        Ok((length, from)) => {
            // `open` decrypts and verifies. It counts and logs a refused datagram itself.
            if let Some(bytes) = encryption.open(from, &buffer[..length]) {
                arrivals.push_datagram(input(from, bytes));
            }
        }
        Err(error) => {
            log!(DEBUG, "receiving a datagram failed: {error}");
            // A permanent error must not become a busy loop.
            tokio::time::sleep(ERROR_PAUSE).await;
        }
    }
}

// Nodes send at most 1,232 bytes. The margin is for later versions.
pub(super) const DATAGRAM_BYTES_MAX: usize = 1500;
// The buffer is longer than the limit, so that a truncated datagram is still recognised as too long.
const BUFFER_BYTES: usize = 2048;
const ERROR_PAUSE: Duration = Duration::from_millis(10);
