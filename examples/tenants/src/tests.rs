//! The service on three nodes in one process.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use slimcluster::testing::TestCluster;
use tower::ServiceExt as _;

async fn ask(node: &Router, method: &str, path: &str, body: &'static str) -> (u16, String) {
    let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
    let answer = node.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
    let status = answer.status().as_u16();
    (status, String::from_utf8(to_bytes(answer.into_body(), 1 << 20).await.unwrap().to_vec()).unwrap())
}

async fn until(condition: impl AsyncFn() -> bool) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap();
}

#[tokio::test]
async fn a_tenant_signs_up_while_a_node_is_down_gets_reminders_and_leaves_nothing() {
    let mut nodes = TestCluster::start(3, async |node| Ok(super::app(node).await?)).await.unwrap();
    nodes.crash(2).await.unwrap();
    let leader = nodes.ready().await.unwrap();
    let (app, other) = (&nodes[leader], &nodes[1 - leader]);
    let keys = nodes.node(leader).kv();
    let schedules = async || keys.list("slimcluster/queue/").await.unwrap().len();
    assert_eq!(ask(other, "GET", "/t/acme/inbox", "").await.0, 404);
    assert_eq!(ask(other, "PUT", "/tenants/acme", "").await, (200, String::new()));
    assert_eq!(ask(app, "PUT", "/tenants/acme", "").await.0, 409);

    let (status, yearly) = ask(app, "POST", "/t/acme/reminders", r#"{"cron":"0 0 1 1 *","text":"tax"}"#).await;
    assert_eq!(status, 200, "{yearly}");
    assert_eq!(ask(app, "POST", "/t/acme/reminders", r#"{"cron":"* * * * * *","text":"stretch"}"#).await.0, 200);
    until(async || ask(other, "GET", "/t/acme/inbox", "").await.1.contains("stretch")).await;
    assert_eq!(schedules().await, 2);
    assert_eq!(ask(app, "DELETE", &format!("/t/acme/reminders/{yearly}"), "").await.0, 200);
    until(async || schedules().await == 1).await;

    assert_eq!(ask(other, "DELETE", "/tenants/acme", "").await.0, 200);
    assert_eq!(ask(app, "GET", "/t/acme/inbox", "").await.0, 404);
    assert_eq!(ask(app, "PUT", "/tenants/acme", "").await.0, 200);
    until(async || schedules().await == 0).await;
    assert_eq!(ask(other, "GET", "/t/acme/inbox", "").await, (200, "[]".to_owned()));
}
