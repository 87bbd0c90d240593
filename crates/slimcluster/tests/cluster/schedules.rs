//! Tasks that run at certain times, once for all copies.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use axum::body::{Body, to_bytes};
use axum::extract::ConnectInfo;
use http::Request;
use serde_json::Value;
use slimcluster::discovery::BoxFuture;
use slimcluster::internal::{PushedJobs, UnfinishedJob, schedule_jobs};
use slimcluster::{Cluster, MemoryNetwork, TaskError};
use slimcluster_harness::eventually;
use tower::ServiceExt as _;

use crate::common::{Counter, LONG, three_patient, within};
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
    let cluster = alone(&MemoryNetwork::new()).require_token(false).start().await.unwrap();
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
    let cluster = alone(&MemoryNetwork::new()).require_token(false).start().await.unwrap();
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

const DAY: Duration = Duration::from_secs(86_400);

/// Each day, half a day from now. So only `advance` lets a due time pass.
pub fn daily(cluster: &Cluster) -> String {
    format!("0 {} * * *", (cluster.wall_time().0 / 3_600_000_000 + 12) % 24)
}

/// The only task of this node, as `GET /cluster` shows it.
async fn shown(cluster: &Cluster) -> Value {
    let answer = cluster.ops_router().oneshot(Request::get("/cluster").body(Body::empty()).unwrap()).await.unwrap();
    serde_json::from_slice::<Value>(&to_bytes(answer.into_body(), 1 << 20).await.unwrap()).unwrap()["tasks"][0].clone()
}

async fn late_because(cluster: &Cluster, reason: &str) -> Value {
    eventually(LONG, reason, async || {
        let task = shown(cluster).await;
        let has_reason = task["schedule"]["late"]["reason"].as_str().is_some_and(|it| it.contains(reason));
        if has_reason { Ok(task) } else { Err(task.to_string()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_that_the_leader_lacks_is_late_until_it_runs() {
    let mut nodes = three_patient::<Counter>().await;
    let follower = nodes.node((nodes.ready().await.unwrap() + 1) % 3).clone();
    let task = follower.schedule("report", &daily(&follower), |_| async { Ok(()) }).unwrap();
    assert_eq!((task.overdue(), &shown(&follower).await["schedule"]["late"]), (Duration::ZERO, &Value::Null));
    nodes.advance(3 * DAY).await.unwrap();
    assert_eq!(late_because(&follower, "has no such job").await["state"], "waits");
    assert!((2 * DAY..3 * DAY).contains(&task.overdue()), "{:?}", task.overdue());
    assert!(follower.metrics().to_string().contains("slimcluster_task_overdue_seconds{task=\"report\"} 2"));
    assert_eq!(follower.status().problems, []);

    follower.transfer_leadership(follower.node_name()).await.unwrap();
    eventually(LONG, "a schedule on time", async || task.overdue().is_zero()).await;
    assert!(follower.metrics().to_string().contains("slimcluster_task_overdue_seconds{task=\"report\"} 0\n"));
}

/// The job of a queue that has been ready since this time.
#[derive(Debug)]
struct ReadyJob(SystemTime);

impl PushedJobs for ReadyJob {
    fn unfinished(&self) -> Option<UnfinishedJob> {
        Some(UnfinishedJob { ready_since: Some(self.0), reason: "its job 7 waits".to_owned() })
    }

    fn obstacle(&self, _: SystemTime) -> Option<BoxFuture<'static, ()>> {
        None
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_waits_makes_its_schedule_late_in_the_status() {
    let cluster = alone(&MemoryNetwork::new()).require_token(false).start().await.unwrap();
    let job = std::sync::Arc::new(ReadyJob(SystemTime::now() - DAY));
    schedule_jobs(&cluster, "report", &daily(&cluster), SystemTime::now(), job, |_| Box::pin(async { Ok(()) }))
        .unwrap();
    let task = late_because(&cluster, "its job 7 waits").await;
    assert!(task["schedule"]["late"]["seconds"].as_u64().unwrap() >= DAY.as_secs(), "{task}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_hangs_makes_its_schedule_late_on_every_node() {
    let mut nodes = three_patient::<Counter>().await;
    let (cron, (begun, mut runs)) = (daily(nodes.node(0)), tokio::sync::mpsc::unbounded_channel());
    for cluster in nodes.nodes() {
        let begun = begun.clone();
        let hang = move |_| {
            begun.send(()).unwrap();
            std::future::pending()
        };
        drop(cluster.schedule("report", &cron, hang).unwrap());
    }
    nodes.advance(DAY).await.unwrap();
    within("the run", runs.recv()).await;
    let leader = nodes.ready().await.unwrap();
    assert_eq!(shown(nodes.node(leader)).await["schedule"]["late"], Value::Null, "no due time waits yet");
    nodes.advance(DAY).await.unwrap();
    assert_eq!(late_because(nodes.node(leader), "its run has taken 864").await["state"], "runs");
    late_because(nodes.node((leader + 1) % 3), "has not ended").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_run_of_a_schedule_with_a_start_can_be_abandoned() {
    let cluster = alone(&MemoryNetwork::new()).require_token(false).start().await.unwrap();
    let (begun, mut runs) = tokio::sync::mpsc::unbounded_channel();
    let abandon = move |tick: slimcluster::Tick| {
        let begun = begun.clone();
        async move {
            tick.kv().delete("slimcluster/schedule/report").await?;
            begun.send(tick.due())?;
            Err("no disk".into())
        }
    };
    let _task = cluster.schedule_since("report", &daily(&cluster), SystemTime::now() - DAY, abandon).unwrap();
    let abandoned = within("the run that was due", runs.recv()).await.unwrap();
    // A due time that is still open would come before this request, and take its place.
    cluster.kv().put("slimcluster/run/report", "").await.unwrap();
    assert!(within("the requested run", runs.recv()).await.unwrap() > abandoned);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_that_is_removed_during_a_run_leaves_no_key() {
    let cluster = alone(&MemoryNetwork::new()).require_token(false).start().await.unwrap();
    let (begun, mut runs) = tokio::sync::mpsc::unbounded_channel();
    let run = move |tick: slimcluster::Tick| {
        let (running, is_dropped) = tokio::sync::oneshot::channel::<()>();
        begun.send((tick.due(), tick.next_due(), is_dropped)).unwrap();
        async move {
            let _running = running;
            std::future::pending().await
        }
    };
    let task = cluster.schedule_since("report", &daily(&cluster), SystemTime::now() - DAY, run).unwrap();
    let (due, next_due, is_dropped) = within("the run that was due before the call", runs.recv()).await.unwrap();
    assert_eq!(next_due, Some(due + DAY));
    cluster.kv().put("slimcluster/run/report", "").await.unwrap();
    assert_eq!(cluster.kv().list("").await.unwrap().len(), 3);

    task.remove().await.unwrap();
    assert!(within("the end of the run", is_dropped).await.is_err());
    assert_eq!((cluster.kv().list("").await.unwrap(), shown(&cluster).await), (Vec::new(), Value::Null));
}
