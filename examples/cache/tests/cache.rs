//! A price that one node changes leaves the caches of the others.

use std::path::Path;
use std::time::Duration;

use slimcluster_harness::{Client, Node, Nodes, until};

/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(30);

fn await_answer(node: &Node, method: &str, path: &str, body: &str) {
    let client = Client::new(node.http(), PATIENCE);
    until(PATIENCE, &format!("the answer {body:?} to {method} {path} at {}", node.name()), || {
        client.call(method, path).is_ok_and(|answer| answer.status == 200 && answer.body == body)
    });
}

#[test]
fn every_copy_forgets_a_changed_price() {
    let mut nodes = Nodes::new(Path::new(env!("CARGO_BIN_EXE_cache")), None).unwrap();
    nodes.iter_mut().try_for_each(Node::start).unwrap();
    for (writer, price) in nodes.iter().zip(["1", "2", "3"]) {
        await_answer(writer, "PUT", &format!("/prices/tea/{price}"), "");
        nodes.iter().for_each(|reader| await_answer(reader, "GET", "/prices/tea", price));
    }
}
