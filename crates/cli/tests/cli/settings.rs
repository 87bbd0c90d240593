//! Variables as people and platforms write them.

use std::net::TcpListener;
use std::process::Command;

use super::AGENT;
use super::assert_says;
use super::single::Single;

const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

#[test]
fn every_form_of_the_data_directory_finds_the_same_data() {
    let mut agent = Single::new();
    agent.start(&[]).unwrap();
    assert_eq!(agent.ask("PUT /v1/kv/k", &[], "1").status, 200);
    let data = agent.data().display().to_string();
    for form in [format!("{data}\r"), format!("\"{data}\""), format!(" '{data}' "), "~/data".to_owned()] {
        agent.start(&[("DATA", &form)]).unwrap();
        assert_eq!(agent.ask("GET /v1/kv/k", &[], "").status, 200, "{form:?}");
    }
}

#[test]
fn a_node_starts_with_empty_and_untidy_variables() {
    let mut agent = Single::new();
    let optional = "TRANSPORT SERIALIZATION SNAPSHOT_BYTES REPLACE_AFTER LEASES JOIN NO_VOTE EPHEMERAL BIND SEEDS \
                    REQUIRE_TOKEN ADVERTISE MULTICAST MEMORY_LIMIT QUEUE_BYTES_MAX";
    for empty in ["", "\r", "\"\""] {
        agent.start(&optional.split_whitespace().map(|name| (name, empty)).collect::<Vec<_>>()).unwrap();
    }
    std::fs::write(agent.folder.path().join("key"), format!("\u{feff}{KEY}\r\n")).unwrap();
    let untidy = [
        ("CLUSTER", "\"c\"\r"),
        ("NAME", " a\r"),
        ("NODES", "'1'"),
        ("BIND", "127.0.0.1\r"),
        ("TRANSPORT", "TCP "),
        ("SERIALIZATION", "Protobuf"),
        ("SNAPSHOT_BYTES", "64MiB"),
        ("REPLACE_AFTER", "60s"),
        ("LEASES", "10%"),
        ("JOIN", "No"),
        ("EPHEMERAL", "0"),
        ("KEY", ""),
        ("KEY_FILE", "~/key\r"),
        ("REQUIRE_TOKEN", "YES"),
    ];
    agent.start(&untidy).unwrap();
    assert_eq!(agent.ask("GET /v1/kv", &[], "").status, 401);
}

#[test]
fn a_wrong_value_names_its_variable_in_the_first_line() {
    let mut agent = Single::new();
    for (name, value) in [
        ("NODES", "three\r"),
        ("PORT", "tcp://10.0.0.1:80"),
        ("DATA", "$HOME/data"),
        ("TRANSPORT", "udp"),
        ("JOIN", "perhaps"),
        ("SEEDS", "n1"),
        ("NAME", "a\"b"),
        ("BIND", "no such host"),
        ("BIND", "127.0.0.1:7000"),
        ("BIND", "239.1.1.1"),
        ("BUILD", "1,2"),
        ("ZONE", "a,b"),
        ("EPHEMERAL", "true"),
        ("MEMORY_LIMIT", "512"),
        ("SNAPSHOT_BYTES", "much"),
        ("REPLACE_AFTER", "1ms"),
        ("LEASES", "90%"),
        ("KEY", "short"),
        ("KEY", ""),
        ("KEY_FILE", ""),
        ("REQUIRE_TOKEN", "true"),
    ] {
        let said = agent.start(&[(name, value)]).unwrap_err();
        let first = said.lines().find(|line| !line.contains(" INFO ")).unwrap();
        assert!(first.contains(&format!("SLIMCLUSTER_{name}")) && !first.contains('\r'), "{name}: {said}");
    }
}

#[test]
fn a_slip_that_is_no_error_gets_a_warning() {
    let mut agent = Single::new();
    for slip in [("MEMORY_LIMITS", "1GiB"), ("NAME", "${HOSTNAME}"), ("BACKUP_KEY", "1")] {
        agent.start(&[slip, ("EPHEMERAL", "true"), ("DATA", "")]).unwrap();
        let is_warning = |line: &str| line.contains("WARN") && line.contains(&format!("SLIMCLUSTER_{}", slip.0));
        assert!(agent.log().lines().any(is_warning), "{}", agent.log());
    }
}

#[test]
fn a_slip_that_switches_protection_off_stops_the_start() {
    let mut agent = Single::new();
    for (slip, named) in [
        (("CLUSTER", "c # production"), "a comment"),
        (("CLUSTER", "c-${STAGE}"), "nothing has replaced"),
        (("CLUSTER", "'c'"), "spaces or quotes"),
        (("BACKUP_TARGET", "/mnt"), "SLIMCLUSTER_BACKUP_TARGET"),
        (("backup", "/mnt"), "SLIMCLUSTER_backup"),
        (("BAKCUP", "/mnt"), "SLIMCLUSTER_BAKCUP"),
        (("KEYFILE", "/key"), "for SLIMCLUSTER_KEY_FILE"),
        (("CLUSTER_KEY", "secret"), "for SLIMCLUSTER_KEY:"),
        (("JOIN_ONLY", "true"), "SLIMCLUSTER_JOIN_ONLY"),
        (("REQUIRE_TOKENS", "true"), "for SLIMCLUSTER_REQUIRE_TOKEN:"),
        (("JION", "true"), "SLIMCLUSTER_JION"),
    ] {
        assert_says(agent.start(&[slip]).unwrap_err(), named);
    }
    // The refusals have left no trace in the directory.
    let service =
        [("BACKUP_SERVICE_HOST", "10.0.0.1"), ("BACKUP_PORT", "tcp://10.0.0.1:80"), ("BACKUP_PORT_80_TCP_ADDR", "a")];
    agent.start(&[("KEY", &"ab".repeat(32)), ("KEY_FILE2", "/key")]).unwrap();
    agent.start(&service).unwrap();
    assert!(!agent.log().contains("WARN"), "{}", agent.log());
}

#[test]
fn a_doubtful_name_that_the_data_has_keeps_working() {
    let mut agent = Single::new();
    let node = slimcluster::Cluster::builder("c-${STAGE}").node_name("a").consensus(slimcluster::Raft::nodes(1));
    let node = node.transport(slimcluster::MemoryNetwork::new().port(1)).storage(slimcluster::Wal::at(agent.data()));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let cluster = node.handle_signals(false).start().await.unwrap();
        cluster.kv().put("kept", "1").await.unwrap();
        cluster.shutdown().await;
    });
    agent.start(&[("CLUSTER", "c-${STAGE}")]).unwrap();
    assert_eq!(agent.ask("GET /v1/kv/kept", &[], "").body(), "1");
}

#[test]
fn a_wrong_option_is_named_as_an_option() {
    let (folder, taken) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let taken = taken.local_addr().unwrap();
    for (wrong, named) in [
        ("", "--port"),
        ("--bind 127.0.0.1:7000", "--bind --port"),
        ("--bind 239.1.1.1", "--bind --multicast"),
        ("--bind 0.0.0.0", "SLIMCLUSTER_KEY"),
        ("--ephemeral", "--ephemeral --data"),
        ("--join", "--seeds --multicast"),
        ("--seeds=n1", "--seeds"),
        ("--advertise 0.0.0.0", "--advertise"),
        ("--leases 0.9", "--leases"),
        ("--replace-after 1ms", "--replace-after"),
        ("--require-token", "--require-token SLIMCLUSTER_KEY"),
        ("--build 1,2", "--build"),
        ("--zone a,b", "--zone"),
        (&format!("--etcd {taken}"), "--etcd"),
        ("--etcd 127.0.0.1:0 --etcd-bytes-max 1", "--etcd-bytes-max"),
        ("--etcd 127.0.0.1:0 --etcd-user a:", "--etcd-user"),
        ("--etcd 127.0.0.1:0 --etcd-advertise a,b", "--etcd-advertise"),
        ("--etcd 127.0.0.1:0 --etcd-cert none --etcd-key none", "--etcd-cert"),
    ] {
        // The port is in use, so the agent ends in any case.
        let line =
            format!("agent --name a --cluster c --nodes 1 --data d --http 127.0.0.1:0 --port {} {wrong}", taken.port());
        let output =
            Command::new(AGENT).args(line.split_whitespace()).env_clear().current_dir(&folder).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && named.split(' ').all(|name| said.contains(name)), "{wrong}: {said}");
        let rest = said.replace("SLIMCLUSTER_KEY", "");
        assert!(["SLIMCLUSTER_", "(..)", "()"].iter().all(|foreign| !rest.contains(foreign)), "{wrong}: {said}");
    }
}

#[test]
fn no_variable_of_the_agent_is_called_unknown() {
    let help = Command::new(AGENT).args(["agent", "--help"]).env_clear().output().unwrap();
    let (help, mut agent) = (String::from_utf8(help.stdout).unwrap(), Single::new());
    let names = help.split("[env: SLIMCLUSTER_").skip(1).filter_map(|rest| rest.split(['=', ']']).next());
    let optional = names.filter(|name| !["NAME", "CLUSTER", "NODES", "PORT", "HTTP", "DATA"].contains(name));
    agent.start(&optional.map(|name| (name, "")).collect::<Vec<_>>()).unwrap();
    assert!(help.contains("[env: SLIMCLUSTER_ETCD") && !agent.log().contains("is unknown"), "{}", agent.log());
}
