//! Agents with `--etcd`: etcdctl, the password, and histories under kills and pauses.

use std::net::SocketAddr;
use std::process::Command;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};
use slimcluster_sim::Random;
use slimcluster_sim::checkers::linearizability::{KeyAnswer, KeyCall, Record};

use super::single::Single;
use super::{Node, PATIENCE, porcupine, signal, start_with};

#[test]
fn etcdctl_works_with_the_password_and_not_without() {
    if Command::new("etcdctl").output().is_err() {
        return assert!(std::env::var_os("ETCD_REQUIRED").is_none(), "there is no etcdctl");
    }
    let (mut agent, address) = (Single::new(), Single::new().http.to_string());
    assert!(agent.start(&[("ETCD", "0.0.0.0:0")]).unwrap_err().contains("--etcd-cert"));
    agent.start(&[("ETCD", &address), ("ETCD_USER", "root:a:b\r\n")]).unwrap();
    for (arguments, expected) in [
        ("put greeting hello", "user name is empty"),
        ("--user root:a put greeting hello", "authentication failed"),
        ("--user root:a:b put greeting hello", "OK"),
        ("--user root:a:b get --prefix greet", "greeting\nhello"),
        ("--user root:a:b lock invoices echo inside", "inside"),
        ("--user root:a:b lease grant 60", "granted with TTL(60s)"),
        ("--user root:a:b endpoint health", "is healthy"),
        ("--user root:a:b endpoint status", "3.6.0"),
        ("--user root:a:b endpoint status --cluster", "3.6.0"),
        ("--user root:a:b defrag --cluster", "Finished defragmenting"),
        ("--user root:a:b member list", "started, a, "),
    ] {
        let options = ["--endpoints", &address, "--dial-timeout=20s", "--command-timeout=20s"];
        let output = Command::new("etcdctl").args(options).args(arguments.split(' ')).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains(expected), "{arguments}: {text}");
    }
}

#[test]
fn porcupine_accepts_the_histories_under_kills_and_pauses() {
    let mut nodes = start_with(|nodes| nodes.with_option("--etcd", "127.0.0.1:0"));
    let logs: Vec<_> = nodes.iter().map(Node::name).map(|name| nodes.dir().join(format!("{name}.log"))).collect();
    let address = |node: u64| {
        let log = std::fs::read_to_string(&logs[node as usize]).ok()?;
        log.rsplit_once("serving etcd on ")?.1.split_once(',')?.0.parse().ok()
    };
    let began = Instant::now();
    let records: Vec<_> = scope(|scope| {
        let clients: Vec<_> = (0..4).map(|client| scope.spawn(move || use_key(client, began, address))).collect();
        for round in (0..).take_while(|round| *round < 6 || clients.iter().any(|client| !client.is_finished())) {
            sleep(Duration::from_millis(700));
            let node = nodes.iter_mut().nth(round % 3).unwrap();
            if round % 2 == 0 {
                node.kill().and_then(|()| node.start()).unwrap();
            } else {
                signal(node, Signal::STOP);
                sleep(Duration::from_millis(900));
                signal(node, Signal::CONT);
            }
        }
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    assert!(porcupine::accepts_key(&records), "{records:?}");
    assert!(records.iter().filter(|record| record.answer.is_some()).count() > 400, "{}", nodes.last_words());
    nodes.kill_all();
    nodes.remove_data();
}

fn use_key(
    client: u64,
    began: Instant,
    address: impl Fn(u64) -> Option<SocketAddr>,
) -> Vec<Record<KeyCall, KeyAnswer>> {
    let (mut rng, mut records, now) = (Random::new(client), Vec::new(), || began.elapsed().as_micros() as u64);
    let number = |field: &Value| field.as_str()?.parse::<u64>().ok();
    while records.len() < 300 {
        assert!(began.elapsed() < 10 * PATIENCE, "the agents do not answer");
        sleep(Duration::from_millis(rng.below(40)));
        let (Some(node), invoked) = (address(rng.below(3)), now()) else { continue };
        // A client writes only where it has just read, so few writes stay without an answer.
        let Some(read) = post(node, "range", &json!({"key": "YQ=="})) else { continue };
        let kv = &read["kvs"][0];
        let found = KeyAnswer::Found(number(&kv["mod_revision"]).zip(kv["value"].as_str().map(str::to_owned)));
        records.push(Record { client, call: KeyCall::Get, invoked, answer: Some((now(), found)) });
        // Eight digits are valid base64.
        let (value, invoked) = (format!("{client}{:07}", records.len()), now());
        let written = post(node, "put", &json!({"key": "YQ==", "value": value}));
        let answer = written.map(|it| (now(), KeyAnswer::Written(number(&it["header"]["revision"]).unwrap())));
        records.push(Record { client, call: KeyCall::Put { value, condition: None }, invoked, answer });
    }
    records
}

fn post(node: SocketAddr, call: &str, body: &Value) -> Option<Value> {
    let request = ureq::post(format!("http://{node}/v3/kv/{call}")).config().timeout_global(Some(PATIENCE)).build();
    request.send(body.to_string()).ok()?.body_mut().read_to_string().ok()?.parse().ok()
}
