//! The dashboard, `/cluster/ui`, and its updates: one at `/cluster/now`, or a stream of them at `/cluster/live`.
//!
//! The page polls, because a browser has only six connections to a host, and streams would take them from its buttons.
//! `slimcluster top` follows the stream.
//!
//! While it has a viewer, this node fetches the status of all others once a second. All viewers share the
//! responses.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::extract::Request;
use axum::response::sse::Event;
use axum::response::{Html, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures_util::stream;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY};
use serde_json::{Value, json};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::access::{Access, Viewer};
use super::cluster_view::ClusterView;
use crate::http::server::streams::{self, ShutdownSignal};
use crate::services::locks::HeldLock;
use crate::{Cluster, EventKind};

/// The whole dashboard as one document. The scripts form one JavaScript module.
const PAGE: &str = concat!(
    include_str!("page.html"),
    "<style>",
    include_str!("page.css"),
    "</style>\n<script type=\"module\">",
    include_str!("parts.js"),
    include_str!("dialog.js"),
    include_str!("session.js"),
    include_str!("actions.js"),
    include_str!("filter.js"),
    include_str!("history.js"),
    include_str!("nodes.js"),
    include_str!("tasks.js"),
    include_str!("cluster.js"),
    include_str!("databases.js"),
    include_str!("tables.js"),
    include_str!("jobs.js"),
    include_str!("queue.js"),
    include_str!("bulk.js"),
    include_str!("live.js"),
    "</script>\n</html>\n"
);
/// The content security policy: the page loads nothing from elsewhere, and other sites cannot show it in a frame.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; \
                      img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
/// How often the dashboard is updated. People do not read faster.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for another node's status. A dead node must not delay the next update.
const STATUS_TIMEOUT: Duration = Duration::from_millis(800);
const LOCKS_MAX: usize = 100;
/// Each viewer keeps an HTTP connection busy, and the service needs the others.
const VIEWERS_MAX: usize = 32;

pub(super) fn router(cluster: &Cluster) -> Router {
    let [operators, guests] = [(); 2].map(|()| Arc::new(Semaphore::new(VIEWERS_MAX)));
    let dashboard = Arc::new(Dashboard { cluster: cluster.clone(), nodes: Mutex::default(), operators, guests });
    let page = ([(CONTENT_SECURITY_POLICY, POLICY), (CACHE_CONTROL, "no-cache")], Html(PAGE));
    let polled = Arc::clone(&dashboard);
    let update = get(async move |request: Request| {
        let (viewer, sees_locks) =
            (Viewer::of(&polled.cluster, &request), Access::Clients.check(&polled.cluster, &request).is_ok());
        let mut update = polled.update(sees_locks).await;
        update["viewer"] = json!(viewer);
        ([(CACHE_CONTROL, "no-store")], Json(update))
    });
    let stream = get(async move |closing: ShutdownSignal, request: Request| live(dashboard, closing, &request));
    // The page itself has no data, and asks its viewer for the token.
    cluster
        .guard(Router::new().route("/cluster/now", update).route("/cluster/live", stream), Access::Monitors)
        .route("/cluster/ui", get(|| async { page }))
}

/// The state that all viewers of the dashboard share.
struct Dashboard {
    cluster: Cluster,
    nodes: Mutex<CachedViews>,
    /// The permits for operators: the viewers that may use `/v1`, for example with the API token. All others are
    /// `guests`, whose limit is separate so that they cannot lock the operators out.
    operators: Arc<Semaphore>,
    guests: Arc<Semaphore>,
}

/// A cache of the responses of all nodes to `GET /cluster`, this node first.
#[derive(Default)]
struct CachedViews {
    fetched_at: Option<Instant>,
    views: Arc<[Value]>,
}

/// Handles `GET /cluster/live`.
fn live(dashboard: Arc<Dashboard>, closing: ShutdownSignal, request: &Request) -> Response {
    // The names of locks may tell about the data of the service, so they need the same token as `/v1/locks`.
    let sees_locks = Access::Clients.check(&dashboard.cluster, request).is_ok();
    let slots = if sees_locks { &dashboard.operators } else { &dashboard.guests };
    let Ok(slot) = Arc::clone(slots).try_acquire_owned() else {
        let reason = format_args!("this node has {VIEWERS_MAX} viewers already: ask another node");
        return streams::refused(request.headers(), reason);
    };
    let mut ticks = interval(UPDATE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let viewer = (dashboard, closing, ticks, slot);
    let events = stream::unfold(viewer, move |(dashboard, mut closing, mut ticks, slot)| async move {
        tokio::select! {
            _ = ticks.tick() => {}
            () = closing.wait() => return None,
            () = dashboard.cluster.stopping() => return None,
        }
        let data = dashboard.update(sees_locks).await;
        Some((Event::default().data(data.to_string()), (dashboard, closing, ticks, slot)))
    });
    streams::events(events)
}

impl Dashboard {
    /// The JSON of one update.
    async fn update(&self, sees_locks: bool) -> Value {
        let nodes = self.nodes().await;
        let locks = sees_locks.then(|| locks(&self.cluster)).flatten();
        let events = recent_events(&self.cluster);
        json!({ "now": millis(SystemTime::now()), "nodes": &*nodes, "events": events, "locks": locks })
    }

    async fn nodes(&self) -> Arc<[Value]> {
        // Viewers who come at the same time wait for the same answers.
        let mut nodes = self.nodes.lock().await;
        // Half an interval, so that a single viewer gets fresh views with each update.
        if nodes.fetched_at.is_none_or(|at| at.elapsed() >= UPDATE_INTERVAL / 2) {
            // The age counts from the last answer. Otherwise, one slow node makes each waiting viewer ask again.
            let answers = self.fetch_all().await;
            *nodes = CachedViews { fetched_at: Some(Instant::now()), views: answers };
        }
        Arc::clone(&nodes.views)
    }

    async fn fetch_all(&self) -> Arc<[Value]> {
        let own = json!(ClusterView::of(&self.cluster));
        let mut others = self.cluster.views_of_others(None, STATUS_TIMEOUT).await;
        // Each extension lists its objects in a *table* of the status, such as "queue" or "database". The dashboard
        // takes most tables from this node. It keeps the other nodes' "database" tables, because each copy of a
        // database has its own numbers.
        for tables in others.iter_mut().filter_map(|view| view.get_mut("tables")?.as_array_mut()) {
            tables.retain(|table| table["name"] == "database");
        }
        std::iter::once(own).chain(others).collect()
    }
}

/// The recent events of this node, such as leader changes.
fn recent_events(cluster: &Cluster) -> Vec<Value> {
    let started = cluster.shared().started();
    // The history has the latest events as *notes*. Their times count from the start of the node.
    let notes = cluster.shared().notes();
    let view = |note: &crate::driver::Note| {
        let mut view = json!({ "at": millis(started + note.since_start), "text": note.text });
        if let Some(EventKind::LeaderChanged(leader)) = &note.kind {
            view["leader"] = json!(leader.as_ref().map(|leader| &leader.name));
            view["term"] = json!(leader.as_ref().map(|leader| leader.term.0));
        }
        view
    };
    notes.iter().map(view).collect()
}

/// The locks that this node knows, or `None` without consensus.
fn locks(cluster: &Cluster) -> Option<Vec<Value>> {
    let locks = cluster.client_locks().ok()?;
    // The many locks of shards and tasks must not push those of the service off the page.
    let some = |of_library| locks.held(LOCKS_MAX, |name| name.starts_with("slimcluster/") == of_library).ok();
    // First come the application's locks (`false`), and then the library's (`true`), each up to `LOCKS_MAX`.
    let held = some(false)?.into_iter().chain(some(true)?);
    let view = |HeldLock { name, owner, token, .. }| json!({ "name": name, "owner": owner, "token": token });
    Some(held.map(view).collect())
}

fn millis(at: SystemTime) -> u64 {
    at.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}
