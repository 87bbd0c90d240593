//! The router of the etcd port: it maps each gRPC path and each path of the JSON gateway to its handler.
//!
//! It also applies the limit on open calls, the deadline and the metrics. Other requests get the pages `/version`,
//! `/metrics` and the health checks.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, Method, Request, StatusCode, Uri};
use hyper::body::Incoming;
use serde_json::json;
use slimcluster::log;
use slimcluster::metrics::Metrics;
use tokio::sync::Semaphore;
use tonic::{Code, Status};

use super::call::{Answer, Call, Encoding, Response};
use super::deadline::Deadline;
use super::metrics::{self, CallMetrics};
use super::password::User;
use super::{gateway, grpc, health};
use crate::proto::{AuthStatusResponse, AuthenticateResponse, Empty, Refusal};
use crate::service::{Node, Result, VERSION};

/// The most calls and streams that a node has open.
pub const CALLS_MAX: usize = 65_536;

pub struct Routes {
    pub node: Arc<Node>,
    /// The URL that this node advertises to clients.
    url: String,
    user: Option<User>,
    /// One permit for each open call.
    calls: Arc<Semaphore>,
    metrics: CallMetrics,
    /// The time of the last warning about a failed TLS handshake.
    warned_at: Mutex<Option<Instant>>,
}

/// A call that has not begun yet.
type PendingCall<'a> = BoxFuture<'a, Result<Answer>>;

/// A `match` on the gRPC path or the gateway path. It also returns the gRPC path, under which the metrics count both.
macro_rules! routes {
    ($path:expr; $($grpc:literal $(| $json:literal)? => $work:expr,)*) => {
        match $path {
            $($grpc $(| $json)? => Some(($grpc, $work)),)*
            _ => None,
        }
    };
}

impl Routes {
    pub fn new(node: Arc<Node>, url: String, user: Option<User>) -> Self {
        Routes {
            node,
            url,
            user,
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
            metrics: CallMetrics::default(),
            warned_at: Mutex::default(),
        }
    }

    /// Checks the auth token if the server has a user.
    pub fn check_access(&self, headers: &HeaderMap) -> Result<()> {
        match &self.user {
            Some(user) => Ok(user.check(headers)?),
            // Prevents cross-site request forgery: any web page can make a browser post to 127.0.0.1, and browsers mark
            // such requests with `Origin`.
            None if headers.contains_key(http::header::ORIGIN) => {
                Err(Status::permission_denied("a request with the header Origin needs a password: set --etcd-user"))
            }
            None => Ok(()),
        }
    }

    /// Logs why a TLS handshake has failed, at most once in `WARN_EVERY`. gRPC clients report a wrong certificate only
    /// as a timeout, so this log line is the operator's only hint.
    pub fn warn_of_handshake(&self, client: SocketAddr, error: &io::Error) {
        // Only errors of TLS itself are logged, and not a connection that was merely closed. The downcast finds the
        // error of rustls inside the I/O error.
        let Some(error) = error.get_ref().and_then(|error| error.downcast_ref()) else { return };
        let mut warned_at = self.warned_at.lock().unwrap_or_else(PoisonError::into_inner);
        if warned_at.is_none_or(|at| at.elapsed() > WARN_EVERY) {
            *warned_at = Some(Instant::now());
            log!(WARN, "TLS with the etcd client {client} has failed: {}", crate::tls::explain(error));
        }
    }

    /// Handles one HTTP request. `access` is the result of [`Routes::check_access`].
    pub async fn answer(self: Arc<Self>, request: Request<Incoming>, client: IpAddr, access: Result<()>) -> Response {
        let uri = request.uri().clone();
        // These prefixes select the JSON gateway. The last two are those of older versions of etcd.
        let (encoding, path) = match ["/v3/", "/v3beta/", "/v3alpha/"].iter().find_map(|it| uri.path().strip_prefix(it))
        {
            Some(_) if request.method() != Method::POST => return gateway::plain(StatusCode::METHOD_NOT_ALLOWED),
            Some(path) => (Encoding::Json, path),
            None if grpc::is_grpc(request.headers()) => match grpc::compression(request.headers()) {
                Ok(compression) => (Encoding::Grpc(compression), uri.path()),
                Err(status) => return grpc::respond(Err(status)),
            },
            None => return self.page(&uri).boxed().await,
        };
        // The deadline is the client's own, from the header `grpc-timeout`.
        let deadline = Deadline::of(request.headers());
        let answer = match (self.dispatch(path, client, Call::new(&self.node, encoding, request, access)), deadline) {
            (Some((name, work)), Ok(deadline)) => self.run(name, work, deadline).await,
            (Some(_), Err(status)) => Err(status),
            (None, _) => Err(unsupported_call(path)),
        };
        match encoding {
            Encoding::Grpc(_) => grpc::respond(answer),
            Encoding::Json => gateway::respond(answer).await,
        }
    }

    /// Runs a call within the limit on open calls and within its deadline. A stream keeps its permit, its deadline and
    /// its timer until it ends.
    async fn run(&self, name: &'static str, work: PendingCall<'_>, deadline: Deadline) -> Result<Answer> {
        let timer = self.metrics.begin(name);
        let permit = Arc::clone(&self.calls).try_acquire_owned();
        let answer = if permit.is_ok() { deadline.limit(work).await } else { Err(Refusal::TooManyRequests.into()) };
        // `Many` is a stream of responses. With one response or an error, the call is over here.
        let Ok(Answer::Many(chunks)) = answer else {
            timer.end(code_of(&answer));
            return answer;
        };
        let chunks = stream::try_unfold((chunks, timer, permit), move |(mut chunks, timer, permit)| async move {
            match deadline.limit(chunks.try_next()).await {
                Ok(Some(chunk)) => Ok(Some((chunk, (chunks, timer, permit)))),
                end => {
                    timer.end(code_of(&end));
                    end.map(|_| None)
                }
            }
        });
        Ok(Answer::Many(Box::pin(chunks)))
    }

    /// Finds the handler for `path`. `unary` calls have one response, `long` ones may wait for it without a limit,
    /// `stream` has many, and `public` ones need no password.
    #[rustfmt::skip]
    fn dispatch<'a>(&'a self, path: &str, client: IpAddr, call: Call<'a>) -> Option<(&'static str, PendingCall<'a>)> {
        let node = &self.node;
        // etcd's gateway also serves lease calls under `kv/lease/`.
        routes! { path.strip_prefix("kv/").filter(|rest| rest.starts_with("lease/")).unwrap_or(path);
            "/etcdserverpb.KV/Range"               | "kv/range"               => call.unary(|it| node.range(it)),
            "/etcdserverpb.KV/Put"                 | "kv/put"                 => call.unary(|it| node.put(it)),
            "/etcdserverpb.KV/DeleteRange"         | "kv/deleterange"         => call.unary(|it| node.delete_range(it)),
            "/etcdserverpb.KV/Txn"                 | "kv/txn"                 => call.unary(|it| node.txn(it)),
            "/etcdserverpb.KV/Compact"             | "kv/compaction"          => call.long(|it| node.compact(it)),
            "/etcdserverpb.Watch/Watch"            | "watch"                  => call.stream(Node::watch),
            "/etcdserverpb.Lease/LeaseGrant"       | "lease/grant"            => call.unary(|it| node.grant(it)),
            "/etcdserverpb.Lease/LeaseRevoke"      | "lease/revoke"           => call.unary(|it| node.revoke(it)),
            "/etcdserverpb.Lease/LeaseKeepAlive"   | "lease/keepalive"        => call.stream(Node::keep_alive),
            "/etcdserverpb.Lease/LeaseTimeToLive"  | "lease/timetolive"       => call.unary(|it| node.time_to_live(it)),
            "/etcdserverpb.Lease/LeaseLeases"      | "lease/leases"           => call.unary(|it| node.leases(it)),
            "/v3lockpb.Lock/Lock"                  | "lock/lock"              => call.long(|it| node.lock(it)),
            "/v3lockpb.Lock/Unlock"                | "lock/unlock"            => call.unary(|it| node.unlock(it)),
            "/v3electionpb.Election/Campaign"      | "election/campaign"      => call.long(|it| node.campaign(it)),
            "/v3electionpb.Election/Proclaim"      | "election/proclaim"      => call.unary(|it| node.proclaim(it)),
            "/v3electionpb.Election/Leader"        | "election/leader"        => call.unary(|it| node.leader(it)),
            "/v3electionpb.Election/Observe"       | "election/observe"       => call.stream(Node::observe),
            "/v3electionpb.Election/Resign"        | "election/resign"        => call.unary(|it| node.resign(it)),
            "/etcdserverpb.Maintenance/Alarm"      | "maintenance/alarm"      => call.unary(|it| node.alarm(it)),
            "/etcdserverpb.Maintenance/Defragment" | "maintenance/defragment" => call.long(|it| node.defragment(it)),
            "/etcdserverpb.Maintenance/MoveLeader" | "maintenance/transfer-leadership" => {
                call.unary(|it| node.move_leader(it))
            },
            "/etcdserverpb.Maintenance/Status" | "maintenance/status" => {
                call.public(move |Empty {}| async move { Ok(node.status()) })
            },
            "/etcdserverpb.Cluster/MemberList" | "cluster/member/list" => {
                call.public(move |Empty {}| async move { Ok(node.members(&self.url, client)) })
            },
            "/etcdserverpb.Auth/Authenticate" | "auth/authenticate" => call.public(move |login| async move {
                let token = self.user.as_ref().ok_or(Refusal::NoAuthentication)?.log_in(&login, client).await?;
                Ok(AuthenticateResponse { header: node.local_header(), token })
            }),
            "/etcdserverpb.Auth/AuthStatus" | "auth/status" => call.public(move |Empty {}| async move {
                Ok(AuthStatusResponse { header: node.local_header(), enabled: self.user.is_some() })
            }),
            "/slimcluster.Etcd/Import" => call.unary(|it| node.import(it)),
            "/grpc.health.v1.Health/Check" => call.public(health::check),
            "/grpc.health.v1.Health/Watch" => call.public_stream(health::watch),
        }
    }

    async fn page(&self, uri: &Uri) -> Response {
        match uri.path() {
            "/version" => gateway::json(StatusCode::OK, &json!({"etcdserver": VERSION, "etcdcluster": VERSION})),
            "/metrics" => {
                // `text` builds a plain response, which then gets the content type that Prometheus expects.
                let page = gateway::text(StatusCode::OK, metrics::text(&self.node, &self.metrics));
                gateway::with_status_and_type(page, StatusCode::OK, Metrics::CONTENT_TYPE)
            }
            _ => health::page(&self.node, uri).await.unwrap_or_else(|| gateway::plain(StatusCode::NOT_FOUND)),
        }
    }
}

fn code_of<T>(result: &Result<T>) -> Code {
    result.as_ref().map_or_else(Status::code, |_| Code::Ok)
}

/// The error for a call that SlimCluster does not implement, with our alternative if there is one.
fn unsupported_call(path: &str) -> Status {
    let remedies = [
        ("auth", "there are no roles, and --etcd-user sets the only user"),
        ("member", "start a node to add it, and use `slimcluster remove` or `slimcluster voters`"),
        ("snapshot", "use `slimcluster backup`"),
        ("hash", "use `slimcluster log verify`"),
        ("downgrade", "to go back to an older release, restart one node at a time with it"),
    ];
    let unknown = format!("SlimCluster does not offer {path:.100}");
    match remedies.iter().find(|(word, _)| path.to_ascii_lowercase().contains(word)) {
        Some((_, remedy)) => Status::unimplemented(format!("{unknown}: {remedy}")),
        // Only gRPC paths have a leading slash here. An unknown path of the gateway gets 404.
        None if path.starts_with('/') => Status::unimplemented(unknown),
        None => Status::not_found(unknown),
    }
}

const WARN_EVERY: Duration = Duration::from_secs(10);
