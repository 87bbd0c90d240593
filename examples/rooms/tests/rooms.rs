//! Each room has one owner at a time, through a kill and a rolling restart, and its listeners hear it on every node.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;
use slimcluster_harness::{LOOK_INTERVAL, Node, Nodes, until};
use tokio_tungstenite::tungstenite::{self, Message, WebSocket};

/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(60);
const ROOMS: usize = 24;

/// The owner of each token, for each room.
#[derive(Default)]
struct History(Mutex<BTreeMap<usize, BTreeMap<u64, String>>>);

impl History {
    /// Says something and judges the answer. Returns the owner, or `None` if the request has failed.
    fn say(&self, at: SocketAddr, room: usize, text: &str) -> Option<String> {
        let newest = self.0.lock().unwrap().entry(room).or_default().keys().next_back().copied();
        let mut stream = connect(at)?;
        // `%72` is another spelling of `r`, which the listeners use.
        let head = format!("POST /rooms/%72oom%20{room}/say HTTP/1.0\r\ncontent-length: {}\r\n\r\n", text.len());
        stream.write_all((head + text).as_bytes()).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        let (_, body) = answer.split_once("\r\n\r\n").filter(|(head, _)| head.contains(" 200 "))?;
        let body: Value = serde_json::from_str(body).unwrap();
        let (owner, token) = (body["owner"].as_str().unwrap().to_owned(), body["token"].as_u64().unwrap());
        assert!(Some(token) >= newest, "the token of room {room} went back from {newest:?} to {token}");
        let known = self.0.lock().unwrap().entry(room).or_default().entry(token).or_insert(owner.clone()).clone();
        assert_eq!(known, owner, "room {room} has two owners with the token {token}");
        Some(owner)
    }

    /// Waits until all rooms answer at `at`, and `count` accepts the number of their owners.
    fn await_owners(&self, at: SocketAddr, count: impl Fn(usize) -> bool) -> Vec<String> {
        until(PATIENCE, "other owners", || {
            let owners: Option<Vec<String>> = (0..ROOMS).map(|room| self.say(at, room, "")).collect();
            match owners {
                Some(owners) if count(BTreeSet::from_iter(&owners).len()) => Ok(owners),
                _ => Err(format!("{at} names {owners:?}")),
            }
        })
    }
}

fn connect(at: SocketAddr) -> Option<TcpStream> {
    let stream = TcpStream::connect(at).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    Some(stream)
}

fn listen(at: SocketAddr, room: usize) -> WebSocket<TcpStream> {
    tungstenite::client(format!("ws://{at}/rooms/room%20{room}"), connect(at).unwrap()).unwrap().0
}

/// The next text that is not empty, or `None` if the WebSocket has ended.
fn hear(socket: &mut WebSocket<TcpStream>) -> Option<String> {
    loop {
        match socket.read() {
            Ok(Message::Text(text)) if text.is_empty() => {}
            Ok(Message::Text(text)) => return Some(text.to_string()),
            Err(tungstenite::Error::Io(error)) if error.kind() == std::io::ErrorKind::WouldBlock => panic!("silence"),
            _ => return None,
        }
    }
}

/// Returns a listener on each node, after all have heard the room. A room that moves meanwhile closes its listeners.
fn listeners(history: &History, addresses: &[SocketAddr], room: usize) -> (Vec<WebSocket<TcpStream>>, String) {
    let begin = Instant::now();
    loop {
        let mut sockets: Vec<_> = addresses.iter().map(|at| listen(*at, room)).collect();
        let owner = history.say(addresses[0], room, "hello");
        if let Some(owner) = owner
            && sockets.iter_mut().all(|socket| hear(socket).inspect(|text| assert_eq!(text, "hello")).is_some())
        {
            return (sockets, owner);
        }
        assert!(begin.elapsed() < PATIENCE, "room {room} is never heard");
    }
}

/// Ends the load, also after a panic.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_room_has_one_owner_through_a_kill_and_a_rolling_restart() {
    let mut nodes = Nodes::new(Path::new(env!("CARGO_BIN_EXE_rooms")), None).unwrap();
    nodes.iter_mut().try_for_each(Node::start).unwrap();
    let addresses: Vec<SocketAddr> = nodes.iter().map(Node::http).collect();
    let (history, is_done) = (&History::default(), &AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _done = Done(is_done);
        for &at in &addresses {
            scope.spawn(move || {
                for room in (0..ROOMS).cycle().take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    history.say(at, room, "");
                    std::thread::sleep(LOOK_INTERVAL / 10);
                }
            });
        }
        addresses.iter().for_each(|at| drop(history.await_owners(*at, |count| count == 3)));

        let (mut sockets, owner) = listeners(history, &addresses, 0);
        let survivor = nodes.iter().find(|node| node.name() != owner).unwrap().http();
        nodes.named(&owner).unwrap().kill().unwrap();
        sockets.iter_mut().for_each(|socket| assert_eq!(hear(socket), None));
        assert!(!history.await_owners(survivor, |_| true).contains(&owner));
        let killed = nodes.named(&owner).unwrap();
        killed.start().unwrap();
        history.await_owners(killed.http(), |_| true);

        for node in nodes.iter_mut() {
            let (mut sockets, _) = listeners(history, &[node.http()], 1);
            node.terminate().unwrap();
            assert_eq!(hear(&mut sockets[0]), None);
            node.ended_well(PATIENCE).unwrap();
            let other = *addresses.iter().find(|at| **at != node.http()).unwrap();
            for room in 0..ROOMS {
                let owner = history.say(other, room, "").expect("a request waits for the next owner");
                assert_ne!(owner, node.name());
            }
            node.start().unwrap();
            history.await_owners(node.http(), |_| true);
        }
        listeners(history, &addresses, 0);
    });
    assert!(history.0.lock().unwrap().values().all(|tokens| tokens.len() > 1), "every room has moved");
    nodes.kill_all();
    nodes.remove_data();
}
