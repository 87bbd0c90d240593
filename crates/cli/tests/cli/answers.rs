//! Runs the binary against a server that answers like a node, and against one that does not.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Command, Output};
use std::sync::mpsc::channel;
use std::time::Duration;

use serde::Deserialize as _;
use serde_json::Value;

/// Answers one connection with `answer`. Returns the URL.
fn serve_once(answer: impl AsRef<[u8]> + Send + 'static) -> String {
    serve_with(|_| answer)
}

fn serve_with<A: AsRef<[u8]>>(answer: impl FnOnce(String) -> A + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a connection");
        let mut request = [0; 1024];
        let length = stream.read(&mut request).expect("a request");
        let answer = answer(String::from_utf8_lossy(&request[..length]).into_owned());
        stream.write_all(answer.as_ref()).expect("an answer");
        // Closing with an unread body would reset the connection.
        let _ = stream.shutdown(std::net::Shutdown::Write);
        let _ = stream.read_to_end(&mut Vec::new());
    });
    url
}

fn slimcluster(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_slimcluster")).args(arguments).output().expect("the binary starts")
}

const ANSWER: &str = concat!(
    "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n\r\n",
    r#"{"cluster_id":"c","node":{"id":"0a","name":"n1"},"role":"leader","term":1,"leader":"n1","commit":3,"applied":3,"#,
    r#""waiting":null,"log":{"first":2,"last":3,"bytes":900},"snapshot":null,"receiving":null,"#,
    r#""members":[{"id":"0a","name":"n1","address":"127.0.0.1:1","http":null,"state":"alive"}]}"#,
);

#[test]
fn status_and_members_of_a_node() {
    let status = slimcluster(&["status", "--url", &serve_once(ANSWER)]);
    assert!(status.status.success());
    assert!(String::from_utf8_lossy(&status.stdout).starts_with("c · 1/1 alive · leader n1 (term 1) · commit 3"));
    let members = slimcluster(&["members", "--url", &serve_once(ANSWER)]);
    assert!(members.status.success());
    assert_eq!(String::from_utf8_lossy(&members.stdout).lines().count(), 2);
}

#[test]
fn the_status_of_a_node_without_a_leader_is_a_failure() {
    let answer = ANSWER.replace(r#""waiting":null"#, r#""waiting":"1 of 3 voters in contact""#);
    let status = slimcluster(&["status", "--url", &serve_once(answer)]);
    assert_eq!(status.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&status.stdout).contains("1 of 3 voters in contact"));
}

#[test]
fn the_doctor_names_the_remedy() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("an address").port().to_string();
    let output = slimcluster(&["doctor", "--port", &port, "--http", "127.0.0.1:0", "--seeds", "localhost:1"]);
    let findings = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{findings}");
    assert!(findings.contains(&format!("127.0.0.1:{port} cannot be bound")) && findings.contains("or give --port"));
    assert!(findings.contains("ok     seed        localhost:1 resolves to "), "{findings}");
}

/// Checks a manifest against the schema of Kubernetes 1.33, which allows no unknown field.
fn validate(manifest: &str) -> std::io::Result<Output> {
    let file = tempfile::NamedTempFile::with_suffix(".yaml").expect("a file");
    std::fs::write(&file, manifest).expect("a writable file");
    Command::new("kubernetes-validate").args(["--strict", "--kubernetes-version", "1.33"]).arg(file.path()).output()
}

/// `slimcluster k8s` prints the manifests in `examples/kubernetes`, with another name and another image.
#[test]
fn kubernetes_knows_each_field_of_the_manifests() {
    let given = ["k8s", "--name", "shop", "--image", "example.org/shop:2"];
    for more in [&[][..], &["--without-disks"]] {
        let output = slimcluster(&[&given[..], more].concat());
        let objects = serde_yaml_ng::Deserializer::from_slice(&output.stdout);
        let objects: Vec<Value> = objects.map(|object| Value::deserialize(object).expect("YAML")).collect();
        assert_eq!(objects.len(), 4);
        let manifest = String::from_utf8(output.stdout).expect("text");
        let Ok(verdict) = validate(&manifest) else { return slimcluster_harness::leave_out("kubernetes-validate") };
        let report = String::from_utf8_lossy(&verdict.stdout);
        // The program only warns of a kind that it does not know.
        assert!(verdict.status.success() && report.matches("passed for resource").count() == 4, "{report}");
        assert!(!validate(&manifest.replace("periodSeconds", "period")).expect("a verdict").status.success());
    }
}

#[test]
fn what_goes_wrong_is_one_sentence_with_the_address() {
    for answer in ["HTTP/1.1 404 Not Found\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\n{}", "SSH-2.0\r\n"] {
        let url = serve_once(answer);
        let output = slimcluster(&["status", "--url", &url]);
        let reason = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{reason}");
        assert!(reason.contains(&url) && reason.lines().count() == 1, "{reason}");
    }
    let port = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).expect("a port").port();
    let output = slimcluster(&["status", "--url", &format!("http://127.0.0.1:{port}")]);
    let reason = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1));
    assert!(reason.contains("is the node running") && reason.lines().count() == 1, "{reason}");
    assert_eq!(slimcluster(&["status", "--url", "https://n1"]).status.code(), Some(2));

    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address").to_string();
    let output =
        slimcluster(&["agent", "--name", "n1", "--cluster", "c", "--nodes", "1", "--ephemeral", "--http", &address]);
    let reason = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(2));
    assert!(reason.contains(&address) && reason.contains("--http") && output.stdout.is_empty(), "{reason}");
}

/// Returns the exit code and all output.
fn ask(line: &str, url: &str) -> (i32, String) {
    let output = slimcluster(&line.split(' ').chain(["--url", url]).collect::<Vec<_>>());
    (output.status.code().expect("a code"), String::from_utf8([output.stdout, output.stderr].concat()).expect("text"))
}

#[test]
fn long_and_binary_values_are_printed_whole() {
    let value = "x".repeat(70_000);
    let list = serde_json::json!([{ "key": "a", "value": value, "revision": 1 }]);
    let (code, text) = ask("kv list", &serve_once(format!("HTTP/1.1 200 OK\r\n\r\n{list}")));
    assert!(code == 0 && text.contains(&value), "{text}");
    let (_, text) = ask("kv get a --json", &serve_once(b"HTTP/1.1 200 OK\r\nx-revision: 1\r\n\r\n\xff\xfe"));
    assert!(text.contains(r#""value":{"base64":"//4="}"#), "{text}");
}

#[test]
fn an_unknown_outcome_has_its_own_exit_code() {
    let without_quorum = serve_with(|_| {
        // A node gives up after 5 s.
        std::thread::sleep(Duration::from_millis(5_500));
        "HTTP/1.1 504 Gateway Timeout\r\n\r\nask /commands/7"
    });
    for (line, url, expected, reason) in [
        ("kv put a b", without_quorum, 3, "ask /commands/7"),
        ("kv put a b", serve_once(""), 3, "may have been applied"),
        ("snapshot", serve_once("HTTP/1.1 202 Accepted\r\n\r\nstill saves"), 3, "still saves"),
        ("kv put a b", "127.0.0.1:1".to_owned(), 1, "is the node running"),
    ] {
        let (code, text) = ask(line, &url);
        assert!(code == expected && text.contains(reason), "{line}: {code}: {text}");
    }
}

#[test]
fn a_foreign_server_neither_confirms_a_command_nor_controls_the_terminal() {
    for line in ["status --json", "locks --json", "remove n9", "drain", "snapshot", "kv put a b", "kv watch"] {
        for answer in ["200 OK\r\n\r\n{}", "204 No Content\r\n\r\n", "500 Error\r\n\r\n\x1b[2J"] {
            let (code, text) = ask(line, &serve_once(format!("HTTP/1.1 {answer}")));
            assert!(code == 1 && !text.contains('\x1b'), "{line}: {code}: {text:?}");
        }
    }
}

#[test]
fn a_stranger_at_the_address_of_a_member_is_not_asked_and_does_not_count() {
    let (tell, requests) = channel();
    let stranger = serve_with(move |request| tell.send(request).map(|()| ANSWER).expect("a test"));
    let http = stranger.trim_start_matches("http://");
    let member = format!(r#",{{"id":"0b","name":"n2","address":"a:1","http":"{http}","state":"alive"}}]"#);
    let (_, text) = ask("status --token secret", &serve_once(ANSWER.replace(']', &member)));
    assert!(text.contains("no answer from n2"), "{text}");
    assert!(requests.try_recv().is_err());
}

#[test]
fn streams_give_up_on_a_node_that_stands_still() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    for line in ["kv watch", "top --json"] {
        let (code, text) = ask(line, &silent.local_addr().expect("an address").to_string());
        assert!(code == 1 && text.contains("no answer in time"), "{line}: {text}");
    }
}

#[test]
fn the_doctor_takes_the_options_of_a_node_and_leaves_nothing_behind() {
    let (root, taken) = (tempfile::tempdir().expect("a folder"), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let (data, http) = (root.path().join("new"), taken.local_addr().expect("an address"));
    let line = format!("doctor --json --bind localhost --port 0 --http {http} --data {}", data.display());
    for group in ["", "ff02::1"] {
        let (_, text) = ask(&format!("{line} --multicast={group}"), "127.0.0.1:1");
        let findings: Vec<Value> = serde_json::from_str(&text).expect("JSON");
        let is_ok =
            |check: &str| findings.iter().find(|found| found["check"] == check).map(|found| found["ok"] == true);
        assert_eq!((is_ok("ports"), is_ok("http")), (Some(true), Some(false)), "{text}");
        assert!(is_ok("multicast").is_none() == group.is_empty() && !text.contains("no multicast group"), "{text}");
    }
    assert_eq!(root.path().read_dir().expect("a folder").count(), 0);
}

#[test]
fn the_doctor_examines_the_directory_that_a_node_would_open() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().display();
    for typed in [format!("{path}"), format!("\"{path}\""), format!("{path}\r")] {
        let options = ["--port", "0", "--http", "127.0.0.1:0", "--url", "127.0.0.1:1", "--data", &typed];
        let output = slimcluster(&[&["doctor", "--json"], &options[..]].concat());
        let findings: Vec<Value> = serde_json::from_slice(&output.stdout).expect("JSON");
        let is_refused = findings.iter().any(|found| found["check"] == "data" && found["ok"] == false);
        assert!(is_refused, "{typed:?} is a file: {findings:?}");
    }
}

#[test]
fn only_the_header_of_a_node_proves_that_nothing_was_applied() {
    for (status, header, code) in [(503, "slimcluster-outcome: not-applied\r\n", 1), (503, "", 3), (520, "", 3)] {
        let url = serve_once(format!("HTTP/1.1 {status} Sorry\r\n{header}\r\nupstream connect error"));
        let output = slimcluster(&["kv", "put", "k", "v", "--url", &url]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!((output.status.code(), said.contains("may have been applied")), (Some(code), code == 3), "{said}");
    }
    let url = serve_once("HTTP/1.1 502 Sorry\r\n\r\nupstream connect error");
    assert_eq!(slimcluster(&["kv", "get", "k", "--url", &url]).status.code(), Some(1));
}

#[test]
fn the_variables_of_the_client_may_be_untidy() {
    let url =
        serve_with(|request| if request.contains("Bearer ab12\r\n") { ANSWER } else { "HTTP/1.1 401 No\r\n\r\n" });
    let variables =
        [("SLIMCLUSTER_URL", format!("\"{}\"\r", url.to_uppercase())), ("SLIMCLUSTER_TOKEN", "AB12\r\n".into())];
    let output = Command::new(env!("CARGO_BIN_EXE_slimcluster")).arg("status").envs(variables).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
