//! The commands that ask a running cluster.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use slimcluster_harness::{Nodes, Process};

use super::health::await_status;
use super::{AGENT, start};

pub struct User {
    urls: Vec<String>,
}

impl User {
    pub fn new(nodes: &Nodes) -> Self {
        User { urls: nodes.iter().map(|node| format!("http://{}", node.http())).collect() }
    }

    /// Asks the node of this number.
    pub fn run(&self, node: usize, line: &str) -> Output {
        Command::new(AGENT).args(line.split_whitespace()).env("SLIMCLUSTER_URL", &self.urls[node]).output().unwrap()
    }

    pub fn prints(&self, node: usize, line: &str) -> String {
        let output = self.run(node, line);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the reason, which must be one line.
    pub fn fails(&self, node: usize, line: &str) -> String {
        let output = self.run(node, line);
        let reason = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(1) && reason.lines().count() == 1, "{line}: {reason}");
        reason
    }
}

#[test]
fn every_node_answers_every_command() {
    let mut nodes = start();
    let user = User::new(&nodes);
    let status = await_status(&nodes, 0, "tolerates 1 failure");
    for part in ["3/3 alive · leader n", " · quorum OK · tolerates 1 failure · commit ", "\nseen by n1, "] {
        assert!(status.contains(part), "{status}");
    }
    assert_eq!(serde_json::from_str::<Value>(&user.prints(1, "status --json")).unwrap()["node"]["name"], "n2");
    assert_eq!(user.prints(1, "members").lines().count(), 4);
    assert!(user.prints(2, "voters").starts_with("voters: n1, n2, n3 (the leader keeps 3)\n"));
    assert!(user.prints(2, "tasks").starts_with("TASK"));
    assert!(user.prints(0, "locks").starts_with("LOCK"));

    assert!(user.prints(0, "kv put limits/up load").starts_with("revision "));
    assert_eq!(user.prints(1, "kv get limits/up"), "load");
    assert!(user.fails(1, "kv put limits/up other --if-revision absent").contains("has revision"));
    assert!(user.fails(2, "kv get limits/down").contains("there is no key \"limits/down\""));
    let list = user.prints(2, "kv list limits/");
    assert!(list.starts_with("KEY") && list.lines().count() == 2, "{list}");

    let mut watch = Command::new(AGENT);
    watch.args(["kv", "watch", "limits/", "--url", &user.urls[2]]).stdout(Stdio::piped());
    let mut watch = Process::start(&mut watch).unwrap();
    let mut seen = BufReader::new(watch.stdout.take().unwrap()).lines();
    assert!(seen.next().unwrap().unwrap().starts_with("put limits/up "));
    user.prints(0, "kv delete limits/up");
    assert!(seen.next().unwrap().unwrap().starts_with("delete limits/up "));
    drop(watch);
    let compacted = user.run(1, "kv compact");
    assert!(compacted.status.success() && compacted.stdout.starts_with(b"the history is forgotten up to revision "));
    assert!(String::from_utf8_lossy(&compacted.stderr).contains("A downgrade to release 0.1.7"));

    assert!(user.prints(1, "snapshot").contains("saved"));
    assert!(user.fails(0, "remove n9").contains("n9"));
    assert!(user.prints(2, "drain").contains("drained"));
    assert_eq!(user.prints(2, "drain --json"), "{\"drained\":\"n3\"}\n");
    assert!(user.fails(0, "voters --only n1,n9").contains("no node is named \"n9\""));
    assert_eq!(user.prints(0, "voters --only n1,n2,n3"), "the voters are now n1, n2, n3\n");
    assert!(user.prints(0, "voters").contains("\nchosen: n1, n2, n3\n"));
    assert!(user.prints(0, "voters 1").contains("to keep is now 1"));
    assert!(!user.prints(0, "voters").contains("chosen"));

    nodes.kill_all();
    let data = nodes.dir().join("n2");
    let verify = format!("log verify {}", data.display());
    let sound = user.prints(0, &verify);
    let line = sound.lines().find(|line| line.starts_with("snapshot: ")).expect("a snapshot");
    assert!(line.ends_with("of n1, n2, n3") && sound.ends_with("no damage\n"), "{sound}");
    let name = line.split_whitespace().nth(1).unwrap().trim_end_matches(',');
    let mut bytes = std::fs::read(data.join(name)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(data.join(name), bytes).unwrap();
    let damaged = String::from_utf8(user.run(0, &verify).stdout).unwrap();
    assert!(damaged.contains("damaged at offset 65536; a node rebuilds the state from the log"), "{damaged}");
}
