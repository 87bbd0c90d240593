//! Three nodes with few file descriptors, and far more connections than the nodes can keep open.

use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use slimcluster_harness::{Client, Nodes, limit_descriptors, until};

/// Only a blocked node takes this long.
const PATIENCE: Duration = Duration::from_secs(20);
const IDLE_CLIENTS: u64 = 2_000;
/// The test needs these beside those of its idle clients.
const OWN_DESCRIPTORS: u64 = 64;

fn wait_for_leader(nodes: &Nodes) {
    until(PATIENCE, "a leader", || nodes.iter().all(|node| node.view().is_some_and(|view| view["leader"].is_string())));
}

/// The addresses at which the nodes listen for each other.
fn links(nodes: &Nodes) -> Vec<SocketAddr> {
    let view = nodes.iter().find_map(|node| node.view()).unwrap();
    let members = view["members"].as_array().unwrap().iter();
    members.map(|member| member["address"].as_str().unwrap().parse().unwrap()).collect()
}

/// Increments the counter once through each node, over a new connection.
fn count_up(nodes: &Nodes, value: &mut i64) {
    for node in nodes.iter() {
        *value += 1;
        let answer = Client::new(node.http(), PATIENCE).call("POST", "/counter/increment");
        let answer = answer.unwrap_or_else(|failure| panic!("{}: {}", node.name(), failure.reason()));
        assert_eq!((answer.status, answer.body), (200, value.to_string()), "{}\n{}", node.name(), nodes.last_words());
    }
}

#[test]
fn idle_clients_do_not_block_others() {
    let mut nodes = Nodes::new(Path::new(env!("CARGO_BIN_EXE_counter")), None).unwrap();
    limit_descriptors(256);
    for node in nodes.iter_mut() {
        node.start().unwrap();
    }
    let idle_clients = limit_descriptors(IDLE_CLIENTS + OWN_DESCRIPTORS) - OWN_DESCRIPTORS;
    wait_for_leader(&nodes);
    let mut value = 0;
    count_up(&nodes, &mut value);

    // Some clients send nothing, half a header, or a request without its body. Others connect to the port for nodes.
    let requests = ["", "GET /counter HT", "POST /nothing HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\n"];
    let clients = nodes.iter().flat_map(|node| requests.map(|request| (node.http(), request)));
    let everyone: Vec<(SocketAddr, &str)> = clients.chain(links(&nodes).into_iter().map(|link| (link, ""))).collect();
    let mut idle = Vec::new();
    for (number, (address, request)) in (0..idle_clients).zip(everyone.into_iter().cycle()) {
        let mut client = TcpStream::connect(address).unwrap();
        // The node may have closed the connection already.
        let _ = client.write_all(request.as_bytes());
        idle.push(client);
        if number % 100 == 0 {
            count_up(&nodes, &mut value);
        }
    }
    count_up(&nodes, &mut value);
    drop(idle);
    count_up(&nodes, &mut value);
    nodes.terminate_all(PATIENCE).unwrap();
    nodes.remove_data();
}
