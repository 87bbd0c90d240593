//! Tasks that run at certain times, once for all copies.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use axum::body::{Body, to_bytes};
use axum::extract::ConnectInfo;
use http::Request;
use serde_json::Value;
use slimcluster::{MemoryNetwork, TaskError};
use tower::ServiceExt as _;

use crate::common::{Counter, three_patient, within};
use crate::memory_network::alone;

#[tokio::test(flavor = "multi_thread")]
async fn each_tick_runs_once_also_when_the_leader_stops() {
    let nodes = three_patient::<Counter>().await;
    let (sent, mut ticks) = tokio::sync::mpsc::unbounded_channel();
    for cluster in nodes.nodes() {
        let sent = sent.clone();
        let task = cluster.schedule("each second", "* * * * * *", move |tick| {
            let sent = sent.clone();
            async move { sent.send((tick.due(), tick.fencing_token())).map_err(|_| "the test has ended".into()) }
        });
        drop(task.unwrap());
    }
    let (mut last, mut tokens) = (SystemTime::UNIX_EPOCH, Vec::new());
    for number in 0..6 {
        let (due, token) = within("the next tick", ticks.recv()).await.unwrap();
        assert!(due > last, "{due:?} after {last:?}");
        assert!(number == 0 || due <= last + Duration::from_secs(2), "{due:?} after {last:?}");
        (last, tokens) = (due, [tokens, vec![token]].concat());
        if number == 2 {
            let leader = nodes.ready().await.unwrap();
            within("a stop", nodes.node(leader).shutdown()).await;
        }
    }
    assert!(tokens.is_sorted() && tokens[0] < tokens[5], "{tokens:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_fails_is_repeated_and_a_wrong_schedule_is_refused() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let (sent, mut ticks) = tokio::sync::mpsc::unbounded_channel();
    let task = cluster.schedule("flaky", "* * * * * *", move |tick| {
        let sent = sent.clone();
        async move {
            sent.send(tick.due())?;
            Err("no such file".into())
        }
    });
    drop(task.unwrap());
    let first = within("the first run", ticks.recv()).await.unwrap();
    assert!(within("the next run", ticks.recv()).await.unwrap() >= first);
    for cron in ["every day", "0 0 31 2 *", ""] {
        let refused = cluster.schedule("wrong", cron, |_| async { Ok(()) }).unwrap_err();
        assert!(matches!(refused, TaskError::Cron { .. }), "{refused}");
        assert!(refused.to_string().starts_with(&format!("the schedule {cron:?} is refused: ")), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_expression_waits_and_an_operator_can_run_it_now() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let (sent, mut ticks) = tokio::sync::mpsc::unbounded_channel();
    let schedule = |cron: &str| {
        let sent = sent.clone();
        cluster.schedule("report", cron, move |tick| std::future::ready(sent.send(tick.due()).map_err(Into::into)))
    };
    let app = cluster.admin_router().merge(cluster.ops_router());
    let ask = async |request: http::request::Builder| {
        let request = request.extension(ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 1))));
        let answer = app.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        let status = answer.status();
        (status, serde_json::from_slice(&to_bytes(answer.into_body(), 1 << 20).await.unwrap()).unwrap_or(Value::Null))
    };
    // The last release has run the old expression in 2001.
    cluster.kv().put("slimcluster/schedule/report", "1000000800 done").await.unwrap();
    let mut plans = cluster.kv().watch("slimcluster/cron/");
    let _task = schedule("CRON_TZ=Asia/Kolkata 0 3 29 2 *").unwrap();
    within("the new plan", plans.next()).await;

    let asked = SystemTime::now() - Duration::from_secs(1);
    assert_eq!(ask(Request::post("/admin/run?name=other")).await.0, 409);
    assert_eq!(ask(Request::post("/admin/run?name=report")).await.0, 200);
    let due = within("the run", ticks.recv()).await.unwrap();
    assert!(due >= asked, "the first run is for {due:?}");
    let shown = ask(Request::get("/cluster")).await.1["tasks"][0]["schedule"].take();
    let [last, next] = ["last_run", "next_run"].map(|run| shown[run].as_str().unwrap_or_default());
    assert!(last.ends_with("+05:30") && next.ends_with("-02-29T03:00:00+05:30"), "{shown}");
    assert_eq!(cluster.kv().get("slimcluster/run/report").await.unwrap(), None);
}
