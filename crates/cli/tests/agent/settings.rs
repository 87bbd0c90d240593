//! Variables as people and platforms write them.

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
                    REQUIRE_TOKEN ADVERTISE MULTICAST";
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
    for slip in [("REQUIRE_TOKENS", "true"), ("NAME", "${HOSTNAME}"), ("CLUSTER", "c # production"), ("CLUSTER", "'c'")]
    {
        agent.start(&[slip, ("EPHEMERAL", "true")]).unwrap();
        let is_warning = |line: &str| line.contains("WARN") && line.contains(&format!("SLIMCLUSTER_{}", slip.0));
        assert!(agent.log().lines().any(is_warning), "{}", agent.log());
    }
}
