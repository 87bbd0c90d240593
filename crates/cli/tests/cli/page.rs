//! The requests behind the page's view of a queue. `tests/page` has the page itself.

use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use slimcluster::testing::TestCluster;
use slimcluster_harness::Client;
use slimcluster_queue::{NewJob, Queues};

use super::PATIENCE;

#[tokio::test(flavor = "multi_thread")]
async fn the_pages_of_a_state_have_each_of_its_jobs_once() {
    let setup = |cluster| async move { Ok(Queues::attach(&cluster).await?.queue::<u64>("../a b")?) };
    let nodes = TestCluster::start(1, setup).await.unwrap();
    let hours = |count| Duration::from_secs(3_600 * count);
    let jobs = (1..=1_200).rev().map(|number| match NewJob::new(number).key(format!("{}", number % 7)).ordered() {
        job if number % 20 == 0 => job,
        job if number % 3 == 0 => job.at(SystemTime::now() + hours(number)),
        job => job.delay(hours(number)),
    });
    assert!(nodes[0].push_all(jobs).await.iter().all(Result::is_ok));
    let address = nodes.node(0).serve_ops("127.0.0.1:0", nodes.node(0).admin_router()).await.unwrap();
    let post = |action: &str, body: &Value| {
        let path = format!("/admin/slimcluster/{action}?name=../a%20b");
        Client::new(address, PATIENCE).send("POST", &path, &body.to_string()).ok().unwrap()
    };
    let listed = |mut body: Value| {
        let mut payloads = Vec::<u64>::new();
        loop {
            let page: Value = serde_json::from_str(&post("queue/jobs", &body).body).unwrap();
            let jobs = page["jobs"].as_array().unwrap();
            payloads.extend(jobs.iter().map(|job| job["payload"].as_str().unwrap().parse::<u64>().unwrap()));
            match &page["next"] {
                Value::Null => return payloads,
                next => body["from"] = next.clone(),
            }
        }
    };
    let (ready, delayed): (Vec<u64>, Vec<u64>) = (1..=1_200).partition(|number| number % 20 == 0);
    assert_eq!(listed(json!({ "state": "delayed" })), delayed);
    let mut found = listed(json!({ "state": "ready" }));
    found.sort_unstable();
    assert_eq!(found, ready);
    let of_key: Vec<u64> = delayed.into_iter().filter(|number| number % 7 == 3).rev().collect();
    assert_eq!(listed(json!({ "state": "delayed", "key": "3" })), of_key);

    for (action, body, status) in [
        ("queue/clear", json!({}), 400),
        ("queue/clear", json!({ "state": "ready", "keys": "3" }), 400),
        ("queue/jobs", json!({ "state": "ready", "from": "?" }), 400),
        ("queue/delete", json!({ "id": 1 }), 409),
        ("database/read", json!({}), 404),
    ] {
        assert_eq!(post(action, &body).status, status, "{action} {body}");
    }
}
