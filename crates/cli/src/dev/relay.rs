//! A relay in front of each node port, so that a node can be cut off without root.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;

/// The longest datagram.
const DATAGRAM_BYTES_MAX: usize = 65_536;

/// The ports of the nodes that are cut off.
pub type Cut = watch::Sender<Vec<u16>>;

/// Starts a relay for each node: the address at which others reach it, and its node port.
pub async fn start(copies: &[(SocketAddr, u16)], cut: &Cut) -> io::Result<()> {
    let mut sockets = Vec::new();
    for (address, port) in copies {
        tokio::spawn(pass_streams(TcpListener::bind(address).await?, *port, cut.subscribe()));
        sockets.push((*port, UdpSocket::bind(address).await?));
    }
    let sockets: Arc<[_]> = sockets.into();
    for at in 0..sockets.len() {
        tokio::spawn(pass_datagrams(Arc::clone(&sockets), at, cut.subscribe()));
    }
    Ok(())
}

async fn pass_streams(listener: TcpListener, to: u16, cut: watch::Receiver<Vec<u16>>) {
    loop {
        let Ok((mut dialler, _)) = listener.accept().await else { continue };
        let mut cut = cut.clone();
        tokio::spawn(async move {
            let passed = async {
                let mut node = TcpStream::connect((Ipv4Addr::LOCALHOST, to)).await?;
                copy_bidirectional(&mut dialler, &mut node).await
            };
            // Both connections end with this task.
            tokio::select! {
                _ = passed => {}
                _ = cut.wait_for(|cut| cut.contains(&to)) => {}
            }
        });
    }
}

/// Each node sees the others at the addresses of their relays, as behind a router.
async fn pass_datagrams(sockets: Arc<[(u16, UdpSocket)]>, at: usize, cut: watch::Receiver<Vec<u16>>) {
    let (to, socket) = &sockets[at];
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        // An error tells that an earlier datagram did not arrive.
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
        let sender = sockets.iter().find(|(port, _)| *port == from.port());
        let is_cut = [*to, from.port()].iter().any(|port| cut.borrow().contains(port));
        if let Some((_, sender)) = sender.filter(|_| !is_cut) {
            // A datagram may be lost.
            let _ = sender.send_to(&buffer[..length], (Ipv4Addr::LOCALHOST, *to)).await;
        }
    }
}
