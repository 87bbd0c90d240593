//! Three nodes do each job, whatever happens to one of them.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep, spawn};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use slimcluster_harness::{Client, LOOK_INTERVAL, Node, Nodes, Signal, until};

/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(30);

/// Repeats the request until it succeeds. A mail may be ordered twice.
fn call(node: SocketAddr, method: &str, path: &str) -> Value {
    let answer = until(PATIENCE, &format!("{method} {path} at {node}"), || {
        Client::new(node, PATIENCE).call(method, path).ok().filter(|answer| answer.status == 200)
    });
    serde_json::from_str(&answer.body).unwrap()
}

#[test]
fn each_job_is_done_once() {
    let mut nodes = Nodes::new(Path::new(env!("CARGO_BIN_EXE_jobs")), None).unwrap();
    nodes.iter_mut().try_for_each(Node::start).unwrap();
    let all: Vec<SocketAddr> = nodes.iter().map(Node::http).collect();
    let leader = call(all[0], "GET", "/v1/leader")["name"].as_str().unwrap().to_owned();
    let living: Vec<SocketAddr> = nodes.iter().filter(|node| node.name() != leader).map(Node::http).collect();

    let mut customers: Vec<_> = living
        .iter()
        .copied()
        .enumerate()
        .map(|(at, node)| {
            spawn(move || {
                (0..30).for_each(|mail| drop(call(node, "POST", &format!("/mails/{at}-{mail}"))));
                (0..30).map(|_| call(node, "POST", "/invoices").as_u64().unwrap()).collect::<Vec<_>>()
            })
        })
        .collect();
    call(living[0], "PUT", "/v1/kv/mails/from-the-outbox");
    sleep(Duration::from_millis(100));
    nodes.named(&leader).unwrap().kill().unwrap();
    let mut invoices: Vec<u64> = customers.drain(..).flat_map(|customer| customer.join().unwrap()).collect();
    invoices.sort_unstable();
    let count = invoices.len();
    invoices.dedup();
    assert_eq!(invoices.len(), count, "an invoice number was given twice");

    let is_done = || {
        let keys = |prefix| call(living[0], "GET", &format!("/v1/kv?prefix={prefix}")).as_array().unwrap().len();
        keys("mails/") == 0 && keys("sent/") == 61 && keys("reports/") == 1
    };
    until(PATIENCE, "the end of all jobs", is_done);
}

#[test]
fn a_tenant_gets_its_digests_until_it_is_deleted() {
    let nodes = Nodes::new(Path::new(env!("CARGO_BIN_EXE_jobs")), None).unwrap().started(PATIENCE);
    let all: Vec<SocketAddr> = nodes.iter().map(Node::http).collect();
    let succeeds = |node: usize, method: &str, cron: &str| {
        let request = || Client::new(all[node], PATIENCE).send(method, "/tenants/anna", cron);
        until(PATIENCE, method, || request().is_ok_and(|answer| answer.status == 200));
    };
    let keys = || call(all[2], "GET", "/v1/kv").to_string();
    succeeds(0, "PUT", "* * * * * *");
    until(PATIENCE, "a digest", || keys().contains("sent/anna"));
    // A mail that is being sent writes its key again.
    until(PATIENCE, "the end of all its keys", || {
        succeeds(1, "DELETE", "");
        !keys().contains("anna")
    });
}

/// Returns whether the node has acknowledged the mail. It is safe to repeat.
fn push(node: SocketAddr, customer: usize, number: usize) -> std::io::Result<bool> {
    let to = format!("{customer}-{number:05}");
    let body = json!({ "to": to, "text": "hello" }).to_string();
    let mut stream = TcpStream::connect(node)?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    let path = format!("/v1/queues/mails/jobs?key={customer}&ordered=true&idempotency_key={to}");
    let head =
        format!("POST {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer.starts_with("HTTP/1.1 200"))
}

fn wait_until_healthy(nodes: &Nodes) {
    until(2 * PATIENCE, "all nodes vote", || nodes.iter().all(Node::is_healthy));
}

fn have_mishaps(nodes: &mut Nodes) {
    let first = nodes.iter().next().unwrap().http();
    let slots = || call(first, "GET", "/v1/queues/mails")["slots"].clone();
    until(2 * PATIENCE, "all copies work", || slots() == 24);
    let leader = call(first, "GET", "/v1/leader")["name"].as_str().unwrap().to_owned();
    let leader = nodes.named(&leader).unwrap();
    leader.kill().and_then(|()| leader.start()).unwrap();
    wait_until_healthy(nodes);

    until(2 * PATIENCE, "all copies work again", || slots() == 24);
    nodes.named("n2").unwrap().signal(Signal::STOP).unwrap();
    until(2 * PATIENCE, "the paused copy has lost its jobs", || slots() == 16);
    nodes.named("n2").unwrap().signal(Signal::CONT).unwrap();
    wait_until_healthy(nodes);

    nodes.named("n3").unwrap().kill().unwrap();
    std::fs::remove_dir_all(nodes.dir().join("n3")).unwrap();
    nodes.named("n3").unwrap().start().unwrap();
    wait_until_healthy(nodes);

    for name in ["n1", "n2", "n3"] {
        let node = nodes.named(name).unwrap();
        node.terminate().and_then(|()| node.ended_well(PATIENCE)).and_then(|()| node.start()).unwrap();
        wait_until_healthy(nodes);
    }
}

#[test]
fn no_mail_is_lost_or_out_of_order_through_a_kill_a_pause_a_wiped_disk_and_a_deployment() {
    let mut nodes = Nodes::new(Path::new(env!("CARGO_BIN_EXE_jobs")), None).unwrap();
    nodes.iter_mut().try_for_each(Node::start).unwrap();
    wait_until_healthy(&nodes);
    let (all, is_over) = (nodes.iter().map(Node::http).collect::<Vec<_>>(), AtomicBool::new(false));
    let order_mails = |customer| {
        let (mut pushed, mut is_open, mut nodes) = (0, false, all.iter().cycle());
        let mut since = Instant::now();
        while (is_open || !is_over.load(Ordering::Relaxed)) && since.elapsed() < PATIENCE {
            is_open = !push(*nodes.next().unwrap(), customer, pushed).unwrap_or(false);
            if !is_open {
                (pushed, since) = (pushed + 1, Instant::now());
            }
            sleep(2 * LOOK_INTERVAL);
        }
        assert!(!is_open, "no node takes the mail");
        pushed
    };
    let pushed = scope(|scope| {
        let customers = [0, 1, 2, 3].map(|customer| scope.spawn(move || order_mails(customer)));
        let mishaps = scope.spawn(|| have_mishaps(&mut nodes)).join();
        is_over.store(true, Ordering::Relaxed);
        mishaps.unwrap();
        customers.map(|customer| customer.join().unwrap())
    });

    let counts = || call(all[0], "GET", "/v1/queues/mails");
    until(2 * PATIENCE, "all mails are sent", || counts()["finished"] == pushed.iter().sum::<usize>());
    assert_eq!(["delayed", "ready", "running", "dead"].map(|state| counts()[state].clone()), [0; 4]);
    for (customer, pushed) in pushed.into_iter().enumerate() {
        let mut sent: BTreeMap<String, u64> = BTreeMap::new();
        while sent.len() < pushed {
            let after = sent.keys().next_back().cloned().unwrap_or_default();
            let page = call(all[0], "GET", &format!("/v1/kv?prefix=sent/{customer}-&after={after}"));
            let page = page.as_array().filter(|page| !page.is_empty()).expect("no lost mail");
            sent.extend(
                page.iter().map(|key| (key["key"].as_str().unwrap().into(), key["revision"].as_u64().unwrap())),
            );
        }
        assert!(pushed > 10 && sent.values().is_sorted(), "{pushed} mails: {sent:?}");
    }
    nodes.kill_all();
    nodes.remove_data();
}
