//! An agent with `--etcd` and a password.

use std::process::Command;

use slimcluster_harness::leave_out;

use super::single::Single;

#[test]
fn etcdctl_works_with_the_password_and_not_without() {
    if Command::new("etcdctl").output().is_err() {
        return leave_out("etcdctl");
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
