//! Whole nodes over QUIC.

use std::path::Path;
use std::time::Duration;

use slimcluster::contract::transport::run;
use slimcluster::{Cluster, IpTransport};
use slimcluster_quic::QuicTransport;
use tokio::net::UdpSocket;

use crate::reserve_port;

const KEY: &str = "8f3b1c5d7e9a20461357f0e2d4c6b8a9017e5c3a9b8d6f42e1c0a7b5d3f98264";

async fn start(number: usize, ports: [u16; 3], data: &Path) -> Cluster {
    let builder = slimcluster_quic::from_variables(|name| match name {
        "SLIMCLUSTER_TRANSPORT" => Some("quic".to_owned()),
        "SLIMCLUSTER_CLUSTER" => Some("test".to_owned()),
        "SLIMCLUSTER_NODES" => Some("3".to_owned()),
        "SLIMCLUSTER_NAME" => Some(number.to_string()),
        "SLIMCLUSTER_DATA" => Some(format!("{}/{number}", data.display())),
        "SLIMCLUSTER_PORT" => Some(ports[number].to_string()),
        "SLIMCLUSTER_SEEDS" => Some(ports.map(|port| format!("127.0.0.1:{port}")).join(",")),
        _ => None,
    });
    // Generous timeout: only a hang exceeds it.
    builder.unwrap().key(KEY).handle_signals(false).request_timeout(Duration::from_secs(30)).start().await.unwrap()
}

/// Waits until the node is ready, and knows a leader other than `killed`. Returns the number of that leader.
async fn leader(node: &Cluster, killed: Option<usize>) -> usize {
    let number =
        |status: &slimcluster::Status| status.leader.as_ref()?.name.parse().ok().filter(|n| Some(*n) != killed);
    let status = node.watch_status().wait_for(|status| status.ready && number(status).is_some()).await;
    number(&status.unwrap()).unwrap()
}

#[test]
fn three_nodes_with_a_key_survive_the_death_of_their_leader() {
    run(async {
        let (reserved, data) = ([reserve_port(), reserve_port(), reserve_port()], tempfile::tempdir().unwrap());
        let ports = reserved.each_ref().map(|(port, _)| *port);
        let mut nodes = Vec::new();
        for number in 0..3 {
            nodes.push(start(number, ports, data.path()).await);
        }
        for node in &nodes {
            leader(node, None).await;
        }
        nodes[0].kv().put("before", "kept").await.unwrap();

        let killed = leader(&nodes[0], None).await;
        nodes[killed].abort().await;
        let survivor = &nodes[(killed + 1) % 3];
        leader(survivor, Some(killed)).await;
        survivor.kv().put("after", "kept").await.unwrap();

        nodes[killed] = start(killed, ports, data.path()).await;
        for node in &nodes {
            leader(node, None).await;
            for key in ["before", "after"] {
                assert_eq!(node.kv().get(key).await.unwrap().unwrap().text(), Ok("kept"));
            }
        }
        for node in &nodes {
            node.shutdown().await;
        }
    });
}

#[test]
fn sealed_and_plain_datagrams_of_a_node_get_no_longer() {
    run(async {
        for is_sealed in [true, false] {
            let (port, _reserved) = reserve_port();
            let seed = UdpSocket::bind(("127.0.0.1", port)).await.unwrap();
            let builder = Cluster::builder("test").node_name("n1").transport(QuicTransport::new(IpTransport::port(0)));
            let builder = builder.seeds([format!("127.0.0.1:{port}")]).handle_signals(false);
            let node = if is_sealed { builder.key(KEY) } else { builder }.start().await.unwrap();
            // The node may also dial its seed. Those packets have the highest bit set.
            let mut bytes = [0x80; 2048];
            while bytes[0] >= 0x80 {
                assert!(seed.recv(&mut bytes).await.unwrap() <= 1232);
            }
            assert_eq!(&bytes[..4], b"SLIM");
            node.abort().await;
        }
    });
}
