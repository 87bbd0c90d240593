//! Agents under a memory limit, which a client floods with keys.

use std::net::SocketAddr;

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use slimcluster_harness::until;

use super::single::{Single, ask};
use super::{PATIENCE, start};

const LIMIT: u64 = 192 << 20;
/// glibc maps larger blocks one by one, and would return them by itself.
const VALUE_BYTES: usize = 100_000;

fn await_metric(node: SocketAddr, line: &str) {
    until(PATIENCE, line, || {
        let metrics = ask(node, "GET /metrics", &[], "").body();
        if metrics.contains(&format!("\nslimcluster_{line}\n")) { Ok(()) } else { Err(metrics) }
    });
}

/// Writes until the refusal, and deletes nine keys of ten. The others keep the heap from shrinking.
fn flood_and_delete(node: SocketAddr, when_full: impl FnOnce()) {
    let value = "x".repeat(VALUE_BYTES);
    let mut puts =
        (0..LIMIT as usize / VALUE_BYTES).map(|key| (key, ask(node, &format!("PUT /v1/kv/{key}"), &[], &value)));
    let (count, refusal) = puts.find(|(_, answer)| answer.status != 200).expect("a refusal below the limit");
    assert!(count > 100 && refusal.status == 503, "after {count} keys: {}", refusal.head);
    assert!(refusal.body().contains("memory limit"));
    when_full();
    for key in (0..count).filter(|key| key % 10 != 0) {
        assert_eq!(ask(node, &format!("DELETE /v1/kv/{key}"), &[], "").status, 200);
    }
    await_metric(node, "problem{kind=\"memory_full\"} 0");
}

#[test]
fn a_node_with_a_hard_limit_survives_a_flood_at_another_one() {
    let mut nodes = start();
    let (open, small) = (nodes.named("n1").unwrap().http(), nodes.named("n3").unwrap());
    let pid = Pid::from_raw(small.pid().try_into().unwrap()).unwrap();
    prlimit(Some(pid), Resource::Data, Rlimit { current: Some(LIMIT), maximum: Some(LIMIT) }).unwrap();
    await_metric(small.http(), &format!("memory_limit_bytes {LIMIT}"));
    flood_and_delete(open, || await_metric(open, "problem{kind=\"memory_full\"} 1"));
    assert_eq!(ask(open, "PUT /v1/kv/new", &[], "1").status, 200);
    assert_eq!(ask(small.http(), "GET /v1/kv/new", &[], "").status, 200);
    nodes.kill_all();
    nodes.remove_data();
}

#[test]
fn the_warning_comes_first_and_deleting_ends_the_refusal_with_each_storage() {
    for storage in [&[][..], &[("EPHEMERAL", "true"), ("DATA", "")]] {
        let mut agent = Single::new();
        agent.start(&[storage, &[("MEMORY_LIMIT", "192MiB")]].concat()).unwrap();
        flood_and_delete(agent.http, || {
            // In memory, one snapshot can take all room between the two levels.
            assert!(!storage.is_empty() || agent.log().contains("memory_low"), "{}", agent.log());
            await_metric(agent.http, "problem{kind=\"memory_full\"} 1");
        });
    }
}
