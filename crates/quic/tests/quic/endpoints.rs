//! Behaviour beyond the contract. With TCP, the kernel provides most of it.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::SocketAddr;

use slimcluster::contract::transport::run;
use slimcluster::transport::{BindOptions, Endpoint, Stream};
use slimcluster::{IpTransport, StartError, Transport};
use slimcluster_quic::QuicTransport;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UdpSocket;

use crate::reserve_port;

async fn bind(host: &str, port: u16) -> Endpoint {
    let mut options = BindOptions::default();
    options.allow_other_hosts = true;
    QuicTransport::new(IpTransport::port(port).bind(host)).bind(options).await.unwrap()
}

async fn bind_two() -> (Endpoint, Endpoint) {
    (bind("127.0.0.1", 0).await, bind("127.0.0.1", 0).await)
}

async fn accept(endpoint: &Endpoint) -> (Box<dyn Stream>, SocketAddr) {
    poll_fn(|cx| endpoint.streams.poll_accept(cx)).await.unwrap()
}

/// Returns the dialled end and the accepted end. The accepted end has written first, and got an answer.
async fn connect(from: &Endpoint, to: &Endpoint) -> (Box<dyn Stream>, Box<dyn Stream>) {
    let mut dialled = from.streams.connect(to.address).await.unwrap();
    let (mut accepted, _) = accept(to).await;
    accepted.write_u8(1).await.unwrap();
    assert_eq!(dialled.read_u8().await.unwrap(), 1);
    dialled.write_u8(2).await.unwrap();
    assert_eq!(accepted.read_u8().await.unwrap(), 2);
    (dialled, accepted)
}

#[test]
fn the_last_bytes_before_a_stop_arrive() {
    run(async {
        let (near, far) = bind_two().await;
        let (mut dialled, mut accepted) = connect(&near, &far).await;
        dialled.write_all(&[7; 200_000]).await.unwrap();
        dialled.shutdown().await.unwrap();
        drop((dialled, near));
        assert_eq!(accepted.read_to_end(&mut Vec::new()).await.unwrap(), 200_000);
    });
}

#[test]
fn a_restarted_peer_resets_idle_streams() {
    run(async {
        let (port, _reserved) = reserve_port();
        let (near, far) = (bind("127.0.0.1", 0).await, bind("127.0.0.1", port).await);
        let ((dialled, _lost), (_also_lost, accepted)) = (connect(&near, &far).await, connect(&far, &near).await);
        drop(far);
        let _restarted = bind("127.0.0.1", port).await;
        for mut stream in [dialled, accepted] {
            assert_eq!(stream.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        }
    });
}

#[test]
fn a_killed_peer_times_out_and_an_idle_one_does_not() {
    run(async {
        let (port, _reserved) = reserve_port();
        let ((near, idle), killed) = (bind_two().await, bind("127.0.0.1", port).await);
        let (mut to_idle, mut at_idle) = connect(&near, &idle).await;
        let (mut to_killed, _lost) = connect(&near, &killed).await;
        drop(killed);
        assert_eq!(to_killed.read_u8().await.unwrap_err().kind(), ErrorKind::TimedOut);
        to_idle.write_u8(3).await.unwrap();
        assert_eq!(at_idle.read_u8().await.unwrap(), 3);
    });
}

#[test]
fn a_stranger_gets_a_small_window_and_sees_the_hang_up() {
    run(async {
        let (stranger, node) = bind_two().await;
        let mut dialled = stranger.streams.connect(node.address).await.unwrap();
        let accepted = accept(&node).await;
        assert!(dialled.write(&[7; 200_000]).await.unwrap() <= 16 << 10);
        drop(accepted);
        assert_eq!(dialled.read_u8().await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    });
}

#[test]
fn an_unproven_address_gets_only_a_short_retry() {
    run(async {
        let ((near, node), forger) = (bind_two().await, UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let (port, _reserved) = reserve_port();
        let recorder = UdpSocket::bind(("127.0.0.1", port)).await.unwrap();
        tokio::spawn(near.streams.connect(recorder.local_addr().unwrap()));
        let mut packet = [0; 2048];
        assert_eq!(recorder.recv(&mut packet).await.unwrap(), 1200);
        forger.connect(node.address).await.unwrap();
        forger.send(&packet[..1200]).await.unwrap();
        assert!(forger.recv(&mut packet).await.unwrap() < 200);
        assert_eq!(packet[0] & 0xf0, 0xf0, "the type of a Retry packet");
    });
}

#[test]
fn garbage_does_no_harm() {
    run(async {
        let ((near, far), stranger) = (bind_two().await, UdpSocket::bind("127.0.0.1:0").await.unwrap());
        for length in [0, 1, 30, 1200, 9000] {
            for byte in [0, 1, b'S', 0xc0, 0xff] {
                stranger.send_to(&vec![byte; length], far.address).await.unwrap();
            }
        }
        connect(&near, &far).await;
    });
}

// Only Linux has 127.0.0.2 without further setup.
#[cfg_attr(not(target_os = "linux"), ignore = "LEFT OUT: needs Linux, for 127.0.0.2")]
#[test]
fn a_node_on_all_interfaces_is_reached_at_its_second_address() {
    run(async {
        for host in ["0.0.0.0", "::"] {
            let (near, far) = (bind(host, 0).await, bind(host, 0).await);
            let source = SocketAddr::from(([127, 0, 0, 1], near.address.port()));
            let second = SocketAddr::from(([127, 0, 0, 2], far.address.port()));
            let _dialled = near.streams.connect(second).await.unwrap();
            assert_eq!(accept(&far).await.1, source);
            near.datagrams.try_send(b"ping", second).unwrap();
            assert_eq!(poll_fn(|cx| far.datagrams.poll_receive(cx, &mut [0; 8])).await.unwrap(), (4, source));
        }
    });
}

#[test]
fn other_hosts_need_a_key() {
    run(async {
        let transport = QuicTransport::new(IpTransport::port(0).bind("0.0.0.0"));
        assert!(matches!(transport.bind(BindOptions::default()).await, Err(StartError::Insecure { .. })));
    });
}
