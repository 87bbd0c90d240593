//! A price that one copy changes leaves the caches of the others.

#[path = "../../counter/src/demo/http.rs"]
#[expect(dead_code, reason = "the demo of the counter needs more of it")]
mod http;
#[path = "../../counter/src/demo/nodes.rs"]
#[expect(dead_code, reason = "the demo of the counter needs more of it")]
mod nodes;

use std::path::Path;
use std::time::{Duration, Instant};

use http::Client;
use nodes::{Node, Nodes};

const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(30);

fn await_answer(node: &Node, method: &str, path: &str, body: &str) {
    let (begin, mut client) = (Instant::now(), Client::new(node.http(), PATIENCE));
    while !client.call(method, path).is_ok_and(|answer| answer.status == 200 && answer.body == body) {
        assert!(begin.elapsed() < PATIENCE, "{method} {path} never answers {body:?} at {}", node.name());
        std::thread::sleep(LOOK_INTERVAL);
    }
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
