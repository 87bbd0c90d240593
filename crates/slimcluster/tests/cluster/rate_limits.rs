//! Rate limits that all copies share.

use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::routing::get;
use slimcluster::{Cluster, MemoryNetwork, Raft, RateError};
use tower::ServiceExt as _;

use crate::common::{Counter, three, within};
use crate::memory_network::alone;

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_together_stay_within_the_limit() {
    let nodes = three::<Counter>().await;
    let (permits, per) = (200, Duration::from_secs(1));
    let (began, mut callers) = (Instant::now(), tokio::task::JoinSet::new());
    for cluster in nodes.nodes() {
        for _ in 0..4 {
            let limit = cluster.rate_limit("calls", permits, per);
            callers.spawn(async move {
                let mut spent = 0;
                while began.elapsed() < 2 * per {
                    limit.acquire().await.unwrap();
                    spent += 1;
                }
                spent
            });
        }
    }
    let spent: u32 = within("two seconds", callers.join_all()).await.into_iter().sum();
    let took = began.elapsed().as_secs_f64();
    assert!(f64::from(spent) <= f64::from(permits) * (took + 1.0), "{spent} in {took} s");
    assert!(spent >= permits, "{spent} in {took} s");
}

#[tokio::test]
async fn an_empty_budget_says_no_and_an_impossible_one_is_refused() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let limit = cluster.rate_limit("x", 1, Duration::from_secs(60));
    assert_eq!(limit.try_acquire().await, Ok(true));
    let began = Instant::now();
    for _ in 0..1_000 {
        assert_eq!(cluster.rate_limit("x", 1, Duration::from_secs(60)).try_acquire().await, Ok(false));
    }
    assert!(began.elapsed() < Duration::from_secs(1), "an empty budget is known here");
    for (permits, per) in [(0, Duration::from_secs(1)), (1, Duration::ZERO)] {
        let refused = cluster.rate_limit("y", permits, per).try_acquire().await.unwrap_err();
        assert!(matches!(refused, RateError::Invalid { .. }), "{refused}");
    }
}

#[tokio::test]
async fn a_request_beyond_the_limit_is_told_when_to_come_back() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let name = |request: &Request| Some(request.headers().get("x-customer")?.to_str().ok()?.to_owned());
    let limit = cluster.limit_requests(1, Duration::from_secs(60), name);
    let app = Router::new().route("/", get(async || "found")).layer(limit.clone());
    let ask = async |app: &Router, customer: Option<&str>| {
        let request =
            customer.map_or(http::Request::builder(), |name| http::Request::get("/").header("x-customer", name));
        app.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap()
    };
    for (customer, status) in [(Some("a"), 200), (Some("b"), 200), (Some("a"), 429), (None, 200), (None, 200)] {
        assert_eq!(ask(&app, customer).await.status(), status, "{customer:?}");
    }
    assert_eq!(ask(&app, Some("a")).await.headers()["retry-after"], "60");
    within("a stop", cluster.shutdown()).await;
    assert_eq!(ask(&app, Some("c")).await.status(), 200, "nobody knows, so it passes");
    let strict = Router::new().route("/", get(async || "found")).layer(limit.refuse_if_unknown());
    assert_eq!(ask(&strict, Some("d")).await.status(), 503);
}

const HOUR: Duration = Duration::from_secs(3_600);
const SECOND: Duration = Duration::from_secs(1);

fn limited(cluster: &Cluster, permits: u32, per: Duration) -> Router {
    let name = |request: &Request| Some(request.headers().get("x-customer")?.to_str().ok()?.to_owned());
    Router::new().route("/", get(async || "found")).layer(cluster.limit_requests(permits, per, name))
}

async fn statuses(app: &Router, customer: &str, count: usize) -> Vec<u16> {
    let mut statuses = Vec::new();
    for _ in 0..count {
        let request = http::Request::get("/").header("x-customer", customer).body(Body::empty()).unwrap();
        statuses.push(app.clone().oneshot(request).await.unwrap().status().as_u16());
    }
    statuses
}

#[tokio::test]
async fn other_numbers_have_another_budget() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let (export, search) = (limited(&cluster, 5, HOUR), limited(&cluster, 100, SECOND));
    for expected in [200, 200, 200, 200, 200, 429] {
        assert_eq!([statuses(&export, "a", 1).await, statuses(&search, "a", 1).await], [[expected], [200]]);
    }
    // The same numbers share a budget, and a changed limit counts at once.
    assert_eq!(cluster.rate_limit("a", 5, HOUR).try_acquire().await, Ok(false));
    assert_eq!(cluster.rate_limit("a", 100, SECOND).try_acquire().await, Ok(true));
}

#[tokio::test]
async fn no_name_and_no_number_lets_all_requests_pass() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let app = limited(&cluster, 2, HOUR);
    for name in [String::new(), "x".repeat(513), "x".repeat(514)] {
        assert_eq!(statuses(&app, &name, 3).await, [200, 200, 429], "{} bytes", name.len());
    }
    assert_eq!(statuses(&limited(&cluster, 0, HOUR), "a", 1).await, [429]);
    assert_eq!(statuses(&limited(&cluster, 1, HOUR * 24 * 31), "a", 2).await, [200, 429]);
    assert_eq!(statuses(&limited(&cluster, 1, Duration::ZERO), "a", 1).await, [500]);
}

#[tokio::test]
async fn every_permit_of_a_slow_limit_is_spent() {
    let cluster = alone(&MemoryNetwork::new()).start().await.unwrap();
    let limit = cluster.rate_limit("x", 6, HOUR);
    for pair in 0..3 {
        assert_eq!([limit.try_acquire().await, limit.try_acquire().await], [Ok(true), Ok(true)], "pair {pair}");
        // A permit that was taken ahead would lapse meanwhile.
        tokio::time::sleep(Duration::from_millis(1_200)).await;
    }
    assert_eq!(limit.try_acquire().await, Ok(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_bounds_the_permits_of_all_nodes() {
    let nodes = three::<Counter>().await;
    let mut passed = 0;
    for cluster in nodes.nodes().cycle().take(9) {
        passed += usize::from(cluster.rate_limit("slow", 100, HOUR).burst(4).try_acquire().await.unwrap());
    }
    assert_eq!(passed, 4);
    let (began, mut callers) = (Instant::now(), tokio::task::JoinSet::new());
    for cluster in nodes.nodes().cycle().take(21) {
        let limit = cluster.rate_limit("partner", 20, SECOND).burst(1);
        callers.spawn(async move { limit.acquire().await.unwrap() });
    }
    within("21 permits", callers.join_all()).await;
    assert!(began.elapsed() > SECOND, "{:?}", began.elapsed());
    let none = nodes.node(0).rate_limit("x", 1, SECOND).burst(0).try_acquire().await;
    assert!(matches!(none, Err(RateError::Invalid { .. })), "{none:?}");
}

/// One after the other, the callers would take a quarter of an hour.
#[tokio::test]
async fn callers_without_a_leader_share_one_failure() {
    let lonely = alone(&MemoryNetwork::new()).consensus(Raft::nodes(3)).request_timeout(Duration::from_millis(200));
    let cluster = lonely.start().await.unwrap();
    let limit = cluster.rate_limit("x", 5, SECOND);
    let callers: tokio::task::JoinSet<_> =
        std::iter::repeat_n(limit, 5_000).map(|limit| async move { limit.try_acquire().await }).collect();
    assert!(within("the failures", callers.join_all()).await.iter().all(Result::is_err));
}
