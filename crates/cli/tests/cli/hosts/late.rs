//! An address or a name comes after the process.

use axum::Router;
use slimcluster::Cluster;

use super::host::{ADDRESS, Host, SERVES};

const WAITS: &str = "waiting up to 30s";
const NAME: &str = "echo 10.9.0.1 alpha >> hosts";
/// The system lists this address at once, but no socket can use it during the next second.
const TENTATIVE: &str = "ip addr add fd09::1/64 dev eth0";
const ADVERTISED: &str = "advertised as 10.9.0.1:60001";

/// Each case has a script before the start, the settings, a script while the agent waits, and a text of its log.
fn waits(cases: &[(&str, &str, &str, &str)]) {
    for (before, settings, after, expected) in cases {
        let Some(host) = Host::boot() else { return };
        println!("{settings}");
        host.run(before);
        let mut agent = host.agent(settings);
        agent.expect(WAITS);
        host.run(after);
        agent.expect(SERVES);
        agent.expect(expected);
    }
}

#[test]
fn a_node_waits_for_the_address_or_name_that_it_was_given() {
    let renamed = "echo 10.9.0.1 alpha > hosts";
    waits(&[
        ("", "BIND=10.9.0.1", ADDRESS, ADVERTISED),
        ("", "BIND=10.9.0.1 TRANSPORT=quic", ADDRESS, ADVERTISED),
        ("", "BIND=fd09::1", TENTATIVE, "advertised as [fd09::1]:60001"),
        (ADDRESS, "BIND=alpha", NAME, ADVERTISED),
        (&format!("{ADDRESS}; echo 10.9.0.7 alpha >> hosts"), "BIND=alpha", renamed, ADVERTISED),
        (ADDRESS, "BIND=0.0.0.0 ADVERTISE=alpha", NAME, ADVERTISED),
        (ADDRESS, "BIND=0.0.0.0 ADVERTISE=alpha:60001", NAME, ADVERTISED),
        ("", "HTTP=10.9.0.1:8081", ADDRESS, "HTTP on 10.9.0.1:8081"),
        ("", "HTTP=[fd09::1]:8081", TENTATIVE, "HTTP on [fd09::1]:8081"),
        ("", "ETCD=http://alpha:2379 ETCD_USER=root:secret", "echo 127.0.0.1 alpha >> hosts", "127.0.0.1:2379"),
    ]);
}

#[test]
fn a_node_waits_for_its_network_before_it_guesses() {
    waits(&[
        ("", "BIND=0.0.0.0 SEEDS=10.9.0.2:1", ADDRESS, ADVERTISED),
        ("", "BIND=0.0.0.0 SEEDS=beta:1", ADDRESS, ADVERTISED),
        ("echo 127.0.1.1 alpha >> hosts", "BIND=0.0.0.0 SEEDS=alpha:1,beta:1", ADDRESS, ADVERTISED),
        ("ip addr add 10.8.0.1/24 dev guest", "BIND=0.0.0.0 SEEDS=10.9.0.2:1", ADDRESS, ADVERTISED),
        ("ip addr add 169.254.3.4/16 dev eth0", "BIND=0.0.0.0 MULTICAST=239.1.1.1", ADDRESS, ADVERTISED),
        ("ip link del docker0", "BIND=0.0.0.0 MULTICAST=239.1.1.1 TRANSPORT=quic", ADDRESS, ADVERTISED),
        ("", "BIND=:: SEEDS=[fd09::2]:1", TENTATIVE, "advertised as [fd09::1]:60001"),
        ("", "BIND=:: MULTICAST=ff05::6d", TENTATIVE, "advertised as [fd09::1]:60001"),
    ]);
}

#[test]
fn multicast_finds_the_others_on_an_interface_that_comes_later() {
    let bridges = "for n in $(seq 21); do ip link add virbr$n type veth; ip addr add 10.7.$n.1/24 dev virbr$n; done";
    for (before, group, address, after) in [
        ("", "239.1.1.1", "10.9.0.1", ADDRESS),
        (bridges, "239.1.1.1", "10.9.0.1", ADDRESS),
        ("", "ff02::6d", "fd09::1", TENTATIVE),
    ] {
        let Some(host) = Host::boot() else { return };
        let (neighbour, common) = (host.neighbour(), format!("BIND=:: NODES=2 MULTICAST={group}"));
        host.run(&format!("ip addr add 10.8.0.1/24 dev guest; ip addr add fd08::1/64 dev guest nodad; {before}"));
        let mut late = host.agent(&format!("{common} ADVERTISE={address}"));
        late.expect(SERVES);
        let mut other = neighbour.agent(&format!("{common} NAME=beta ADVERTISE={}2", address.trim_end_matches('1')));
        other.expect(SERVES);
        host.run(after);
        late.expect("beta");
    }
}

#[test]
fn after_the_wait_only_a_node_that_needs_its_address_ends() {
    let Some(host) = Host::boot() else { return };
    let agent = |n: u8, settings| host.agent(&format!("PORT=700{n} HTTP=127.0.0.1:800{n} DATA=data{n} {settings}"));
    let mut alone = agent(1, "BIND=0.0.0.0");
    let mistyped = agent(2, "BIND=10.9.0.7");
    let mut early = agent(3, "BIND=0.0.0.0 NODES=3 SEEDS=10.9.0.2:1");
    let (code, said) = mistyped.end();
    assert!(code == Some(2) && said.contains(WAITS) && said.contains("no such address"), "{said}");
    early.expect("advertised as 172.17.0.1:7003");
    early.expect(SERVES);
    alone.expect(SERVES);
    host.run(ADDRESS);
    let (code, said) = early.end();
    assert!(code == Some(1) && said.contains("10.9.0.1 was not known at its start"), "{said}");
    assert_eq!(host.slimcluster("kv put k v", "--url=127.0.0.1:8001").end().0, Some(0));
}

#[test]
fn a_node_ends_if_its_name_still_had_the_address_of_an_earlier_host() {
    let Some(host) = Host::boot() else { return };
    host.run(&format!("{ADDRESS}; echo 10.9.0.7 alpha > hosts"));
    let mut agent = host.agent("BIND=0.0.0.0 ADVERTISE=alpha NODES=3 SEEDS=10.9.0.2:1");
    agent.expect(SERVES);
    host.run("echo 10.9.0.1 alpha > hosts");
    let (code, said) = agent.end();
    assert!(code == Some(1) && said.contains("10.9.0.1 was not known at its start"), "{said}");
}

/// The agent checks its HTTP address before the start. So this test runs itself on a host, as a program of the library.
#[tokio::test]
async fn a_server_waits_for_its_address_until_the_node_stops() {
    if std::env::var_os("IS_ON_A_HOST").is_none() {
        let Some(host) = Host::boot() else { return };
        let program = std::env::current_exe().unwrap();
        return host.run(&format!("IS_ON_A_HOST=1 {program:?} a_server_waits_for_its_address | grep 'ok. 1 passed'"));
    }
    let cluster = Cluster::builder("c").node_name("a").start().await.unwrap();
    let add_address = async { std::process::Command::new("sh").args(["-c", TENTATIVE]).status().unwrap() };
    let (served, _) = tokio::join!(biased; cluster.serve_ops("[fd09::1]:9090", Router::new()), add_address);
    assert_eq!(served.unwrap().port(), 9090);
    let (served, ()) = tokio::join!(biased; cluster.serve("10.9.0.7:8081", Router::new()), cluster.shutdown());
    assert!(served.unwrap_err().to_string().contains("10.9.0.7:8081 cannot be bound"));
}
