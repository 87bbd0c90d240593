//! Clients write keys and take locks on three nodes, which are killed and stopped meanwhile. One order must explain all
//! answers.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};
use slimcluster_sim::checkers::linearizability::{KeyAnswer, KeyCall, Model, Record, check, check_key};
use ureq::Agent;

use super::{Node, PATIENCE, porcupine, signal, start};

const KEYS: u64 = 4;
const LOCKS: u64 = 3;
/// A lock ends earlier only if its owner gives it back, so the model needs no time.
const TTL_MS: u64 = 60_000;
/// The search takes one step for each operation, and some more where operations overlap.
const WORK_MAX: u64 = 50_000_000;

#[derive(Clone, Debug, PartialEq)]
pub enum LockCall {
    Acquire { owner: u64 },
    Release { owner: u64, token: u64 },
}

/// The last token, and its owner if the lock is not free.
pub type Holder = (u64, Option<u64>);

pub struct OneLock;

impl Model for OneLock {
    type State = Holder;
    type Input = LockCall;
    /// The token, if the caller got the lock.
    type Output = Option<u64>;

    fn initial(&self) -> Holder {
        (0, None)
    }

    fn step(&self, (last, holder): &Holder, input: &LockCall, output: Option<&Option<u64>>) -> Option<Holder> {
        match (input, output) {
            (LockCall::Acquire { owner }, Some(Some(token))) => {
                let is_right = if *holder == Some(*owner) { token == last } else { holder.is_none() && token > last };
                is_right.then_some((*token, Some(*owner)))
            }
            (LockCall::Release { owner, token }, _) if *holder == Some(*owner) && token == last => Some((*last, None)),
            // A lock may be busy because of a request whose client has gone.
            _ => Some((*last, *holder)),
        }
    }

    fn is_read(&self, _: &LockCall) -> bool {
        false
    }
}

/// The number of a key or lock, and a call about it.
type About<I, O> = (u64, Record<I, O>);

#[derive(Clone)]
struct Client {
    agent: Agent,
    nodes: Vec<SocketAddr>,
    began: Instant,
    ends: Arc<AtomicBool>,
    number: u64,
    random: u64,
}

impl Client {
    fn below(&mut self, limit: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(2 * self.number + 1);
        (self.random >> 33) % limit
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }

    fn url(&mut self, path: &str) -> String {
        let at = self.below(self.nodes.len() as u64) as usize;
        format!("http://{}/v1/{path}", self.nodes[at])
    }

    /// Returns the status and the body, if there is an answer that tells the outcome.
    fn send(&mut self, method: &str, path: &str, body: &str) -> Result<(u16, Value), bool> {
        let url = self.url(path);
        let request = ureq::http::Request::builder().method(method).uri(url).body(body.to_owned()).unwrap();
        let mut answer = self.agent.run(request).map_err(|_| false)?;
        let (status, revision) = (answer.status().as_u16(), answer.headers().get("x-revision").cloned());
        let text = answer.body_mut().read_to_string().map_err(|_| false)?;
        match status {
            503 => Err(true),
            504 => Err(false),
            // The value of a key is no JSON.
            _ => match revision.and_then(|revision| revision.to_str().ok()?.parse::<u64>().ok()) {
                Some(revision) => Ok((status, json!([revision, text]))),
                None => Ok((status, serde_json::from_str(&text).unwrap_or_default())),
            },
        }
    }

    fn use_keys(mut self) -> Vec<About<KeyCall, KeyAnswer>> {
        let (mut records, mut seen) = (Vec::new(), BTreeMap::new());
        while !self.ends.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(self.below(20)));
            let (subject, invoked) = (self.below(KEYS), self.now());
            let value = format!("{}-{}", self.number, records.len());
            let condition = (self.below(3) == 0).then(|| seen.get(&subject).copied().flatten());
            let (call, sent) = if self.below(2) == 0 {
                (KeyCall::Get, self.send("GET", &format!("kv/{subject}"), ""))
            } else {
                let query = match condition {
                    None => String::new(),
                    Some(None) => "?if_revision=absent".to_owned(),
                    Some(Some(revision)) => format!("?if_revision={revision}"),
                };
                let path = format!("kv/{subject}{query}");
                (KeyCall::Put { value: value.clone(), condition }, self.send("PUT", &path, &value))
            };
            let answer = match sent {
                Ok((200, found)) if call == KeyCall::Get => {
                    KeyAnswer::Found(serde_json::from_value(found).expect("a revision and a value"))
                }
                Ok((404, _)) => KeyAnswer::Found(None),
                Ok((200, written)) => KeyAnswer::Written(written["revision"].as_u64().unwrap()),
                Ok((409, present)) => KeyAnswer::Conflict(present["revision"].as_u64()),
                Ok(other) => panic!("{call:?} got {other:?}"),
                // Certainly without effect, like a read without an answer.
                Err(is_refused) if is_refused || call == KeyCall::Get => continue,
                Err(_) => {
                    records.push((subject, Record { client: self.number, call, invoked, answer: None }));
                    continue;
                }
            };
            let revision = match &answer {
                KeyAnswer::Found(found) => found.as_ref().map(|(revision, _)| *revision),
                KeyAnswer::Written(revision) => Some(*revision),
                KeyAnswer::Conflict(revision) => *revision,
            };
            seen.insert(subject, revision);
            let answer = Some((self.now(), answer));
            records.push((subject, Record { client: self.number, call, invoked, answer }));
        }
        records
    }

    /// Repeats the request until the outcome is known. The token is `None` if another client has the lock.
    fn settle(&mut self, path: &str, body: &Value) -> Option<u64> {
        loop {
            match self.send("POST", path, &body.to_string()) {
                Ok((200, answer)) => return Some(answer["token"].as_u64().unwrap()),
                Ok((409, _)) => return None,
                Ok(other) => panic!("{path} {body} got {other:?}"),
                Err(_) => sleep(Duration::from_millis(50)),
            }
        }
    }

    fn use_locks(mut self) -> Vec<About<LockCall, Option<u64>>> {
        let (mut records, owner) = (Vec::new(), self.number);
        while !self.ends.load(Ordering::Relaxed) {
            let (subject, wait) = (self.below(LOCKS), [0, 500][self.below(2) as usize]);
            let wish = json!({ "owner": owner.to_string(), "ttl_ms": TTL_MS, "wait_ms": wait });
            let invoked = self.now();
            let token = self.settle(&format!("locks/{subject}/acquire"), &wish);
            let answer = Some((self.now(), token));
            records.push((subject, Record { client: owner, call: LockCall::Acquire { owner }, invoked, answer }));
            sleep(Duration::from_millis(self.below(20)));
            let Some(token) = token else { continue };
            let (invoked, lease) = (self.now(), json!({ "owner": owner.to_string(), "token": token }));
            let released = self.settle(&format!("locks/{subject}/release"), &lease);
            let answer = Some((self.now(), released));
            records
                .push((subject, Record { client: owner, call: LockCall::Release { owner, token }, invoked, answer }));
        }
        records
    }

    /// Follows the changes of all keys, on one node after the other. Returns revision, key and value of each.
    fn follow(mut self, log: &Mutex<Vec<(u64, u64, String)>>) {
        let (mut last, mut pending) = (0, Vec::new());
        while !self.ends.load(Ordering::Relaxed) {
            let url = self.url(&format!("watch?from={last}"));
            pending.clear();
            let Some(answer) = self.agent.get(url).call().ok().filter(|answer| answer.status() == 200) else {
                sleep(Duration::from_millis(50));
                continue;
            };
            for line in BufReader::new(answer.into_body().into_reader()).lines() {
                let Ok(line) = line else { break };
                assert_ne!(line, "event: compacted", "the watch has missed changes after {last}");
                if let Some(data) = line.strip_prefix("data: ") {
                    let data: Value = serde_json::from_str(data).unwrap();
                    let key = data["key"].as_str().unwrap().parse().unwrap();
                    pending.push((data["revision"].as_u64().unwrap(), key, data["value"].as_str().unwrap().to_owned()));
                } else if let Some(id) = line.strip_prefix("id: ") {
                    let id = id.parse().unwrap();
                    assert!(id >= last, "{id} after {last}");
                    last = id;
                    log.lock().unwrap().append(&mut pending);
                }
            }
        }
    }
}

/// The calls about one key or lock.
fn about<I: Clone, O: Clone>(records: &[About<I, O>], wanted: u64) -> Vec<Record<I, O>> {
    records.iter().filter(|(subject, _)| *subject == wanted).map(|(_, record)| record.clone()).collect()
}

#[test]
fn one_order_explains_all_answers() {
    let seconds = std::env::var("AGENT_SECONDS").map_or(8, |seconds| seconds.parse().unwrap());
    let mut nodes = start();
    let config = Agent::config_builder().http_status_as_error(false).timeout_global(None);
    let agent = config.timeout_connect(Some(PATIENCE)).timeout_recv_response(Some(PATIENCE)).build().new_agent();
    let (ends, ends_watch) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let random = std::process::id().into();
    let client = |number| Client {
        agent: agent.clone(),
        nodes: nodes.iter().map(Node::http).collect(),
        began: Instant::now(),
        ends: Arc::clone(&ends),
        number,
        random,
    };
    let first = client(0);
    let client = |number| Client { number, ..first.clone() };
    let writers: Vec<_> = (1..=4).map(client).map(|client| spawn(|| client.use_keys())).collect();
    let owners: Vec<_> = (5..=8).map(client).map(|client| spawn(|| client.use_locks())).collect();
    let log = Arc::new(Mutex::new(Vec::new()));
    let (follower, shared) = (Client { ends: Arc::clone(&ends_watch), ..client(9) }, Arc::clone(&log));
    let follower = spawn(move || follower.follow(&shared));

    let mut chaos = client(10);
    while chaos.began.elapsed() < Duration::from_secs(seconds) {
        sleep(Duration::from_millis(200 + chaos.below(1_000)));
        let node = nodes.iter_mut().nth(chaos.below(3) as usize).unwrap();
        if chaos.below(2) == 0 {
            node.kill().unwrap();
            sleep(Duration::from_millis(chaos.below(1_000)));
            node.start().unwrap();
        } else {
            signal(node, Signal::STOP);
            sleep(Duration::from_millis(chaos.below(2_000)));
            signal(node, Signal::CONT);
        }
    }
    ends.store(true, Ordering::Relaxed);
    let keys: Vec<_> = writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect();
    let locks: Vec<_> = owners.into_iter().flat_map(|owner| owner.join().unwrap()).collect();
    // The last change, so that the follower has seen all before it.
    let mut last = client(11);
    while last.send("PUT", "kv/99", "the end").is_err() {
        sleep(Duration::from_millis(50));
    }
    let begin = Instant::now();
    while log.lock().unwrap().last().is_none_or(|(_, key, _)| *key != 99) {
        assert!(begin.elapsed() < PATIENCE, "the watch does not arrive at the end\n{}", nodes.last_words());
        sleep(Duration::from_millis(50));
    }
    ends_watch.store(true, Ordering::Relaxed);
    nodes.kill_all();
    follower.join().unwrap();

    let log = log.lock().unwrap();
    assert!(log.windows(2).all(|pair| pair[0].0 < pair[1].0), "the watch repeats changes");
    let revisions: BTreeMap<String, u64> = log.iter().map(|(revision, _, value)| (value.clone(), *revision)).collect();
    for key in 0..KEYS {
        check_key(&about(&keys, key), &revisions, WORK_MAX).unwrap_or_else(|why| panic!("key {key}: {why}"));
        assert!(porcupine::accepts_key(&about(&keys, key)), "porcupine refuses key {key}: {:?}", about(&keys, key));
    }
    for lock in 0..LOCKS {
        let order = check(&OneLock, &mut Record::history(&about(&locks, lock)), &[], WORK_MAX);
        assert!(order.is_ok(), "lock {lock}: {}", order.unwrap_err());
        assert!(porcupine::accepts_lock(&about(&locks, lock)), "porcupine refuses lock {lock}");
    }
    let (answered, unknown) = (keys.len(), keys.iter().filter(|(_, record)| record.answer.is_none()).count());
    let granted = locks.iter().filter(|(_, record)| matches!(record.answer, Some((_, Some(_))))).count();
    println!("{answered} operations on keys, {unknown} without an answer; {} on locks, {granted} granted", locks.len());
    assert!(answered > 100 && granted > 20, "too little has happened\n{}", nodes.last_words());
}
