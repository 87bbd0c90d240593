//! Runs the binary against a server that answers like a node, and against one that does not.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Command, Output};

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde::Deserialize as _;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Answers one connection with `answer`. Returns the URL.
fn serve_once(answer: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a connection");
        let mut request = [0; 1024];
        let _ = stream.read(&mut request).expect("a request");
        stream.write_all(answer.as_bytes()).expect("an answer");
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
fn the_doctor_names_the_remedy() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("an address").port().to_string();
    let output = slimcluster(&["doctor", "--port", &port, "--seeds", "localhost:1"]);
    let findings = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{findings}");
    assert!(findings.contains(&format!("127.0.0.1:{port} cannot be bound")) && findings.contains("or give --port"));
    assert!(findings.contains("ok     seed        localhost:1 is "), "{findings}");
}

/// The fields that Kubernetes does not know. Panics if a required one is missing.
fn unknown<T: DeserializeOwned>(object: &Value) -> Vec<String> {
    let mut fields = Vec::new();
    let read: Result<T, _> = serde_ignored::deserialize(object, |field| fields.push(field.to_string()));
    read.map(|_| fields).expect("an object of Kubernetes")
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
        for object in &objects {
            let unknown = match object["kind"].as_str() {
                Some("Deployment") => unknown::<Deployment>(object),
                Some("PodDisruptionBudget") => unknown::<PodDisruptionBudget>(object),
                Some("Service") => unknown::<Service>(object),
                Some("StatefulSet") => unknown::<StatefulSet>(object),
                other => panic!("the test does not know {other:?}"),
            };
            assert!(unknown.is_empty(), "{unknown:?}");
        }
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
