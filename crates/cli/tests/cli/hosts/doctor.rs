//! The doctor beside a real start with the same settings.

use serde_json::Value;

use super::host::{ADDRESS, Host, SERVES};

/// The checks that fail, and all output. The speed of the disk and the limit of files belong to the real machine.
fn doctor(host: &Host, settings: &str) -> (String, String) {
    let (_, said) = host.slimcluster("doctor --json", settings).end();
    let rows: Vec<Value> = serde_json::from_str(&said).unwrap_or_else(|_| panic!("{settings}: {said}"));
    let wrong = rows.iter().filter(|row| row["ok"] == false).filter_map(|row| row["check"].as_str());
    (wrong.filter(|check| !["disk", "open files"].contains(check)).collect::<Vec<_>>().join(" "), said)
}

#[test]
fn the_doctor_refuses_exactly_what_a_start_refuses() {
    let Some(host) = Host::boot() else { return };
    host.run(&format!("{ADDRESS}; ip addr add fd09::1/64 dev eth0 nodad; touch file; ln -s data link"));
    host.run("mkdir small; mount -t tmpfs -o size=4k none small");
    let mut running = host.agent("PORT=7001 HTTP=127.0.0.1:7002 DATA=used CLUSTER=running");
    running.expect(SERVES);
    let mut differences = Vec::new();
    for (settings, expected) in [
        ("", ""),
        ("BIND=0.0.0.0 KEY=", "ports"),
        ("BIND=239.1.1.1", "ports"),
        ("PORT=7001", "ports"),
        ("PORT=8081", "ports"),
        ("PORT=7002 TRANSPORT=quic", ""),
        ("HTTP=127.0.0.1:7002", "http"),
        ("HTTP=localhost:8081", "settings"),
        ("KEY=short", "settings"),
        ("KEY= KEY_FILE=missing", "settings"),
        ("KEY= REQUIRE_TOKEN=true", "settings"),
        ("NODES=3", "settings"),
        ("JOIN=perhaps", "settings"),
        ("LEASES=90%", "settings"),
        ("MEMORY_LIMIT=512", "settings"),
        ("BUILD=1,2", "settings"),
        ("EPHEMERAL=true", "settings"),
        ("EPHEMERAL=true DATA=", ""),
        ("SEEDS=localhost:0", "settings"),
        ("SEEDS=localhost:1,later:1", ""),
        ("ADVERTISE=10.9.0.1", "advertise"),
        ("BIND=0.0.0.0 ADVERTISE=fd09::1", "advertise"),
        ("MULTICAST=239.1.1.1", ""),
        ("MULTICAST=239.1.1.1 BIND=10.9.0.1", ""),
        ("MULTICAST=ff02::6d BIND=::", ""),
        ("MULTICAST=ff05::6d BIND=10.9.0.1", "multicast"),
        ("MULTICAST=239.1.1.1:0", "settings"),
        ("CLUSTER=other", "data"),
        ("DATA=used CLUSTER=running", "data"),
        ("DATA=file", "data"),
        ("DATA=link", "data"),
        ("DATA=small/new", "data"),
        ("ETCD=127.0.0.1:2379", "etcd"),
        ("ETCD=127.0.0.1:2379 ETCD_USER=a:b", ""),
        ("ETCD=127.0.0.1:7002 ETCD_USER=a:b", "etcd"),
        ("ETCD=10.9.0.1:2379", "etcd"),
        ("ETCD=127.0.0.1:2379 ETCD_CERT=file ETCD_KEY=file", "etcd"),
        ("ETCD_CERT=file", "settings"),
    ] {
        let (wrong, said) = doctor(&host, settings);
        let starts = host.agent(settings).says(SERVES);
        if wrong != expected || starts != expected.is_empty() {
            differences.push(format!("{settings}: starts: {starts}, doctor: {said}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.concat());
}

#[test]
fn the_doctor_says_what_a_node_would_advertise_miss_and_log() {
    let Some(host) = Host::boot() else { return };
    host.run(ADDRESS);
    for (settings, expected, text) in [
        ("--bind=0.0.0.0 --seeds=10.9.0.2:1 --seeds=10.9.0.3:1 --join", "", "this one at 10.9.0.1:60001"),
        ("--bind=10.9.0.7", "ports", "no such address"),
        ("--advertise=later", "advertise", "does not resolve"),
        ("SEEDS=later:1", "seed", "getent hosts"),
        ("SEEDS=10.9.0.2:1", "seed", "reaches no other host"),
        ("BIND=0.0.0.0 SEEDS=10.5.0.2:1", "seed", "no route to 10.5.0.2"),
        ("SEEDS=[::1]:1", "seed", "another IP version"),
        ("MULTICAST=ff05::6d", "multicast", "on lo does not work"),
        ("MEMORY_LIMIT=1GiB", "", "limit of 1024 MiB"),
        ("MEMORY_LIMIT=2MiB", "memory", "raise the limit"),
        ("SEED=localhost:1", "", "check its spelling"),
        ("BACKUP_KEY=1", "", "with a target in SLIMCLUSTER_BACKUP"),
        ("NAME= DATA=", "", "also needs --name, --data"),
    ] {
        let (wrong, said) = doctor(&host, settings);
        assert!(wrong == expected && said.contains(text), "{settings}: {said}");
    }
    host.run("test ! -e data");
}
