//! Every route, parameter and status of the description, called by a client that is not ours.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use slimcluster_harness::{Node, Nodes, Signal, until};
use ureq::http::Request;
use ureq::{Agent, Body};

use super::queues::{self, QUEUE};
use super::single::Single;
use super::{PATIENCE, start};

/// Calls the API, and notes which parts of its description were used.
pub struct Caller {
    agent: Agent,
    node: SocketAddr,
    used: BTreeSet<String>,
}

pub struct Answer {
    pub status: u16,
    revision: Option<u64>,
    body: Vec<u8>,
}

impl Answer {
    #[track_caller]
    fn is(self, status: u16, body: Value) -> Self {
        assert_eq!((self.status, self.json()), (status, body));
        self
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| String::from_utf8_lossy(&self.body).into())
    }
}

impl Caller {
    pub fn new(node: SocketAddr) -> Self {
        let config = Agent::config_builder().http_status_as_error(false).timeout_global(Some(PATIENCE)).build();
        Caller { agent: config.new_agent(), node, used: BTreeSet::new() }
    }

    /// `request` is a method and a path of the description. `parameters` are already percent-encoded.
    fn open(&mut self, request: &str, parameters: &[(&str, &str)], body: &[u8]) -> ureq::http::Response<Body> {
        let (method, path) = request.split_once(' ').unwrap();
        let (mut url, mut query) = (path.to_owned(), Vec::new());
        let mut headers = Vec::new();
        for (name, value) in parameters {
            self.used.insert(format!("{request} {name}"));
            let in_path = format!("{{{name}}}");
            match name.chars().next() {
                _ if url.contains(&in_path) => url = url.replace(&in_path, value),
                Some('L' | 'x') => headers.push((*name, *value)),
                _ => query.push(format!("{name}={value}")),
            }
        }
        let uri = format!("http://{}{url}?{}", self.node, query.join("&"));
        let mut builder = Request::builder().method(method).uri(uri.trim_end_matches('?'));
        for (name, value) in headers {
            builder = builder.header(name, value);
        }
        let answer = self.agent.run(builder.body(body.to_vec()).unwrap()).unwrap();
        self.used.insert(format!("{request} {}", answer.status().as_u16()));
        let outcome = answer.headers().get("slimcluster-outcome");
        assert!(answer.status() != 503 || outcome.is_some_and(|outcome| outcome == "not-applied"), "{request}");
        answer
    }

    pub fn call(&mut self, request: &str, parameters: &[(&str, &str)], body: impl AsRef<[u8]>) -> Answer {
        let mut answer = self.open(request, parameters, body.as_ref());
        let revision = answer.headers().get("x-revision").map(|revision| revision.to_str().unwrap().parse().unwrap());
        let body = answer.body_mut().with_config().limit(64 << 20).read_to_vec().unwrap();
        Answer { status: answer.status().as_u16(), revision, body }
    }
}

/// The parameters and statuses in the description.
fn described(api: &Value) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for (path, methods) in api["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let request = format!("{} {path}", method.to_uppercase());
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let resolved = |parameter| api.pointer(Value::as_str(parameter)?.strip_prefix('#')?);
            let parameters = parameters.map(|parameter| resolved(&parameter["$ref"]).unwrap_or(parameter));
            all.extend(parameters.map(|parameter| format!("{request} {}", parameter["name"].as_str().unwrap())));
            all.extend(operation["responses"].as_object().unwrap().keys().map(|status| format!("{request} {status}")));
        }
    }
    all
}

const KEY: &str = "/v1/kv/{key}";

#[test]
fn the_description_is_true() {
    let nodes = start();
    let all: Vec<SocketAddr> = nodes.iter().map(|node| node.http()).collect();
    let mut caller = Caller::new(all[0]);
    let api = caller.call("GET /v1/openapi.json", &[], "").json();

    keys(&mut caller, all[1]);
    watches(&mut caller);
    locks(&mut caller, all[1]);
    queues::routes(&mut caller, all[1]);
    assert_eq!(caller.call("GET /v1/members", &[], "").json().as_array().unwrap().len(), 3);
    let leader = caller.call("GET /v1/leader", &[], "").json();
    let leader: SocketAddr = leader["http"].as_str().unwrap().parse().unwrap();

    // Somebody else passes the request on. Without a key, that is forbidden.
    let requests: BTreeSet<String> =
        described(&api).iter().map(|part| part[..part.rfind(' ').unwrap()].into()).collect();
    let from_elsewhere = |caller: &mut Caller, status| {
        for request in &requests {
            let names = [("key", "k"), ("name", "l"), ("queue", "q"), ("id", "1")];
            let in_path = names.into_iter().filter(|(name, _)| request.contains(&format!("{{{name}}}")));
            let parameters: Vec<_> = in_path.chain([("x-forwarded-for", "1.2.3.4")]).collect();
            let is_open = request == "GET /v1/openapi.json";
            assert_eq!(caller.call(request, &parameters, "").status, if is_open { 200 } else { status }, "{request}");
        }
    };
    from_elsewhere(&mut caller, 403);
    let mut keyed = Single::new();
    keyed.start(&[("KEY", &"ab".repeat(32))]).unwrap();
    caller.node = keyed.http;
    from_elsewhere(&mut caller, 401);
    drop(keyed);

    caller.node = leader;
    without_a_majority(&mut caller, &nodes);
    let (described, mut used) = (described(&api), caller.used);
    // `edge.rs` has the node with too many streams.
    used.insert("GET /v1/watch 503".to_owned());
    // These write only after a read has found jobs, and the majority cannot be stopped just between both.
    used.extend(["clear", "jobs/{id}/release"].map(|rest| format!("POST {QUEUE}/{rest} 504")));
    let unused: Vec<_> = described.difference(&used).collect();
    let undescribed: Vec<_> = used.difference(&described).filter(|part| !part.contains("x-forwarded-for")).collect();
    assert!(unused.is_empty() && undescribed.is_empty(), "unused: {unused:?}, undescribed: {undescribed:?}");
}

#[test]
fn clients_cannot_use_the_names_of_the_library() {
    let nodes = start();
    let mut caller = Caller::new(nodes.iter().next().unwrap().http());
    let (wish, lease) = (r#"{"owner":"a","ttl_ms":10000}"#, r#"{"owner":"a","token":1}"#);
    for (request, parameter, body) in [
        ("POST /v1/locks/{name}/acquire", ("name", "slimcluster/keeper/queues"), wish),
        ("POST /v1/locks/{name}/acquire", ("name", "slimcluster%2Ftask%2Freport"), wish),
        ("POST /v1/locks/{name}/renew", ("name", "slimcluster/shards/s/1/0"), lease),
        ("POST /v1/queues/q/jobs", ("idempotency_key", "slimcluster/schedule/1/2"), ""),
    ] {
        let answer = caller.call(request, &[parameter], body);
        assert!(answer.status == 400 && answer.json().to_string().contains("the library"), "{}", answer.json());
    }
    assert_eq!(caller.call("POST /v1/locks/slimcluster/acquire", &[], wish).status, 200);
    // A client may have such a lock from an earlier release.
    assert_eq!(caller.call("POST /v1/locks/slimcluster/task/report/release", &[], lease).status, 409);
}

fn keys(caller: &mut Caller, other: SocketAddr) {
    let (get, put, delete) = (&format!("GET {KEY}"), &format!("PUT {KEY}"), &format!("DELETE {KEY}"));
    let revision = |answer: &Answer| answer.json()["revision"].as_u64().unwrap();
    let first = revision(&caller.call(put, &[("key", "a/b%2Fc%20d")], "hello"));
    let here = std::mem::replace(&mut caller.node, other);
    let found = caller.call(get, &[("key", "a%2Fb/c%20d")], "");
    assert_eq!((found.status, found.revision, &found.body[..]), (200, Some(first), &b"hello"[..]));
    caller.node = here;
    assert_eq!(caller.call(get, &[("key", "none")], "").status, 404);

    let key = ("key", "k");
    caller.call(put, &[key, ("if_revision", "7")], "x").is(409, json!({ "revision": null }));
    let second = revision(&caller.call(put, &[key, ("if_revision", "absent")], [0xff, 0]));
    caller.call(put, &[key, ("if_revision", "absent")], "x").is(409, json!({ "revision": second }));
    let list = "GET /v1/kv";
    let entry = json!({ "key": "k", "value": { "base64": "/wA=" }, "revision": second });
    let page = caller.call(list, &[("prefix", ""), ("after", "a/b/c%20d"), ("limit", "1")], "").is(200, json!([entry]));
    assert!(page.revision >= Some(second));
    caller.call(list, &[("prefix", "a"), ("after", "k")], "").is(200, json!([]));
    caller.call(delete, &[key, ("if_revision", "1")], "").is(409, json!({ "revision": second }));
    assert!(revision(&caller.call(delete, &[key, ("if_revision", &second.to_string())], "")) > second);

    assert_eq!(caller.call(put, &[key, ("ttl_ms", "1000")], "short").status, 200);
    let begin = Instant::now();
    until(PATIENCE, "the expiry", || caller.call(get, &[key], "").status != 200);
    assert!((Duration::from_millis(900)..PATIENCE).contains(&begin.elapsed()), "{:?}", begin.elapsed());

    let long = "k".repeat(513);
    for (request, parameters, size) in [
        (get, &[("key", &*long)][..], 0),
        (put, &[("key", &*long)], 1),
        (put, &[key, ("ttl_ms", "1")], 1),
        (put, &[key, ("ttl_ms", "soon")], 1),
        (put, &[key, ("if_revision", "never")], 1),
        (put, &[key, ("lock", "l")], 1),
        (put, &[key], (1 << 20) + 1),
        (delete, &[key, ("token", "1")], 0),
        (&list.to_owned(), &[("limit", "1001")], 0),
        (&list.to_owned(), &[("limit", "0")], 0),
    ] {
        let answer = caller.call(request, parameters, vec![b'x'; size]);
        assert_eq!(
            (answer.status, String::from_utf8(answer.body).unwrap().lines().count()),
            (400, 1),
            "{parameters:?}"
        );
    }
    assert_eq!(caller.call(put, &[key], vec![0; 3 << 20]).status, 413);
}

/// Reads events until one has this id. Returns their names and keys, with the id if there is one.
fn events(caller: &mut Caller, parameters: &[(&str, &str)], until: u64) -> Vec<(String, String, Option<u64>)> {
    let answer = caller.open("GET /v1/watch", parameters, b"");
    assert_eq!(answer.headers()["content-type"], "text/event-stream");
    let (mut found, mut name, mut key) = (Vec::new(), String::new(), String::new());
    let mut id = None;
    for line in BufReader::new(answer.into_body().into_reader()).lines() {
        let line = line.unwrap();
        match line.split_once(": ") {
            Some(("event", text)) => name = text.to_owned(),
            Some(("data", text)) => {
                let data: Value = serde_json::from_str(text).unwrap();
                key = data["key"].as_str().unwrap_or_default().to_owned();
            }
            Some(("id", text)) => id = text.split('@').next().unwrap().parse().ok(),
            _ => {
                found.push((std::mem::take(&mut name), std::mem::take(&mut key), id));
                if id.take() >= Some(until) {
                    break;
                }
            }
        }
    }
    found
}

fn watches(caller: &mut Caller) {
    let put = format!("PUT {KEY}");
    let revision = |caller: &mut Caller, request: &str, key| {
        caller.call(request, &[("key", key)], "v").json()["revision"].as_u64().unwrap()
    };
    let first = revision(caller, &put, "w/1");
    let second = revision(caller, &put, "w/2");
    let third = revision(caller, &format!("DELETE {KEY}"), "w/1");
    let event = |name: &str, key: &str, id| (name.to_owned(), key.to_owned(), id);
    // The present keys come first. The last one says that nothing is missing.
    let state = events(caller, &[("prefix", "w/")], third);
    assert_eq!(state, [event("put", "w/2", Some(third))]);
    let later = [event("put", "w/2", Some(second)), event("delete", "w/1", Some(third))];
    assert_eq!(events(caller, &[("prefix", "w/"), ("from", &first.to_string())], third), later);
    let (from, last) = (first.to_string(), second.to_string());
    let resumed = events(caller, &[("prefix", "w/"), ("from", &from), ("Last-Event-ID", &last)], third);
    assert_eq!(resumed, later[1..]);
    assert_eq!(events(caller, &[("prefix", "w/"), ("from", &from), ("full_ids", "false")], third), later);
    assert_eq!(caller.call("GET /v1/watch", &[("from", "999999999")], "").status, 400);
}

fn locks(caller: &mut Caller, other: SocketAddr) {
    let [acquire, renew, release] =
        ["acquire", "renew", "release"].map(|verb| format!("POST /v1/locks/{{name}}/{verb}"));
    let name = [("name", "invoices%2F2026")];
    let wish = |owner: &str, wait: u64| json!({ "owner": owner, "ttl_ms": 10_000, "wait_ms": wait }).to_string();
    let lease = |owner: &str, token: &Value| json!({ "owner": owner, "token": token }).to_string();
    let token = caller.call(&acquire, &name, wish("a", 0)).json()["token"].clone();
    caller.call(&acquire, &name, wish("a", 0)).is(200, json!({ "token": token }));
    caller.call(&acquire, &name, wish("b", 0)).is(409, json!({ "owner": "a" }));
    caller.call(&renew, &name, lease("a", &token)).is(200, json!({ "token": token }));
    caller.call(&renew, &name, lease("b", &token)).is(409, json!({ "owner": "a" }));
    let listed = caller.call("GET /v1/locks", &[], "").json();
    let remaining = listed[0]["remaining_ms"].as_u64().unwrap();
    assert!((5_000..=10_000).contains(&remaining), "{listed}");
    assert_eq!((&listed[0]["name"], &listed[0]["owner"]), (&json!("invoices/2026"), &json!("a")));

    // Writes that depend on the lock.
    let (put, key, text) = (format!("PUT {KEY}"), ("key", "next"), token.to_string());
    let fence = |token| [key, ("lock", name[0].1), ("token", token)];
    assert_eq!(caller.call(&put, &fence(&text), "1").status, 200);
    assert_eq!(caller.call(&put, &fence("1"), "2").status, 409);
    assert_eq!(caller.call(&format!("DELETE {KEY}"), &fence(&text), "").status, 200);

    let mut waiting = Caller::new(other);
    let (order, waits) = (acquire.clone(), wish("b", 15_000));
    let waiting = std::thread::spawn(move || waiting.call(&order, &name, waits).json()["token"].as_u64());
    std::thread::sleep(Duration::from_millis(200));
    caller.call(&release, &name, lease("a", &token)).is(200, json!({ "token": token }));
    let next = waiting.join().unwrap().unwrap();
    assert!(next > token.as_u64().unwrap());
    caller.call(&release, &name, lease("a", &token)).is(409, json!({ "owner": "b" }));
    let begin = Instant::now();
    caller.call(&acquire, &name, wish("c", 1_000)).is(409, json!({ "owner": "b" }));
    assert!(begin.elapsed() > Duration::from_millis(900), "it has waited for {:?}", begin.elapsed());

    for (request, body) in [
        (&acquire, json!({ "owner": "", "ttl_ms": 10_000 })),
        (&acquire, json!({ "owner": "a", "ttl_ms": 999 })),
        (&acquire, json!({ "owner": "a", "ttl_ms": 10_000, "wait_ms": 60_001 })),
        (&acquire, json!({ "owner": "a", "ttl_ms": 10_000, "wait": 1 })),
        (&renew, json!({ "owner": "a" })),
        (&release, json!("a")),
    ] {
        let answer = caller.call(request, &name, body.to_string());
        assert_eq!((answer.status, String::from_utf8(answer.body).unwrap().lines().count()), (400, 1), "{body}");
    }
    for request in [&acquire, &renew, &release] {
        assert_eq!(caller.call(request, &name, vec![b' '; (2 << 20) + 1]).status, 413);
    }
    for request in ["GET /v1/locks", "GET /v1/members", "GET /v1/leader", "GET /v1/openapi.json", "GET /v1/queues"] {
        assert_eq!(caller.call(request, &[("unknown", "1")], "").status, 400);
        caller.used.remove(&format!("{request} unknown"));
    }
}

/// A leader that loses its majority cannot know the outcome of what it has taken. A moment later, it refuses
/// everything.
fn without_a_majority(caller: &mut Caller, nodes: &Nodes) {
    let lock = |verb: &str| format!("POST /v1/locks/{{name}}/{verb}");
    let lease = r#"{"owner":"z","token":1}"#;
    let of_job = |request: &str, body| (request.replace("Q", QUEUE), vec![("queue", "z"), ("id", "0")], body);
    let of_queue = |request: &str, name, body| (request.replace("Q", QUEUE), vec![("queue", name)], body);
    let (push, token) = (of_queue("POST Q/jobs", "z", ""), r#"{"token":0}"#);
    let requests = [
        push.clone(),
        of_queue("POST Q/claim", "z", r#"{"owner":"z","ttl_ms":600000}"#),
        of_queue("POST Q/finish", "z", r#"{"jobs":[]}"#),
        of_queue("POST Q/pause", "1", ""),
        of_queue("POST Q/resume", "1", ""),
        of_queue("DELETE Q", "1", ""),
        of_job("POST Q/jobs/{id}/finish", token),
        of_job("POST Q/jobs/{id}/extend", token),
        of_job("POST Q/jobs/{id}/fail", token),
        of_job("POST Q/jobs/{id}/snooze", token),
        of_job("POST Q/jobs/{id}/cancel", ""),
        of_job("POST Q/jobs/{id}/retry", ""),
        of_job("DELETE Q/jobs/{id}", ""),
        (format!("PUT {KEY}"), vec![("key", "z")], "z"),
        (format!("DELETE {KEY}"), vec![("key", "z")], ""),
        ("GET /v1/locks".to_owned(), vec![], ""),
        (lock("acquire"), vec![("name", "z")], r#"{"owner":"z","ttl_ms":10000}"#),
        (lock("renew"), vec![("name", "z")], lease),
        (lock("release"), vec![("name", "z")], lease),
    ];
    let mut left: Vec<_> = requests.to_vec();
    let mut stopped: Vec<&Node> = Vec::new();
    let begin = Instant::now();
    // A slow machine can miss the moment between both.
    while !left.is_empty() {
        assert!(begin.elapsed() < 3 * PATIENCE, "no 504 for {left:?}");
        stopped.drain(..).for_each(|node| node.signal(Signal::CONT).unwrap());
        let leader = caller.call("GET /v1/leader", &[], "");
        let Some(leader) = leader.json()["http"].as_str().and_then(|leader| leader.parse().ok()) else { continue };
        caller.node = leader;
        // A claim writes only if a job is ready.
        (0..200).for_each(|_| drop(caller.call(&push.0, &push.1, "")));
        let call_all = || left.iter().cloned().map(|it| std::thread::spawn(move || until_refused(leader, it)));
        let mut callers: Vec<_> = call_all().collect();
        std::thread::sleep(Duration::from_millis(100));
        stopped = nodes.iter().filter(|node| node.http() != leader).collect();
        stopped.iter().for_each(|node| node.signal(Signal::STOP).unwrap());
        // `retry` reads after its write, and the stop may have met that read. A new request begins with the write.
        callers.extend(call_all());
        let seen: Vec<Caller> = callers.into_iter().map(|thread| thread.join().unwrap()).collect();
        seen.iter().for_each(|seen| caller.used.extend(seen.used.iter().cloned()));
        left.retain(|(request, ..)| !caller.used.contains(&format!("{request} 504")));
    }
    let reads = [
        (format!("GET {KEY}"), vec![("key", "z")], ""),
        ("GET /v1/kv".to_owned(), vec![], ""),
        ("GET /v1/leader".to_owned(), vec![], ""),
        ("GET /v1/queues".to_owned(), vec![], ""),
        of_queue("GET Q", "z", ""),
        of_queue("GET Q/jobs", "z", ""),
        of_queue("GET Q/dead", "z", ""),
        of_job("GET Q/jobs/{id}", ""),
        of_queue("POST Q/clear", "z", ""),
        of_job("POST Q/jobs/{id}/release", ""),
    ];
    let (node, refused) = (caller.node, requests.into_iter().chain(reads));
    let refuse = move |(request, parameters, body): (String, Vec<_>, _)| {
        let mut caller = Caller::new(node);
        assert_eq!(caller.call(&request, &parameters, body).status, 503, "{request}");
        caller.used
    };
    let callers: Vec<_> = refused.map(|request| std::thread::spawn(move || refuse(request))).collect();
    caller.used.extend(callers.into_iter().flat_map(|thread| thread.join().unwrap()));
    let mut watch = super::single::ask(caller.node, "GET /v1/watch?from=1", &[], "");
    assert_eq!((watch.status, &*watch.event().0), (200, "stale"));
    stopped.into_iter().for_each(|node| node.signal(Signal::CONT).unwrap());
    assert!(
        std::iter::repeat_with(|| watch.event().0)
            .take_while(|event| !event.is_empty())
            .any(|event| event == "current")
    );
}

/// Repeats a request until the node cannot answer it.
fn until_refused(node: SocketAddr, (request, parameters, body): (String, Vec<(&str, &str)>, &str)) -> Caller {
    let mut caller = Caller::new(node);
    while caller.call(&request, &parameters, body).status < 500 {}
    caller
}
