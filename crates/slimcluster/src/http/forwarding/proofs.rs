//! Finds out in the background whether a target is the right node, and whether its application answers.
//!
//! Raft runs on a thread of its own, so a leader stays healthy while its handlers block their runtime. Only a request
//! on the same route shows that. So one task for each target sends a *probe* every second. It shares the connections of
//! the forwarded requests, and keeps one of them warm.
//!
//! A busy target must not count as hung. Therefore every forwarded answer is a proof too, and a target that was silent
//! must answer several probes in a row.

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
use crate::http::client::{Client, Protocol, Route, SendError};
use crate::http::headers;
use crate::spawn::boxed;
use crate::status::HttpServer;
use crate::{Cluster, Member, MemberState, NodeId, Problem};

/// The targets of all layers of one node.
#[derive(Default)]
pub(crate) struct Proofs {
    pub(super) client: Client,
    /// Each value lives as long as its task.
    by_target: Mutex<HashMap<Announced, Weak<Proof>>>,
}

/// The server that a member advertises. After any change, it must prove itself anew.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Announced {
    node: NodeId,
    address: SocketAddr,
    http: String,
    server: HttpServer,
}

pub(super) struct Proof {
    pub route: Route,
    /// `None` before the end of the first probe.
    verdict: watch::Sender<Option<Result<(), Doubt>>>,
    began: Instant,
    is_wanted: AtomicBool,
    has_answered: AtomicBool,
}

/// Why a target gets no requests.
#[derive(Clone)]
pub(super) struct Doubt {
    pub reason: String,
    kind: Kind,
    since: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The server may be starting, or another node is about to take over.
    Absent,
    Silent,
    Stranger,
}

impl Announced {
    fn by(cluster: &Cluster, node: NodeId) -> Option<Announced> {
        ask_member(cluster, node, |member| {
            Some(Announced { node, address: member.address, http: member.http.clone()?, server: member.server? })
        })?
    }
}

impl Doubt {
    fn new(kind: Kind, reason: String) -> Doubt {
        Doubt { reason, kind, since: Instant::now() }
    }

    /// Whether a request would wait this long in vain: the node lives, so no other one will take its role.
    pub fn outlasts(&self, wait: Duration, cluster: &Cluster, node: NodeId) -> bool {
        let is_alive = ask_member(cluster, node, |member| member.state == MemberState::Alive && !member.restarting);
        is_alive == Some(true)
            && !cluster.link(node).is_silent
            && (self.kind != Kind::Absent || self.since.elapsed() >= wait)
    }
}

impl Proof {
    /// Begins to probe this node, or goes on for another minute. Returns `None` for a node that cannot be probed.
    pub fn of(cluster: &Cluster, node: NodeId) -> Option<Arc<Proof>> {
        let target = Announced::by(cluster, node)?;
        let mut all = cluster.proofs().by_target.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(proof) = all.get(&target).and_then(Weak::upgrade) {
            proof.is_wanted.store(true, Ordering::Relaxed);
            return Some(proof);
        }
        let route = match target.server {
            HttpServer::Sealed if seals(cluster) => {
                Route::Sealed { from: cluster.unowned(), to: node, address: target.address }
            }
            _ if is_out_of_reach(cluster, node, &target.http) => return None,
            _ => Route::Plain(target.http.clone()),
        };
        let (verdict, is_wanted, has_answered) = Default::default();
        let proof = Arc::new(Proof { route, verdict, began: Instant::now(), is_wanted, has_answered });
        all.retain(|_, proof| proof.strong_count() > 0);
        all.insert(target.clone(), Arc::downgrade(&proof));
        tokio::spawn(boxed(Prober { cluster: cluster.unowned(), target, proof: Arc::clone(&proof) }.run()));
        Some(proof)
    }

    /// Only the first requests for a new target wait, while the probe opens the connection that they would need anyway.
    pub async fn check(&self) -> Result<(), Doubt> {
        let mut verdict = self.verdict.subscribe();
        if verdict.borrow().is_none() && self.began.elapsed() < FIRST_PROBE {
            let _ = timeout(FIRST_PROBE.saturating_sub(self.began.elapsed()), verdict.changed()).await;
        }
        verdict
            .borrow()
            .clone()
            .unwrap_or_else(|| Err(Doubt::new(Kind::Absent, format!("{} has not answered yet", self.route))))
    }

    pub fn has_failed(&self) -> bool {
        matches!(*self.verdict.borrow(), Some(Err(_)))
    }

    pub fn note_answer(&self) {
        self.has_answered.store(true, Ordering::Relaxed);
    }
}

/// Keeps probing whichever node leads, as long as the `layer` exists.
pub(super) async fn follow_leader(cluster: Cluster, layer: Weak<impl Sized>) {
    let mut changes = cluster.changes();
    while layer.strong_count() > 0 && !cluster.is_stopped() {
        if let Some(leader) = cluster.leader().filter(|leader| !leader.is_self) {
            Proof::of(&cluster, leader.id);
        }
        let _ = timeout(WANTED_FOR / 4, changes.changed()).await;
    }
}

/// A server behind a proxy on its own host often listens only on loopback.
pub(super) fn is_out_of_reach(cluster: &Cluster, node: NodeId, http: &str) -> bool {
    let is_elsewhere =
        |member: &Member| !member.address.ip().is_loopback() && member.address.ip() != cluster.self_node().address.ip();
    http.parse::<SocketAddr>().is_ok_and(|http| http.ip().is_loopback())
        && ask_member(cluster, node, is_elsewhere) == Some(true)
}

struct Prober {
    cluster: Cluster,
    target: Announced,
    proof: Arc<Proof>,
}

impl Prober {
    async fn run(self) {
        let Prober { cluster, target, proof } = &self;
        let (mut wanted, mut owed, mut shown) = (Instant::now(), 0, None);
        while wanted.elapsed() < WANTED_FOR
            && !cluster.is_stopped()
            && Announced::by(cluster, target.node).as_ref() == Some(target)
        {
            let found = tokio::select! {
                biased;
                found = self.probe() => found,
                doubt = self.silence() => Err(doubt),
            };
            let earlier = proof.verdict.borrow().clone().and_then(Result::err);
            let has_answered = proof.has_answered.swap(false, Ordering::Relaxed);
            let doubt = match (found, earlier) {
                (Err(_), None) if has_answered => None,
                (Err(doubt), earlier) => {
                    owed = if doubt.kind == Kind::Silent { PROBES_AFTER_SILENCE } else { 0 };
                    Some(Doubt { since: earlier.map_or(doubt.since, |earlier| earlier.since), ..doubt })
                }
                (Ok(()), earlier) => {
                    owed = u32::saturating_sub(owed, 1);
                    if owed > 0 { earlier } else { None }
                }
            };
            let problem = doubt.as_ref().and_then(|doubt| self.problem(doubt));
            if problem.as_ref() != shown.as_ref().map(|(problem, _)| problem) {
                shown = problem.map(|problem| (problem.clone(), cluster.show_problem(problem)));
            }
            let pause =
                if doubt.as_ref().is_some_and(|doubt| doubt.kind != Kind::Stranger) { TICK } else { PROBE_EVERY };
            proof.verdict.send_replace(Some(doubt.map_or(Ok(()), Err)));
            sleep(pause).await;
            if proof.is_wanted.swap(false, Ordering::Relaxed) {
                wanted = Instant::now();
            }
        }
    }

    /// Counts ticks instead of time, because the runtime of this node may itself stand still.
    async fn silence(&self) -> Doubt {
        let mut ticks = 0;
        while ticks < SILENT_TICKS {
            ticks = if self.proof.has_answered.swap(false, Ordering::Relaxed) { 1 } else { ticks + 1 };
            sleep(TICK).await;
        }
        Doubt::new(Kind::Silent, "its application does not answer".to_owned())
    }

    async fn probe(&self) -> Result<(), Doubt> {
        let answer = self.ask().await.map_err(|reason| Doubt::new(Kind::Absent, reason))?;
        let is_right = match answer.get(&headers::PROBE) {
            Some(node) => *node == self.target.node.to_string(),
            // A server of the program may lack our health checks.
            None => self.target.server == HttpServer::Custom,
        };
        if !is_right {
            return Err(Doubt::new(Kind::Stranger, format!("another server answers at {}", self.proof.route)));
        }
        // Gossip is about to tell that, and no request may travel unencrypted meanwhile.
        if answer.contains_key(&headers::SEALED) && self.target.server != HttpServer::Sealed && seals(&self.cluster) {
            return Err(Doubt::new(Kind::Absent, "its server has just started".to_owned()));
        }
        Ok(())
    }

    async fn ask(&self) -> Result<HeaderMap, String> {
        let Prober { cluster, target, proof } = self;
        let mut protocol = Protocol::Http1;
        loop {
            let replacements = cluster.link(target.node).replacements;
            let mut connection = cluster.proofs().client.connection(&proof.route, protocol, replacements).await?;
            let origin = if protocol == Protocol::Http2 { format!("http://{}", target.http) } else { String::new() };
            let request = Request::get(origin + "/livez").header(HOST, &target.http).header(&headers::PROBE, "?1");
            match connection.send(request.body(Body::empty()).map_err(|error| error.to_string())?).await {
                Ok(answer) => {
                    let (head, body) = answer.into_parts();
                    if let Ok(Ok(_)) = timeout(TICK, to_bytes(Body::new(body), ANSWER_BYTES_MAX)).await {
                        connection.give_back();
                    }
                    return Ok(head.headers);
                }
                Err(_) if connection.was_idle() => {}
                // The server of tonic speaks nothing else.
                Err(_) if protocol == Protocol::Http1 && target.server == HttpServer::Custom => {
                    protocol = Protocol::Http2
                }
                Err(SendError::NotSent { reason } | SendError::Unknown { reason }) => return Err(reason),
            }
        }
    }

    fn problem(&self, doubt: &Doubt) -> Option<Problem> {
        if !doubt.outlasts(REPORTED_AFTER, &self.cluster, self.target.node) {
            return None;
        }
        let remedy = match doubt.kind {
            Kind::Silent => "Restart that node, and move blocking work out of its handlers",
            Kind::Absent | Kind::Stranger => "Open that port, or correct SLIMCLUSTER_ADVERTISE_HTTP on that node",
        };
        let name = ask_member(&self.cluster, self.target.node, |member| member.name.clone())?;
        Some(Problem::custom(
            "forwarding_failed",
            format!("no request is forwarded to {name}: {}", doubt.reason),
            remedy,
        ))
    }
}

fn ask_member<T>(cluster: &Cluster, node: NodeId, ask: impl FnOnce(&Member) -> T) -> Option<T> {
    cluster.shared().view.load().peer(node).map(ask)
}

fn seals(cluster: &Cluster) -> bool {
    cluster.shared().settings.ring.sealing().is_some()
}

const PROBE_EVERY: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(250);
/// Three seconds. So requests avoid a hung application after at most four.
const SILENT_TICKS: u32 = 12;
const PROBES_AFTER_SILENCE: u32 = 5;
const FIRST_PROBE: Duration = Duration::from_millis(500);
const WANTED_FOR: Duration = Duration::from_secs(60);
/// A start or a stop of a server takes less.
const REPORTED_AFTER: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 64 << 10;
