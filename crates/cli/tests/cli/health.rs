//! The health of a cluster in `status`, its exit code, the metrics and the log.

use std::fs;

use slimcluster_harness::{Client, Node, Nodes, Signal, until};

use super::commands::User;
use super::{PATIENCE, start};

/// Waits until `status` on the first node has this exit code and this text.
pub fn await_status(nodes: &Nodes, code: i32, part: &str) -> String {
    let user = User::new(nodes);
    until(PATIENCE, &format!("the exit code {code} with {part:?}"), || {
        let output = user.run(0, "status");
        let text = String::from_utf8(output.stdout).unwrap();
        if output.status.code() == Some(code) && text.contains(part) { Ok(text) } else { Err(text) }
    })
}

fn metrics(nodes: &Nodes) -> String {
    Client::new(nodes.iter().next().unwrap().http(), PATIENCE).call("GET", "/metrics").ok().expect("an answer").body
}

fn log(nodes: &Nodes, node: &Node) -> String {
    fs::read_to_string(nodes.dir().join(format!("{}.log", node.name()))).unwrap()
}

#[test]
fn each_loss_shows_with_its_remedy() {
    let mut nodes = start();
    await_status(&nodes, 0, "tolerates 1 failure");
    assert!(metrics(&nodes).contains("\nslimcluster_failures_tolerated 1\n"));

    // The process still has its connections, and gossip needs seconds to suspect it.
    nodes.named("n3").unwrap().signal(Signal::STOP).unwrap();
    let status = await_status(&nodes, 4, "\nthe voter n3 does not answer the leader. Start it");
    assert!(status.contains("tolerates no failure"), "{status}");
    let seen = metrics(&nodes);
    for line in ["problem{kind=\"voter_silent\"} 1", "failures_tolerated 0", "can_write 1"] {
        assert!(seen.contains(&format!("\nslimcluster_{line}\n")), "{line}: {seen}");
    }

    for name in ["n2", "n3"] {
        nodes.named(name).unwrap().kill().unwrap();
    }
    await_status(&nodes, 1, "Start the missing voters");
    assert!(metrics(&nodes).contains("\nslimcluster_can_write 0\n"));

    nodes.iter_mut().skip(1).try_for_each(Node::start).unwrap();
    await_status(&nodes, 0, "tolerates 1 failure");
    nodes.kill_all();
    nodes.remove_data();
}

#[test]
fn starts_and_stops_log_no_warning_and_the_leader_keeps_its_age() {
    let mut nodes = start();
    await_status(&nodes, 0, "tolerates 1 failure");
    User::new(&nodes).prints(0, "transfer n3");
    let age =
        |node: &Node| node.view().and_then(|view| Some((view["term"].as_u64()?, view["leader_seconds"].as_u64()?)));
    until(PATIENCE, "an old leader", || age(nodes.named("n3").unwrap()).is_some_and(|(_, seconds)| seconds >= 3));
    let (term, _) = age(nodes.named("n3").unwrap()).unwrap();
    let first = nodes.named("n1").unwrap();
    first.terminate().and_then(|()| first.ended_well(PATIENCE)).and_then(|()| first.start()).unwrap();
    await_status(&nodes, 0, "tolerates 1 failure");
    let seen = age(nodes.named("n1").unwrap()).unwrap();
    assert!(seen >= (term, 2), "{seen:?}");

    nodes.terminate_all(PATIENCE).unwrap();
    for log in nodes.iter().map(|node| log(&nodes, node)) {
        assert!(log.contains(" INFO ") && !log.contains(" WARN ") && !log.contains(" ERROR "), "{log}");
    }
    nodes.remove_data();
}

#[test]
fn the_alert_rules_use_only_metrics_that_exist() {
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/alerts.yml");
    // A remedy names this function.
    let rules = fs::read_to_string(rules).unwrap().replace("slimcluster_backup::start", "");
    let mut nodes = super::backups::start(&[("--backup-log", "1d")]);
    await_status(&nodes, 0, "tolerates 1 failure");
    let metrics = metrics(&nodes);
    let words = rules.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_');
    let names: Vec<&str> = words.filter(|word| word.starts_with("slimcluster_")).collect();
    assert!(names.len() > 5 && names.iter().all(|name| metrics.contains(&format!("# TYPE {name} "))), "{names:?}");
    nodes.kill_all();
    nodes.remove_data();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_working_node_is_not_ready_while_its_program_starts() {
    let (data, http) = (tempfile::tempdir().unwrap(), slimcluster_harness::free_address());
    let node = slimcluster::Cluster::from_variables(|name| match name {
        "SLIMCLUSTER_CLUSTER" | "SLIMCLUSTER_NAME" | "SLIMCLUSTER_NODES" => Some("1".to_owned()),
        "SLIMCLUSTER_DATA" => Some(data.path().display().to_string()),
        "SLIMCLUSTER_HTTP" => Some(http.to_string()),
        _ => None,
    });
    let node = node.unwrap().transport(slimcluster::MemoryNetwork::new().port(1)).handle_signals(false);
    let cluster = node.start().await.unwrap();
    cluster.watch_status().wait_for(|status| status.ready).await.unwrap();
    let status = move |path| until(PATIENCE, path, || Client::new(http, PATIENCE).call("GET", path).ok()).status;
    let asked = tokio::task::spawn_blocking(move || ["/livez", "/readyz"].map(status));
    assert_eq!(cluster.serve_ops_during(asked).await.unwrap(), [200, 503]);
}
