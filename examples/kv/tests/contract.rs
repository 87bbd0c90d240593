//! The HTTP interface, as clients of three real nodes see it.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use slimcluster_harness::{Node, Nodes};

/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(20);

/// Returns status, head and body of the answer.
fn call(node: SocketAddr, request: &str, body: &[u8]) -> (u16, String, Vec<u8>) {
    let mut stream = TcpStream::connect(node).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let length = body.len();
    let head = format!("{request} HTTP/1.1\r\nhost: kv\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    let end = answer.windows(4).position(|window| window == b"\r\n\r\n").unwrap() + 4;
    let head = String::from_utf8(answer[..end].to_vec()).unwrap();
    (head[9..12].parse().unwrap(), head, answer[end..].to_vec())
}

#[test]
fn every_node_keeps_the_contract() {
    let mut nodes = Nodes::new(Path::new(env!("CARGO_BIN_EXE_kv")), None).unwrap().started(PATIENCE);
    let all: Vec<SocketAddr> = nodes.iter().map(|node| node.http()).collect();
    let mut last = 0;
    for (at, &node) in all.iter().enumerate() {
        let other = all[(at + 1) % all.len()];
        let mut changed = |request: &str, body: &[u8]| {
            let (status, _, answer) = call(node, request, body);
            let index = String::from_utf8_lossy(&answer).trim_matches(|c: char| !c.is_ascii_digit()).parse();
            assert_eq!((status, format!("{{\"index\":{}}}", index.clone().unwrap_or(0))), (200, text(&answer)));
            assert!(index.clone().unwrap() > last, "{request}: {index:?} after {last}");
            last = index.unwrap();
        };
        let is = |request: &str, status, body: &[u8]| {
            let (found, head, answer) = call(other, request, b"new");
            assert!((found, &answer[..]) == (status, body), "{request}: {head}{}", text(&answer));
            head
        };
        // Keys and values are any bytes.
        let large: Vec<u8> = (0..1 << 20).map(|at: u32| (at ^ (at >> 8)) as u8).collect();
        changed("PUT /kv/a%2Fb%FF%00", &large);
        let head = is("GET /kv/%61%2fb%ff%00", 200, &large);
        assert!(head.contains("content-type: application/octet-stream"), "{head}");
        changed("PUT /kv/a%2Fb%FF%00", b"");
        is("GET /kv/a%2Fb%FF%00?consistency=linearizable", 200, b"");
        changed("DELETE /kv/a%2Fb%FF%00", b"");
        changed("DELETE /kv/a%2Fb%FF%00", b"");
        is("GET /kv/a%2Fb%FF%00", 404, b"");
        is("GET /kv/a?consistency=local", 404, b"");

        let head = is("POST /kv/c/cas?expect=1", 409, b"");
        assert!(head.contains("kv-absent: true"), "{head}");
        changed("POST /kv/c/cas?absent=true", b"1 + 1=\xff");
        let head = is("POST /kv/c/cas?absent=true", 409, b"1 + 1=\xff");
        assert!(!head.contains("kv-absent"), "{head}");
        is("POST /kv/c/cas?expect=", 409, b"1 + 1=\xff");
        changed("POST /kv/c/cas?expect=1%20+%201=%ff", b"");
        changed("POST /kv/c/cas?expect=", b"2");
        is("GET /kv/c", 200, b"2");
        changed("DELETE /kv/c", b"");

        let long = "k".repeat(512);
        changed(&format!("PUT /kv/{long}"), b"");
        for (request, size, status) in [
            (&*format!("PUT /kv/{long}k"), 1, 400),
            ("PUT /kv/", 1, 400),
            ("GET /kv/50%", 0, 400),
            ("GET /kv/%+f", 0, 400),
            ("GET /kv/c?consistency=strong", 0, 400),
            ("GET /kv/c?consistency=lease", 0, 409),
            ("POST /kv/c/cas", 1, 400),
            ("POST /kv/c/cas?absent=false", 1, 400),
            ("POST /kv/c/cas?expect=1&absent=true", 1, 400),
            ("PUT /kv/c", (1 << 20) + 1, 413),
            ("PUT /kv/c", 5 << 20, 413),
        ] {
            let (found, _, answer) = call(node, request, &vec![b'x'; size]);
            assert_eq!((found, text(&answer).lines().count()), (status, 1), "{request}: {}", text(&answer));
        }
    }
    let admin = |at: usize, request: &str| {
        let (status, _, answer) = call(all[at], &format!("POST /admin/{request}"), b"");
        (status, text(&answer))
    };
    assert_eq!(admin(0, "voters?target=3"), (200, r#"{"target":3}"#.to_owned()));
    let (status, reason) = admin(1, "voters?target=99");
    assert!(status == 409 && reason.contains("at most 64"), "{reason}");
    let (status, reason) = admin(1, "remove?name=n9");
    assert!(status == 409 && reason.contains("n1, n2, n3"), "{reason}");
    for (asked, name) in [(0, "n2"), (0, "n3"), (2, "n1"), (1, "n1")] {
        assert_eq!(admin(asked, &format!("transfer?to={name}")), (200, format!(r#"{{"leader":"{name}"}}"#)));
    }
    let (status, reason) = admin(1, "transfer?to=n9");
    assert!(status == 409 && reason.contains("n9") && reason.contains("n1, n2, n3"), "{reason}");
    assert_eq!(admin(0, "remove?name=n3").0, 200);
    let (_, _, cluster) = call(all[1], "GET /cluster", b"");
    assert!(text(&cluster).contains(r#""voters":["n1","n2"],"learners":[]"#), "{}", text(&cluster));
    // The removed node ends by itself.
    nodes.iter_mut().filter(|node| node.name() != "n3").try_for_each(Node::terminate).unwrap();
    nodes.iter_mut().try_for_each(|node| node.ended_well(PATIENCE)).unwrap();
    nodes.remove_data();
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
