//! Active health checks of the nodes to which this node forwards requests (the *targets*). They show whether the right
//! node listens at the address, and whether its application responds.
//!
//! Raft runs on a thread of its own, so a leader stays healthy while its handlers block their runtime. Only a request
//! on the same route shows that. So one task for each target sends a *probe* (`GET /livez`) every second. It shares the
//! connections of the forwarded requests, and keeps one of them warm.
//!
//! A busy target must not count as hung, so every response to a forwarded request counts as a successful probe too. A
//! target that has hung must pass several probes in a row, so that it does not flap.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use http::header::HOST;
use http::{HeaderMap, Request};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::leader_view::LeaderSource as _;
use crate::base::spawn::boxed;
use crate::http::client::{Client, Protocol, Route, SendError};
use crate::http::headers;
use crate::status::HttpServer;
use crate::{Cluster, Member, MemberState, NodeId, Problem};

/// The health of all targets, and the connection pool. All forwarding layers of one node share this value.
#[derive(Default)]
pub(crate) struct Probes {
    pub(super) client: Client,
    /// Each value lives as long as its probing task.
    by_target: Mutex<HashMap<AdvertisedServer, Weak<TargetHealth>>>,
}

/// The HTTP server that a member advertises by gossip. After any change, it counts as a new target.
#[derive(Clone, PartialEq, Eq, Hash)]
struct AdvertisedServer {
    node: NodeId,
    /// The cluster port (for Raft and gossip). `http` is the address of the HTTP server.
    address: SocketAddr,
    http: String,
    /// `Custom` is the application's own server. `Plain` is that of `Cluster::serve`, and `Sealed` is the same if it
    /// also accepts encrypted connections through the cluster port.
    server: HttpServer,
}

/// The health of one target.
pub(super) struct TargetHealth {
    pub route: Route,
    /// The result of the probes. `None` before the end of the first one.
    verdict: watch::Sender<Option<Result<(), ProbeFailure>>>,
    /// When the probing began.
    began: Instant,
    /// A forwarding layer (the middleware) has asked about this target since the last probe. Probing ends a minute
    /// after the last such use.
    was_used: AtomicBool,
    /// The target has responded to a forwarded request since the prober last checked.
    has_answered: AtomicBool,
}

/// Why a target gets no requests.
#[derive(Clone)]
pub(super) struct ProbeFailure {
    pub reason: String,
    kind: FailureKind,
    since: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FailureKind {
    /// The probe got no response, for example because the connection was refused. The server may be starting, or
    /// another node is about to take over.
    Unreachable,
    /// The probe timed out, so the application probably hangs.
    TimedOut,
    /// Another server listens at the address.
    WrongServer,
}

impl AdvertisedServer {
    fn by(cluster: &Cluster, node: NodeId) -> Option<AdvertisedServer> {
        with_member(cluster, node, |member| {
            Some(AdvertisedServer { node, address: member.address, http: member.http.clone()?, server: member.server? })
        })?
    }
}

impl ProbeFailure {
    fn new(kind: FailureKind, reason: String) -> ProbeFailure {
        ProbeFailure { reason, kind, since: Instant::now() }
    }

    /// Whether the failure will probably last longer than `wait`, so that a request should fail at once. That is so if
    /// the node is alive, because then no other node will take over its role.
    pub fn will_outlast(&self, wait: Duration, cluster: &Cluster, node: NodeId) -> bool {
        let is_alive = with_member(cluster, node, |member| member.state == MemberState::Alive && !member.restarting);
        // A silent link (the connection for Raft and gossip) is an early sign that the node is about to be declared
        // dead.
        // An unreachable server may only be starting, so it first gets the time `wait` to come up.
        is_alive == Some(true)
            && !cluster.link(node).is_silent
            && (self.kind != FailureKind::Unreachable || self.since.elapsed() >= wait)
    }
}

impl TargetHealth {
    /// Returns the health of this node, and keeps probing it for another minute. Returns `None` for a node that cannot
    /// be probed.
    pub fn of(cluster: &Cluster, node: NodeId) -> Option<Arc<TargetHealth>> {
        let target = AdvertisedServer::by(cluster, node)?;
        let mut all = cluster.probes().by_target.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(health) = all.get(&target).and_then(Weak::upgrade) {
            health.was_used.store(true, Ordering::Relaxed);
            return Some(health);
        }
        let route = match target.server {
            HttpServer::Sealed if has_cluster_key(cluster) => {
                Route::Sealed { from: cluster.unowned(), to: node, address: target.address }
            }
            _ if is_remote_loopback(cluster, node, &target.http) => return None,
            _ => Route::Plain(target.http.clone()),
        };
        let (verdict, was_used, has_answered) = Default::default();
        let health = Arc::new(TargetHealth { route, verdict, began: Instant::now(), was_used, has_answered });
        all.retain(|_, health| health.strong_count() > 0);
        all.insert(target.clone(), Arc::downgrade(&health));
        tokio::spawn(boxed(Prober { cluster: cluster.unowned(), target, health: Arc::clone(&health) }.run()));
        Some(health)
    }

    /// Returns the latest result. Only the first requests for a new target wait, while the probe opens the connection
    /// that they would need anyway.
    pub async fn check(&self) -> Result<(), ProbeFailure> {
        let mut verdict = self.verdict.subscribe();
        if verdict.borrow().is_none() && self.began.elapsed() < FIRST_PROBE_WAIT {
            let _ = timeout(FIRST_PROBE_WAIT.saturating_sub(self.began.elapsed()), verdict.changed()).await;
        }
        verdict.borrow().clone().unwrap_or_else(|| {
            Err(ProbeFailure::new(FailureKind::Unreachable, format!("{} has not answered yet", self.route)))
        })
    }

    pub fn has_failed(&self) -> bool {
        matches!(*self.verdict.borrow(), Some(Err(_)))
    }

    pub fn record_answer(&self) {
        self.has_answered.store(true, Ordering::Relaxed);
    }
}

/// Keeps probing whichever node leads, as long as the `layer` exists.
pub(super) async fn follow_leader(cluster: Cluster, layer: Weak<impl Sized>) {
    let mut changes = cluster.changes();
    while layer.strong_count() > 0 && !cluster.is_stopped() {
        if let Some(leader) = cluster.leader().filter(|leader| !leader.is_self) {
            // The call starts the probes of that node, or marks them as still in use.
            TargetHealth::of(&cluster, leader.id);
        }
        // Repeat that well before the probes would end as unused.
        let _ = timeout(UNUSED_MAX / 4, changes.changed()).await;
    }
}

/// Whether `http` is a loopback address on another host. A server behind a local proxy often listens only there.
pub(super) fn is_remote_loopback(cluster: &Cluster, node: NodeId, http: &str) -> bool {
    let is_elsewhere =
        |member: &Member| !member.address.ip().is_loopback() && member.address.ip() != cluster.self_node().address.ip();
    http.parse::<SocketAddr>().is_ok_and(|http| http.ip().is_loopback())
        && with_member(cluster, node, is_elsewhere) == Some(true)
}

struct Prober {
    cluster: Cluster,
    target: AdvertisedServer,
    health: Arc<TargetHealth>,
}

impl Prober {
    async fn run(self) {
        let Prober { cluster, target, health } = &self;
        let mut last_used = Instant::now();
        // How many more probes must succeed before a target that has hung gets requests again.
        let mut successes_needed = 0;
        // The health problem that this node shows. Dropping it ends the problem.
        let mut shown = None;
        while last_used.elapsed() < UNUSED_MAX
            && !cluster.is_stopped()
            && AdvertisedServer::by(cluster, target.node).as_ref() == Some(target)
        {
            let found = tokio::select! {
                biased;
                found = self.probe() => found,
                failure = self.probe_timeout() => Err(failure),
            };
            let earlier = health.verdict.borrow().clone().and_then(Result::err);
            let has_answered = health.has_answered.swap(false, Ordering::Relaxed);
            let failure = match (found, earlier) {
                // A healthy target has responded to a real request meanwhile, so one failed probe means nothing.
                (Err(_), None) if has_answered => None,
                (Err(failure), earlier) => {
                    successes_needed = if failure.kind == FailureKind::TimedOut { PROBES_AFTER_TIMEOUT } else { 0 };
                    // Keep the time of the first failure, because `will_outlast` measures from there.
                    Some(ProbeFailure { since: earlier.map_or(failure.since, |earlier| earlier.since), ..failure })
                }
                (Ok(()), earlier) => {
                    successes_needed = u32::saturating_sub(successes_needed, 1);
                    if successes_needed > 0 { earlier } else { None }
                }
            };
            let problem = failure.as_ref().and_then(|failure| self.problem(failure));
            if problem.as_ref() != shown.as_ref().map(|(problem, _)| problem) {
                shown = problem.map(|problem| (problem.clone(), cluster.show_problem(problem)));
            }
            // Probe a silent server more often, to notice its recovery early. A wrong server will not change so soon.
            let pause = if failure.as_ref().is_some_and(|failure| failure.kind != FailureKind::WrongServer) {
                TICK
            } else {
                PROBE_EVERY
            };
            health.verdict.send_replace(Some(failure.map_or(Ok(()), Err)));
            sleep(pause).await;
            if health.was_used.swap(false, Ordering::Relaxed) {
                last_used = Instant::now();
            }
        }
    }

    /// The timeout of a probe. It counts ticks instead of time, because the runtime of this node may itself be blocked.
    async fn probe_timeout(&self) -> ProbeFailure {
        let mut ticks = 0;
        while ticks < TIMEOUT_TICKS {
            // A response to a real request restarts the count, with the coming tick as the first.
            ticks = if self.health.has_answered.swap(false, Ordering::Relaxed) { 1 } else { ticks + 1 };
            sleep(TICK).await;
        }
        ProbeFailure::new(FailureKind::TimedOut, "its application does not answer".to_owned())
    }

    async fn probe(&self) -> Result<(), ProbeFailure> {
        let answer = self.send_probe().await.map_err(|reason| ProbeFailure::new(FailureKind::Unreachable, reason))?;
        let is_right = match answer.get(&headers::PROBE) {
            Some(node) => *node == self.target.node.to_string(),
            // The application's own server may lack our `/livez` route, and then cannot name its node.
            None => self.target.server == HttpServer::Custom,
        };
        if !is_right {
            return Err(ProbeFailure::new(
                FailureKind::WrongServer,
                format!("another server answers at {}, and not that node", self.health.route),
            ));
        }
        // The server accepts encrypted streams, but gossip has not told this node yet. Wait for that, so that no
        // request travels unencrypted.
        if answer.contains_key(&headers::SEALED)
            && self.target.server != HttpServer::Sealed
            && has_cluster_key(&self.cluster)
        {
            return Err(ProbeFailure::new(FailureKind::Unreachable, "its server has just started".to_owned()));
        }
        Ok(())
    }

    /// Sends `GET /livez`, and returns the headers of the response.
    async fn send_probe(&self) -> Result<HeaderMap, String> {
        let Prober { cluster, target, health } = self;
        let mut protocol = Protocol::Http1;
        loop {
            // Use no pooled connection from before the last failure of the node's own connection to this peer.
            let replacements = cluster.link(target.node).replacements;
            let mut connection = cluster.probes().client.connection(&health.route, protocol, replacements).await?;
            // HTTP/2 needs a URI with scheme and authority, whereas HTTP/1.1 takes the path alone.
            let origin = if protocol == Protocol::Http2 { format!("http://{}", target.http) } else { String::new() };
            // `?1` is "true" in a structured header (RFC 8941). The header asks the server to name its node in the
            // response.
            let request = Request::get(origin + "/livez").header(HOST, &target.http).header(&headers::PROBE, "?1");
            match connection.send(request.body(Body::empty()).map_err(|error| error.to_string())?).await {
                Ok(answer) => {
                    let (head, body) = answer.into_parts();
                    if let Ok(Ok(_)) = timeout(TICK, to_bytes(Body::new(body), ANSWER_BYTES_MAX)).await {
                        connection.return_to_pool();
                    }
                    return Ok(head.headers);
                }
                // The server had closed this pooled connection. Try the next one.
                Err(_) if connection.was_idle() => {}
                // The application's own server may speak only HTTP/2, as that of tonic does.
                Err(_) if protocol == Protocol::Http1 && target.server == HttpServer::Custom => {
                    protocol = Protocol::Http2
                }
                Err(SendError::NotSent { reason } | SendError::Unknown { reason }) => return Err(reason),
            }
        }
    }

    /// The health problem `forwarding_failed`, if the failure is lasting.
    fn problem(&self, failure: &ProbeFailure) -> Option<Problem> {
        if !failure.will_outlast(REPORTED_AFTER, &self.cluster, self.target.node) {
            return None;
        }
        let remedy = match failure.kind {
            FailureKind::TimedOut => "Restart that node, and move blocking work out of its handlers",
            FailureKind::Unreachable | FailureKind::WrongServer => {
                "Open that port, or correct SLIMCLUSTER_ADVERTISE_HTTP on that node"
            }
        };
        let name = with_member(&self.cluster, self.target.node, |member| member.name.clone())?;
        Some(Problem::custom(
            "forwarding_failed",
            format!("no request is forwarded to {name}: {}", failure.reason),
            remedy,
        ))
    }
}

fn with_member<T>(cluster: &Cluster, node: NodeId, read: impl FnOnce(&Member) -> T) -> Option<T> {
    cluster.shared().view().peer(node).map(read)
}

/// Whether this node encrypts its traffic with a cluster key.
fn has_cluster_key(cluster: &Cluster) -> bool {
    cluster.shared().settings().ring.sealing().is_some()
}

const PROBE_EVERY: Duration = Duration::from_secs(1);
/// The unit of the probe timeout. It is also the pause after a probe without a response.
const TICK: Duration = Duration::from_millis(250);
/// Three seconds. So requests avoid a hung application after at most four.
const TIMEOUT_TICKS: u32 = 12;
/// How many probes in a row must succeed after a timeout.
const PROBES_AFTER_TIMEOUT: u32 = 5;
/// How long requests wait for the first probe of a new target.
const FIRST_PROBE_WAIT: Duration = Duration::from_millis(500);
/// Probing ends after a target was unused for this long.
const UNUSED_MAX: Duration = Duration::from_secs(60);
/// An unreachable server becomes a health problem after this time. Starting or stopping a server takes less.
const REPORTED_AFTER: Duration = Duration::from_secs(10);
/// The longest body of a probe's response that is read, so that its connection can be reused.
const ANSWER_BYTES_MAX: usize = 64 << 10;
