//! The HTTP interface and its promises, as clients of three real nodes see them.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::{scope, sleep};
use std::time::Duration;

use serde_json::{Value, json};
use slimcluster_harness::{LOOK_INTERVAL, Node, Nodes, Signal, until};

/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(60);
/// A client of the bank gives up on a paused node after this time.
const CLIENT_PATIENCE: Duration = Duration::from_secs(1);
const LINEARIZABLE: &str = "/sql/query";
const LOCAL: &str = "/sql/query?consistency=local";
const ACCOUNTS: usize = 8;
const OPENING_BALANCE: usize = 100;

/// Returns status and body. The request has no content type. No connection counts as 503, and no answer as 504.
fn post_within(time: Duration, node: SocketAddr, path: &str, body: &str) -> (u16, String) {
    let Ok(mut stream) = TcpStream::connect_timeout(&node, time) else { return (503, "no connection".to_owned()) };
    stream.set_read_timeout(Some(time)).unwrap();
    let head = format!("POST {path} HTTP/1.1\r\nhost: sql\r\nconnection: close\r\ncontent-length: {}", body.len());
    let mut answer = String::new();
    let sent = stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes());
    match sent.and_then(|()| stream.read_to_string(&mut answer)).ok().and(answer.split_once("\r\n\r\n")) {
        Some((head, body)) => (head[9..12].parse().unwrap(), body.to_owned()),
        None => (504, "no answer".to_owned()),
    }
}

fn post(node: SocketAddr, path: &str, body: &str) -> (u16, String) {
    post_within(PATIENCE, node, path, body)
}

fn execute(node: SocketAddr, statements: Value) -> (u16, String) {
    post(node, "/sql/execute", &json!({ "statements": statements }).to_string())
}

#[track_caller]
fn ok((status, body): (u16, String)) -> Value {
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

/// Returns the rows, or nothing if the node cannot answer now.
fn rows(node: SocketAddr, path: &str, sql: &str) -> Option<Value> {
    let answer = post_within(CLIENT_PATIENCE, node, path, &json!({ "sql": sql }).to_string());
    (!matches!(answer.0, 503 | 504)).then(|| ok(answer)["rows"].take())
}

fn wait_until_healthy(nodes: &Nodes) {
    let is_healthy = |node: &Node| node.is_healthy() && rows(node.http(), LINEARIZABLE, "SELECT 1").is_some();
    until(PATIENCE, "all nodes vote and answer", || nodes.iter().all(is_healthy));
}

fn start() -> (Nodes, Vec<SocketAddr>) {
    let nodes = Nodes::new(Path::new(env!("CARGO_BIN_EXE_sql")), None).unwrap();
    let mut nodes = nodes.with_option("--snapshot-bytes", "64KiB").with_option("--replace-after", "2");
    nodes.iter_mut().try_for_each(Node::start).unwrap();
    wait_until_healthy(&nodes);
    let all = nodes.iter().map(Node::http).collect();
    (nodes, all)
}

#[test]
fn slow_reads_and_writes_are_logged_without_their_values() {
    let (mut nodes, all) = start();
    ok(execute(all[0], json!([{ "sql": "CREATE TABLE t (a, b, c)" }])));
    let log = || std::fs::read_to_string(nodes.dir().join("n1.log")).unwrap();
    let count = "WITH n(i) AS (VALUES (1) UNION ALL SELECT i FROM n LIMIT ?) SELECT count(*), 'secret', ? FROM n";
    for prefix in ["", "INSERT INTO t "] {
        // The work grows until it is slow on this machine.
        let is_logged = (18..28).any(|power| {
            let statement = json!({ "sql": format!("{prefix}{count}"), "params": [1 << power, "secret"] });
            match prefix {
                "" => post(all[0], LOCAL, &statement.to_string()),
                _ => execute(all[0], json!([statement])),
            };
            log().contains(&format!("s: {prefix}WITH n(i) AS (VALUES (?)"))
        });
        assert!(is_logged && !log().contains("secret"), "{}", log());
    }
    nodes.kill_all();
    nodes.remove_data();
}

#[test]
fn every_node_keeps_the_contract() {
    let (mut nodes, all) = start();
    ok(execute(all[0], json!([{ "sql": "CREATE TABLE t (id INTEGER PRIMARY KEY, v UNIQUE)" }])));
    for (at, &node) in all.iter().enumerate() {
        let other = all[(at + 1) % all.len()];
        let insert = json!({ "sql": "INSERT INTO t VALUES (7, ?) RETURNING v", "params": ["tea"] });
        let result = json!({ "changes": 1, "last_insert_rowid": 7, "columns": ["v"], "rows": [["tea"]] });
        assert_eq!(ok(execute(node, json!([insert]))), json!({ "results": [result] }));
        let select = json!({ "sql": "SELECT v, ? AS a, ? AS b, ? AS c FROM t", "params": [null, 1.5, [0, 255]] });
        let found = json!({ "columns": ["v", "a", "b", "c"], "rows": [["tea", null, 1.5, [0, 255]]] });
        for (asked, path) in [(other, LINEARIZABLE), (other, "/sql/query?consistency=linearizable"), (node, LOCAL)] {
            assert_eq!(ok(post(asked, path, &select.to_string())), found);
        }

        let half_valid =
            json!([{ "sql": "INSERT INTO t VALUES (8, 8)" }, { "sql": "INSERT INTO t VALUES (9, 'tea')" }]);
        for ((found, answer), status, reason) in [
            (execute(node, half_valid), 400, "UNIQUE"),
            (execute(node, json!([{ "sql": "SELEKT 1" }])), 400, "syntax error"),
            (execute(node, json!([{ "sql": "COMMIT" }])), 400, ""),
            (execute(node, json!([{ "sql": "SELECT ?" }])), 400, "parameter"),
            (post(node, "/sql/execute", "{"), 400, "the body must be"),
            (post(node, "/sql/execute", r#"{"sql":"SELECT 1"}"#), 400, "statements"),
            (post(node, LINEARIZABLE, r#"{"sql":"SELECT ?","params":[{}]}"#), 400, "a number, a text"),
            (post(node, LINEARIZABLE, r#"{"sql":"SELECT * FROM missing"}"#), 400, "no such table"),
            (post(node, LOCAL, r#"{"sql":"DELETE FROM t"}"#), 400, ""),
            (post(node, "/sql/query?consistency=strong", r#"{"sql":"SELECT 1"}"#), 400, "linearizable or local"),
        ] {
            assert!(found == status && answer.contains(reason), "{found} instead of {status} {reason:?}: {answer}");
        }
        assert_eq!(ok(execute(other, json!([{ "sql": "DELETE FROM t" }])))["results"][0]["changes"], 1);
    }

    // The default parser of serde_json changes some of these numbers, so the test compares texts.
    let floats: Vec<f64> = (1..100).map(|step| f64::from(step).sin() * 180.0).collect();
    let echo = json!({ "sql": format!("SELECT {}", vec!["?"; floats.len()].join(",")), "params": floats });
    let (_, answer) = execute(all[0], json!([echo]));
    assert!(answer.contains(&json!(floats).to_string()), "{answer}");

    // A value may be larger than an entry of the log. JSON makes this text six times as long.
    let text =
        |bytes| format!(r#"{{"statements":[{{"sql":"SELECT length(?)","params":["{}"]}}]}}"#, r"\u0001".repeat(bytes));
    assert_eq!(ok(post(all[1], "/sql/execute", &text(1_350_000)))["results"][0]["rows"], json!([[1_350_000]]));

    // Without a majority, only local queries work.
    ok(execute(all[0], json!([{ "sql": "INSERT INTO t VALUES (1, 1)" }])));
    nodes.iter_mut().skip(1).try_for_each(Node::kill).unwrap();
    let select = r#"{"sql":"SELECT id FROM t"}"#;
    scope(|scope| {
        scope.spawn(|| assert_eq!(post(all[0], LINEARIZABLE, select).0, 503));
        let (status, answer) = execute(all[0], json!([{ "sql": "DELETE FROM t" }]));
        assert!(matches!(status, 503 | 504), "{status}: {answer}");
    });
    assert_eq!(ok(post(all[0], LOCAL, select))["rows"], json!([[1]]));
    nodes.kill_all();
    nodes.remove_data();
}

/// The ids of one client's transfers. It was told that all others were not applied.
#[derive(Default)]
struct Receipts {
    acknowledged: BTreeSet<usize>,
    unknown: BTreeSet<usize>,
}

#[derive(Default)]
struct Bank {
    next_id: AtomicUsize,
    acknowledged: AtomicUsize,
    is_closed: AtomicBool,
}

impl Bank {
    fn be_a_client(&self, all: &[SocketAddr]) -> Receipts {
        let (mut receipts, mut nodes) = (Receipts::default(), all.iter().copied().cycle());
        let mut node = all[0];
        while !self.is_closed.load(Relaxed) {
            let id = self.next_id.fetch_add(1, Relaxed);
            let (payer, payee, amount) = (id % ACCOUNTS, id / 3 % ACCOUNTS, id % 61);
            // The debit comes last, so an overdraft must undo the others. The note fills the log.
            let body = json!({ "statements": [
                { "sql": "INSERT INTO transfers (id, payer, payee, amount, note) VALUES (?, ?, ?, ?, ?)",
                  "params": [id, payer, payee, amount, "x".repeat(2_000)] },
                { "sql": "UPDATE accounts SET balance = balance + ? WHERE id = ?", "params": [amount, payee] },
                { "sql": "UPDATE accounts SET balance = balance - ? WHERE id = ?", "params": [amount, payer] },
            ] });
            let (status, answer) = post_within(CLIENT_PATIENCE, node, "/sql/execute", &body.to_string());
            match status {
                200 => drop(receipts.acknowledged.insert(id)),
                504 => drop(receipts.unknown.insert(id)),
                503 => sleep(LOOK_INTERVAL),
                _ => assert!(status == 400 && answer.contains("CHECK"), "{status}: {answer}"),
            }
            self.acknowledged.fetch_add(usize::from(status == 200), Relaxed);
            // A client stays with a working node for a while, so a paused node does not stop the bank.
            if status >= 500 || id.is_multiple_of(32) {
                node = nodes.next().unwrap();
            }
        }
        receipts
    }

    /// Every answer has the same sum, and a linearizable one has all transfers that were acknowledged before.
    fn audit(&self, all: &[SocketAddr]) {
        let sql = "SELECT sum(balance), (SELECT coalesce(max(rowid), 0) FROM transfers) FROM accounts";
        for &node in all.iter().cycle().take_while(|_| !self.is_closed.load(Relaxed)) {
            let before = self.acknowledged.load(Relaxed) as u64;
            if let Some(found) = rows(node, LINEARIZABLE, sql) {
                assert_eq!(found[0][0], ACCOUNTS * OPENING_BALANCE);
                assert!(found[0][1].as_u64().unwrap() >= before, "{found} after {before} transfers");
            }
            // A wiped node may be so stale that it has no tables yet.
            let (status, answer) = post_within(CLIENT_PATIENCE, node, LOCAL, &json!({ "sql": sql }).to_string());
            if !matches!(status, 503 | 504) && !answer.contains("no such table") {
                assert_eq!(ok((status, answer))["rows"][0][0], ACCOUNTS * OPENING_BALANCE);
            }
            sleep(LOOK_INTERVAL);
        }
    }

    fn have_mishaps(&self, nodes: &mut Nodes) {
        let go_on = || {
            let goal = self.acknowledged.load(Relaxed) + 60;
            until(PATIENCE, "transfers succeed", || self.acknowledged.load(Relaxed) >= goal);
        };
        let leader = |nodes: &Nodes| {
            let leads = |node: &&Node| node.view().is_some_and(|view| view["role"] == "leader");
            until(PATIENCE, "a node leads", || nodes.iter().find(leads).map(|node| node.name().to_owned()))
        };
        go_on();

        let killed = leader(nodes);
        nodes.named(&killed).unwrap().kill().unwrap();
        go_on();
        nodes.named(&killed).unwrap().start().unwrap();
        wait_until_healthy(nodes);

        let paused = leader(nodes);
        nodes.named(&paused).unwrap().signal(Signal::STOP).unwrap();
        go_on();
        nodes.named(&paused).unwrap().signal(Signal::CONT).unwrap();
        wait_until_healthy(nodes);

        let wiped = leader(nodes);
        nodes.named(&wiped).unwrap().kill().unwrap();
        let (data, log) = (nodes.dir().join(&wiped), nodes.dir().join(format!("{wiped}.log")));
        std::fs::remove_dir_all(data).and_then(|()| std::fs::remove_file(&log)).unwrap();
        go_on();
        nodes.named(&wiped).unwrap().start().unwrap();
        let has_image = || std::fs::read_to_string(&log).unwrap().contains(r#"the state of "main" has arrived"#);
        until(PATIENCE, "the wiped node gets an image", has_image);
        wait_until_healthy(nodes);
        go_on();

        nodes.kill_all();
        nodes.iter_mut().try_for_each(Node::start).unwrap();
        wait_until_healthy(nodes);
        go_on();
    }
}

#[test]
fn transfers_keep_their_sum_through_kills_a_pause_and_a_wiped_disk() {
    let (mut nodes, all) = start();
    let ids = json!(Vec::from_iter(0..ACCOUNTS)).to_string();
    let opening = json!([
        { "sql": "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER CHECK (balance >= 0))" },
        // The id is not unique, so a transfer that is applied twice has two rows.
        { "sql": "CREATE TABLE transfers (id, payer, payee, amount, note,
                                          luck DEFAULT (random()), at DEFAULT CURRENT_TIMESTAMP)" },
        { "sql": "INSERT INTO accounts SELECT value, ? FROM json_each(?)", "params": [OPENING_BALANCE, ids] },
    ]);
    ok(execute(all[0], opening));

    let bank = Bank::default();
    let receipts = scope(|scope| {
        let clients = [(); 4].map(|()| scope.spawn(|| bank.be_a_client(&all)));
        scope.spawn(|| bank.audit(&all));
        let mishaps = scope.spawn(|| bank.have_mishaps(&mut nodes)).join();
        bank.is_closed.store(true, Relaxed);
        mishaps.unwrap();
        clients.map(|client| client.join().unwrap())
    });

    let ask = |node, path, sql| until(PATIENCE, "the node answers", || rows(node, path, sql));
    let ids = ask(all[0], LINEARIZABLE, "SELECT id FROM transfers");
    let ids: Vec<(usize,)> = serde_json::from_value(ids).unwrap();
    let mut applied: BTreeSet<usize> = ids.iter().map(|(id,)| *id).collect();
    assert_eq!(applied.len(), ids.len(), "a transfer was applied twice");
    for Receipts { acknowledged, unknown } in receipts {
        assert_eq!(acknowledged.difference(&applied).next(), None, "an acknowledged transfer is lost");
        applied.retain(|id| !acknowledged.contains(id) && !unknown.contains(id));
    }
    assert_eq!(applied.first(), None, "a refused transfer was applied");

    let opening_balances = "SELECT DISTINCT balance - (SELECT sum(amount * ((payee = a.id) - (payer = a.id)))
                            FROM transfers) FROM accounts a";
    for &node in &all {
        assert_eq!(ask(node, LINEARIZABLE, opening_balances), json!([[OPENING_BALANCE]]));
    }
    let copies = || all.iter().map(|&node| ask(node, LOCAL, "SELECT rowid, id, luck, at FROM transfers"));
    until(PATIENCE, "all copies are equal", || copies().collect::<Vec<_>>().is_sorted_by(|a, b| a == b));
    nodes.terminate_all(PATIENCE).unwrap();
    nodes.remove_data();
}
