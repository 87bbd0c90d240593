//! A TCP and UDP proxy in front of each cluster port of `slimcluster dev`. The nodes reach each other only through
//! these relays, so dropping a node's traffic here simulates a network partition, without root or firewall rules.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;

/// The longest datagram.
const DATAGRAM_BYTES_MAX: usize = 65_536;

/// The ports of the nodes that are cut off.
pub type Partitioned = watch::Sender<Vec<u16>>;

/// Starts a relay for each node: the address at which others reach it, and its cluster port.
pub async fn start(nodes: &[(SocketAddr, u16)], partitioned: &Partitioned) -> io::Result<()> {
    let mut sockets = Vec::new();
    for (address, port) in nodes {
        tokio::spawn(relay_streams(TcpListener::bind(address).await?, *port, partitioned.subscribe()));
        sockets.push((*port, UdpSocket::bind(address).await?));
    }
    let sockets: Arc<[_]> = sockets.into();
    for at in 0..sockets.len() {
        tokio::spawn(relay_datagrams(Arc::clone(&sockets), at, partitioned.subscribe()));
    }
    Ok(())
}

async fn relay_streams(listener: TcpListener, to: u16, partitioned: watch::Receiver<Vec<u16>>) {
    loop {
        let Ok((mut dialler, _)) = listener.accept().await else { continue };
        let mut partitioned = partitioned.clone();
        tokio::spawn(async move {
            let passed = async {
                let mut node = TcpStream::connect((Ipv4Addr::LOCALHOST, to)).await?;
                copy_bidirectional(&mut dialler, &mut node).await
            };
            // Both connections end with this task.
            tokio::select! {
                _ = passed => {}
                _ = partitioned.wait_for(|partitioned| partitioned.contains(&to)) => {}
            }
        });
    }
}

/// Relays the datagrams for one node. Each leaves from the socket of its sender's relay, so a node sees the others at
/// the addresses of their relays, as behind NAT.
async fn relay_datagrams(sockets: Arc<[(u16, UdpSocket)]>, at: usize, partitioned: watch::Receiver<Vec<u16>>) {
    let (to, socket) = &sockets[at];
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        // An error only reports that an earlier datagram did not arrive.
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
        let sender = sockets.iter().find(|(port, _)| *port == from.port());
        let is_partitioned = [*to, from.port()].iter().any(|port| partitioned.borrow().contains(port));
        if !is_partitioned && let Some((_, sender)) = sender {
            // A datagram may be lost.
            let _ = sender.send_to(&buffer[..length], (Ipv4Addr::LOCALHOST, *to)).await;
        }
    }
}
