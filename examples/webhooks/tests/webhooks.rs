//! Three nodes of the service in a test cluster, and the server of their customers on loopback.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::extract::Path;
use axum::http::{HeaderMap, Request, StatusCode};
use axum::{Router, routing::post};
use jiff::{Timestamp, ToSpan as _};
use serde_json::{Value, json};
use slimcluster::testing::TestCluster;
use slimcluster_harness::{LOOK_INTERVAL, eventually};
use tokio::net::TcpListener;

/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Debug)]
struct Arrival {
    customer: String,
    id: u64,
    body: String,
    at: Instant,
}

struct World {
    test: TestCluster<SocketAddr>,
    arrivals: Arc<Mutex<Vec<Arrival>>>,
    skipped: Duration,
}

/// Returns the status, and the body as JSON or as a text.
async fn call(copy: SocketAddr, method: &str, path: &str, body: &str) -> (u16, Value) {
    let request = Request::builder().method(method).uri(format!("http://{copy}{path}")).body(body.to_owned()).unwrap();
    let config = ureq::Agent::config_builder().http_status_as_error(false).timeout_global(Some(PATIENCE)).proxy(None);
    let run = move || {
        let mut answer = config.build().new_agent().run(request).unwrap();
        let text = answer.body_mut().read_to_string().unwrap();
        (answer.status().as_u16(), serde_json::from_str(&text).unwrap_or(Value::String(text)))
    };
    tokio::task::spawn_blocking(run).await.unwrap()
}

/// Repeats the request after a 503 or a 504, as a client would. All requests of the service allow that.
async fn ok(copy: SocketAddr, method: &str, path: &str, body: &str) -> Value {
    let begin = Instant::now();
    loop {
        match call(copy, method, path, body).await {
            (200..=299, answer) => return answer,
            (503 | 504, _) if begin.elapsed() < PATIENCE => tokio::time::sleep(LOOK_INTERVAL).await,
            (status, answer) => panic!("{method} {path}: {status} {answer}"),
        }
    }
}

impl World {
    /// The customers `anna` and `bob` take each event, and `broken` answers 500.
    async fn start() -> World {
        let arrivals = Arc::<Mutex<Vec<Arrival>>>::default();
        let list = Arc::clone(&arrivals);
        let receive = move |Path(customer): Path<String>, headers: HeaderMap, body: String| async move {
            let status = if customer == "broken" { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK };
            let id = headers["webhook-id"].to_str().unwrap().parse().unwrap();
            list.lock().unwrap().push(Arrival { customer, id, body, at: Instant::now() });
            status
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let receiver = listener.local_addr().unwrap();
        tokio::spawn(async { axum::serve(listener, Router::new().route("/{customer}", post(receive))).await });

        let test = TestCluster::start(3, |node| async move {
            let (app, listener) = (webhooks::start(&node).await?, TcpListener::bind("127.0.0.1:0").await?);
            let address = listener.local_addr()?;
            tokio::spawn(async move { node.serve_on(listener, app).await });
            Ok(address)
        });
        let test = test.await.unwrap();
        test.ready().await.unwrap();
        for name in ["anna", "bob", "broken"] {
            ok(test[0], "PUT", &format!("/customers/{name}"), &format!("http://{receiver}/{name}")).await;
        }
        World { test, arrivals, skipped: Duration::ZERO }
    }

    async fn send(&self, copy: usize, customer: &str, key: &str) -> Value {
        ok(self.test[copy], "PUT", &format!("/customers/{customer}/events/{key}"), "{}").await
    }

    async fn get(&self, copy: usize, path: &str) -> Value {
        ok(self.test[copy], "GET", path, "").await
    }

    async fn keys_of(&self, customer: &str) -> Vec<Value> {
        let page = self.get(0, &format!("/customers/{customer}/events")).await;
        page.as_array().unwrap().iter().map(|event| event["key"].clone()).collect()
    }

    fn arrivals_of(&self, customer: &str) -> Vec<Arrival> {
        self.arrivals.lock().unwrap().iter().filter(|arrival| arrival.customer == customer).cloned().collect()
    }

    async fn wait_for_jobs(&self, state: &str, count: u64) {
        let counts = || self.get(0, "/v1/queues/deliveries");
        eventually(PATIENCE, &format!("{count} jobs are {state}"), async || counts().await[state] == count).await;
    }

    async fn advance(&mut self, time: Duration) {
        self.test.advance(time).await.unwrap();
        self.skipped += time;
    }

    async fn advance_in_berlin(&mut self, days: i32, hour: i8, minute: i8) {
        let now = (Timestamp::now() + self.skipped).in_tz("Europe/Berlin").unwrap();
        let goal = (now.date() + days.days()).at(hour, minute, 0, 0).in_tz("Europe/Berlin").unwrap();
        self.advance(now.timestamp().duration_until(goal.timestamp()).try_into().unwrap()).await;
    }
}

#[tokio::test]
async fn a_repeated_event_is_delivered_once() {
    let world = World::start().await;
    let (path, body) = ("/customers/anna/events/order-1", r#"{"paid":true}"#);
    let put = |copy: usize| ok(world.test[copy], "PUT", path, body);
    let (id, second, third) = tokio::join!(put(0), put(1), put(2));
    assert_eq!([&second, &third], [&id; 2]);
    assert_eq!(world.get(1, &format!("{path}?after=0")).await["state"], "delivered");
    assert_eq!(put(2).await, id);
    assert_ne!(world.send(0, "bob", "order-1").await, id, "each customer has its own keys");
    world.wait_for_jobs("finished", 2).await;
    let arrivals: Vec<_> = world.arrivals_of("anna").into_iter().map(|found| (json!(found.id), found.body)).collect();
    assert_eq!(arrivals, [(id, body.to_owned())]);

    for (method, path, body, status) in [
        ("PUT", path, "{}", 409),
        ("PUT", "/customers/anna/events/order-2", "no JSON", 400),
        ("PUT", "/customers/unknown/events/order-2", "{}", 400),
        ("GET", "/customers/anna/events/order-2", "", 404),
    ] {
        assert_eq!(call(world.test[0], method, path, body).await.0, status, "{method} {path}");
    }
}

#[tokio::test]
async fn each_customer_gets_twenty_events_per_second_and_a_history_in_pages() {
    let world = World::start().await;
    ok(world.test[0], "POST", "/v1/queues/deliveries/pause", "").await;
    for (customer, count) in [("anna", 61), ("bob", 21)] {
        for number in 0..count {
            world.send(number % 3, customer, &number.to_string()).await;
        }
    }
    world.wait_for_jobs("ready", 82).await;
    let begin = Instant::now();
    ok(world.test[0], "POST", "/v1/queues/deliveries/resume", "").await;
    world.wait_for_jobs("finished", 82).await;

    // The queue spaces the starts by 50 ms, and lets each be up to 20 ms early. A slow machine only makes them later.
    let (anna, bob) = (world.arrivals_of("anna"), world.arrivals_of("bob"));
    assert_eq!((anna.len(), bob.len()), (61, 21));
    for (number, arrival) in anna.iter().enumerate().chain(bob.iter().enumerate()) {
        let earliest = Duration::from_millis((50 * number as u64).saturating_sub(20));
        assert!(arrival.at - begin >= earliest, "{number} is early: {arrival:?}");
    }
    assert!(bob[20].at < anna[60].at, "bob has waited for anna");

    let (mut after, mut sizes, mut keys) = (json!(0), Vec::new(), Vec::new());
    for copy in 0..3 {
        let page = world.get(copy, &format!("/customers/anna/events?after={after}")).await;
        sizes.push(page.as_array().unwrap().len());
        for event in page.as_array().unwrap() {
            assert_eq!(event["state"], "delivered");
            keys.push(event["key"].as_str().unwrap().parse::<usize>().unwrap());
            after = event["id"].clone();
        }
    }
    assert_eq!((sizes, keys), (vec![50, 11, 0], Vec::from_iter(0..61)));
}

#[tokio::test]
async fn another_copy_shows_each_try_and_the_fifth_is_the_last() {
    let mut world = World::start().await;
    world.send(0, "broken", "order-1").await;
    for tries in 1..=5 {
        let (copy, path) = (world.test[1 + tries % 2], format!("/customers/broken/events/order-1?after={}", tries - 1));
        let status = tokio::spawn(async move { ok(copy, "GET", &path, "").await });
        if tries > 1 {
            world.wait_for_jobs("delayed", 1).await;
            assert!(!status.is_finished(), "the status waits for the next try");
            world.advance(HOUR).await;
        }
        let (status, state) = (status.await.unwrap(), if tries < 5 { "queued" } else { "dead" });
        assert_eq!(
            json!([status["state"], status["tries"], status["error"]]),
            json!([state, tries, "http status: 500"])
        );
    }
    world.wait_for_jobs("failed", 5).await;
    world.advance(HOUR).await;
    for state in ["dead", "delayed", "ready", "running"] {
        world.wait_for_jobs(state, 0).await;
    }
    assert_eq!(world.arrivals_of("broken").len(), 5);
}

#[tokio::test]
async fn accepted_events_survive_the_loss_of_the_leader_and_its_disk() {
    let mut world = World::start().await;
    let leader = world.test.ready().await.unwrap();
    for number in 0..20 {
        world.send(leader, "anna", &number.to_string()).await;
    }
    world.test.wipe(leader).await.unwrap();
    world.test.restart(leader).await.unwrap();
    world.test.ready().await.unwrap();
    world.wait_for_jobs("finished", 20).await;
    let history = world.get(leader, "/customers/anna/events").await;
    let (history, arrivals) = (history.as_array().unwrap(), world.arrivals_of("anna"));
    assert_eq!(history.len(), 20);
    for event in history {
        assert!(event["state"] == "delivered" && arrivals.iter().any(|arrival| event["id"] == arrival.id), "{event}");
    }
}

#[tokio::test]
async fn history_is_deleted_after_thirty_days_at_three_in_berlin() {
    let mut world = World::start().await;
    for (key, finished) in [("older", 1), ("newer", 2)] {
        world.advance_in_berlin(1, 12, 0).await;
        world.send(0, "anna", key).await;
        world.wait_for_jobs("finished", finished).await;
    }
    // Daylight saving skips or repeats the hour after 02:00, so the test stops before it.
    world.advance_in_berlin(31, 1, 55).await;
    eventually(PATIENCE, "the last night has deleted the older event", async || {
        world.keys_of("anna").await == ["newer"]
    })
    .await;
    world.advance_in_berlin(0, 3, 1).await;
    eventually(PATIENCE, "this night deletes the newer event", async || world.keys_of("anna").await.is_empty()).await;
}
