//! The HTTP API where users meet it: behind proxies, with browsers, and with too many or wrong clients.

use std::process::Command;
use std::time::Instant;

use serde_json::Value;

use super::single::{Answer, Single, ask, send};
use super::{AGENT, start};

fn started(variables: &[(&str, &str)]) -> Single {
    let mut agent = Single::new();
    agent.start(variables).unwrap();
    agent
}

fn run(arguments: &[&str]) -> String {
    let output = Command::new(AGENT).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn put(agent: &Single, key: &str) -> u64 {
    let answer: Value = serde_json::from_str(&agent.ask(&format!("PUT /v1/kv/{key}"), &[], "v").body()).unwrap();
    answer["revision"].as_u64().unwrap()
}

fn continued(agent: &Single, id: &str) -> Answer {
    agent.ask("GET /v1/watch", &[&format!("last-event-id: {id}")], "")
}

fn names<const N: usize>(watch: &mut Answer) -> [String; N] {
    [(); N].map(|()| watch.event().0)
}

#[test]
fn a_proxy_on_the_same_host_needs_the_token() {
    let key = "ab".repeat(32);
    let token = format!("authorization: bearer {}", run(&["token", "--key", &key]).trim());
    let mut agent = Single::new();
    let everywhere = format!("0.0.0.0:{}", agent.http.port());
    for (required, direct) in [("", 401), ("false", 200), ("true", 401)] {
        agent.start(&[("KEY", &key), ("HTTP", &everywhere), ("REQUIRE_TOKEN", required)]).unwrap();
        let status = |headers: &[&str]| agent.ask("PUT /v1/kv/k", headers, "v").status;
        let proxy = "x-forwarded-proto: http";
        assert_eq!([status(&[]), status(&[proxy]), status(&[proxy, &token])], [direct, 401, 200], "{required:?}");
    }
}

#[test]
fn a_watch_begins_anew_after_each_restore() {
    let mut agent = started(&[]);
    let kept = put(&agent, "a");
    let (backup, data) = (agent.folder.path().join("backup").display().to_string(), agent.data().display().to_string());
    run(&["backup", &backup, "--url", &agent.http.to_string()]);
    let mut lost = put(&agent, "lost");
    for _ in 0..2 {
        agent.kill();
        std::fs::remove_dir_all(&data).unwrap();
        run(&["restore", &backup, &data]);
        agent.start(&[]).unwrap();
        let (first, second) = (put(&agent, "b"), put(&agent, "c"));
        assert!(first > lost, "the revision {first} was used before");
        assert_eq!(names(&mut continued(&agent, &lost.to_string())), ["compacted", "put a", "put b", "put c"]);
        let bare = agent.ask(&format!("GET /v1/watch?full_ids=false&from={first}"), &[], "").event();
        assert_eq!(bare, ("put c".to_owned(), Some(second.to_string())));
        assert_eq!(agent.ask(&format!("PUT /v1/kv/a?if_revision={kept}"), &[], "v").status, 200);
        lost = put(&agent, "lost");
    }
}

#[test]
fn an_id_of_another_cluster_gets_the_present_keys() {
    let mut agent = started(&[("EPHEMERAL", "true"), ("DATA", "")]);
    let old = put(&agent, "old").to_string();
    let full = agent.ask("GET /v1/watch", &[], "").event().1.unwrap();
    assert!(full.contains('@'), "{full}");
    put(&agent, "later");
    assert_eq!(names(&mut continued(&agent, &full)), ["put later"]);
    agent.start(&[("EPHEMERAL", "true"), ("DATA", "")]).unwrap();
    (0..10).for_each(|_| _ = put(&agent, "new"));
    for id in [&full, &old, "99999999999999", "garbage"] {
        assert_eq!(names(&mut continued(&agent, id)), ["compacted", "put new"], "{id}");
    }
}

#[test]
fn a_watch_that_breaks_within_the_present_keys_misses_no_delete() {
    let agent = started(&[]);
    let _ = ["a", "b"].map(|key| put(&agent, key));
    let (first, id) = agent.ask("GET /v1/watch", &[], "").event();
    assert_eq!(first, "put a");
    agent.ask("DELETE /v1/kv/a", &[], "");
    assert_eq!(names(&mut continued(&agent, &id.unwrap())), ["put a", "put b", "delete a"]);
}

#[test]
fn surplus_streams_are_refused_and_short_requests_are_answered() {
    let agent = started(&[]);
    let acquire = |lock: &str, owner: &str| {
        let wish = format!(r#"{{"owner":"{owner}","ttl_ms":60000,"wait_ms":60000}}"#);
        agent.ask(&format!("POST /v1/locks/{lock}/acquire"), &[], &wish)
    };
    assert_eq!(acquire("busy", "a").status, 200);
    // The agent has 96 descriptors for its clients.
    let mut watches: Vec<Answer> = (0..73).map(|_| agent.ask("GET /v1/watch", &[], "")).collect();
    let refused = watches.pop().unwrap();
    assert!(watches.iter().all(|watch| watch.status == 200 && watch.head.contains("x-accel-buffering: no")));
    assert!(refused.status == 503 && refused.head.contains("slimcluster-outcome: not-applied"), "{}", refused.head);
    assert!(refused.body().contains("72 streams"));
    let browser = agent.ask("GET /v1/watch", &["accept: text/event-stream"], "");
    assert_eq!(browser.status, 200);
    assert!(matches!(browser.body(), body if body.contains("event: refused") && body.contains("retry: 5000")));
    assert_eq!([acquire("busy", "b").status, acquire("free", "b").status], [503, 200]);
    assert_eq!([agent.ask("GET /livez", &[], "").status, agent.ask("PUT /v1/kv/k", &[], "v").status], [200, 200]);
    assert!(watches.iter_mut().all(|watch| watch.event().0 == "put k"));
}

#[test]
fn a_wrong_request_gets_a_short_sentence_about_its_fault() {
    let agent = started(&[]);
    let wish = r#"{"owner":"a","ttl_ms":5000}"#;
    assert_eq!(agent.ask("POST /v1/locks/invoices/2026-11/acquire", &[], &wish.replace("5000", "5e4")).status, 200);
    assert!(
        agent
            .ask("POST /v1/locks/invoices%2F2026-11/acquire", &[], &wish.replace("\"a\"", "\"b\""))
            .body()
            .contains("\"a\"")
    );
    let (long, huge) = ("x".repeat(20_000), "x".repeat(1 << 20));
    for (request, body, status, part) in [
        ("POST /v1/locks/l/acquire", &*wish.replace("\"a\"", &format!("\"{huge}\"")), 400, "1 to 512 bytes"),
        ("POST /v1/locks/l/acquire", &wish.replace("owner", &huge), 400, "expected one of `owner`"),
        ("POST /v1/locks/l/acquire", "", 400, "such as {\"owner\""),
        ("POST /v1/locks/l/aquire", wish, 404, "/acquire, /renew or /release"),
        ("GET /v1/locks/l/acquire", "", 405, "`Allow`"),
        (&format!("PUT /v1/kv/{long}"), "", 400, "1 to 512 bytes"),
        (&format!("PUT /v1/kv/k?{long}=1"), "", 400, "expected one of `ttl_ms`"),
        ("PUT /v1/kv/k?ttl_ms=soon", "", 400, "ttl_ms"),
        ("PUT /v1/kv/", "", 400, "the key is empty"),
        ("GET /v1/keys", "", 404, "/v1/openapi.json"),
    ] {
        let answer = agent.ask(request, &[], body);
        let (found, said) = (answer.status, answer.body());
        assert!(found == status && said.contains(part) && said.len() < 1_000, "{found}: {said:.1000}");
    }
    let _ = ["a", "b"].map(|key| put(&agent, key));
    for (limit, more) in [(1, "x-more: true"), (2, "x-more: false")] {
        assert!(agent.ask(&format!("GET /v1/kv?limit={limit}"), &[], "").head.contains(more));
    }
}

/// With a delay for each, the living client would give up first.
#[test]
fn the_waiters_of_a_dead_agent_cost_one_delay_together() {
    let mut nodes = start();
    let [dying, living] = ["n1", "n2"].map(|name| nodes.named(name).unwrap().http());
    let wish = |owner: &str, wait: u32| format!(r#"{{"owner":"{owner}","ttl_ms":60000,"wait_ms":{wait}}}"#);
    let first: Value =
        serde_json::from_str(&ask(living, "POST /v1/locks/l/acquire", &[], &wish("first", 0)).body()).unwrap();
    let commit = |nodes: &super::Nodes| nodes.iter().filter_map(|node| node.view()?["commit"].as_u64()).max().unwrap();
    let (before, began) = (commit(&nodes), Instant::now());
    let _dead =
        ["a", "b", "c", "d", "e"].map(|owner| send(dying, "POST /v1/locks/l/acquire", &[], &wish(owner, 60_000)));
    while commit(&nodes) < before + 5 {
        assert!(began.elapsed() < super::PATIENCE, "the clients do not wait");
    }
    nodes.named("n1").unwrap().kill().unwrap();
    let lease = format!(r#"{{"owner":"first","token":{}}}"#, first["token"]);
    assert_eq!(ask(living, "POST /v1/locks/l/release", &[], &lease).status, 200);
    assert_eq!(ask(living, "POST /v1/locks/l/acquire", &[], &wish("alive", 30_000)).status, 200);
}

#[test]
fn other_requests_of_a_waiting_client_change_neither_its_turn_nor_its_time() {
    let agent = started(&[]);
    let wish = |owner: &str, ttl: u32, wait: u32| format!(r#"{{"owner":"{owner}","ttl_ms":{ttl},"wait_ms":{wait}}}"#);
    let acquire = "POST /v1/locks/l/acquire";
    let json = |answer: Answer| serde_json::from_str::<Value>(&answer.body()).unwrap();
    let token = json(agent.ask(acquire, &[], &wish("first", 60_000, 0)))["token"].take();
    let commit = || json(agent.ask("GET /cluster", &[], ""))["commit"].as_u64().unwrap();
    let mut waiting = ["a", "b"].map(|owner| {
        let (before, began) = (commit(), Instant::now());
        let request = send(agent.http, acquire, &[], &wish(owner, 600_000, 60_000));
        while commit() == before {
            assert!(began.elapsed() < super::PATIENCE, "{owner} does not wait");
        }
        request
    });
    assert_eq!([0, 300].map(|wait| agent.ask(acquire, &[], &wish("a", 1_000, wait)).status), [409, 409]);
    agent.ask("POST /v1/locks/l/release", &[], &format!(r#"{{"owner":"first","token":{token}}}"#));
    assert!(std::io::read_to_string(&mut waiting[0]).unwrap().starts_with("HTTP/1.1 200"));
    let held = json(agent.ask("GET /v1/locks", &[], ""))[0].take();
    assert!(held["owner"] == "a" && held["remaining_ms"].as_u64() > Some(60_000), "{held}");
}
