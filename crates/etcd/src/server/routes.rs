//! All calls, with their paths in gRPC and in the gateway.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method, Request, StatusCode, Uri};
use hyper::body::Incoming;
use serde_json::json;
use tokio::sync::Semaphore;
use tonic::Status;

use super::call::{Answer, Call, Encoding, Response};
use super::password::User;
use super::{gateway, grpc};
use crate::proto::{AuthStatusResponse, AuthenticateResponse, Empty, Refusal};
use crate::service::{Node, Result, VERSION};

/// The most calls and streams that a node has open.
pub const CALLS_MAX: usize = 65_536;

pub struct Routes {
    pub node: Arc<Node>,
    user: Option<User>,
    calls: Arc<Semaphore>,
    warned_at: Mutex<Option<Instant>>,
}

impl Routes {
    pub fn new(node: Arc<Node>, user: Option<User>) -> Self {
        Routes { node, user, calls: Arc::new(Semaphore::new(CALLS_MAX)), warned_at: Mutex::default() }
    }

    pub fn check_access(&self, headers: &HeaderMap) -> Result<()> {
        match &self.user {
            Some(user) => Ok(user.check(headers)?),
            // Any web page can make a browser post to 127.0.0.1.
            None if headers.contains_key(http::header::ORIGIN) => {
                Err(Status::permission_denied("a request with the header Origin needs a password: set --etcd-user"))
            }
            None => Ok(()),
        }
    }

    /// Clients of gRPC report a wrong certificate only as a timeout, so the log must tell the reason.
    pub fn warn_of_handshake(&self, client: SocketAddr, error: &io::Error) {
        let mut warned_at = self.warned_at.lock().unwrap_or_else(PoisonError::into_inner);
        if error.kind() == io::ErrorKind::InvalidData && warned_at.is_none_or(|at| at.elapsed() > WARN_EVERY) {
            *warned_at = Some(Instant::now());
            tracing::warn!(
                "TLS with the etcd client {client} has failed: {error}; it needs https and valid certificates"
            );
        }
    }

    pub async fn answer(self: Arc<Self>, request: Request<Incoming>, client: IpAddr, access: Result<()>) -> Response {
        let uri = request.uri().clone();
        let (encoding, path) = match ["/v3/", "/v3beta/", "/v3alpha/"].iter().find_map(|it| uri.path().strip_prefix(it))
        {
            Some(_) if request.method() != Method::POST => return gateway::plain(StatusCode::METHOD_NOT_ALLOWED),
            Some(path) => (Encoding::Json, path),
            None if grpc::is_grpc(request.headers()) => (Encoding::Grpc, uri.path()),
            None => return self.page(&uri).boxed().await,
        };
        let answer = match Arc::clone(&self.calls).try_acquire_owned() {
            Ok(permit) => self.dispatch(path, client, Call::new(&self.node, encoding, request, access, permit)).await,
            Err(_) => Err(Refusal::TooManyRequests.into()),
        };
        match encoding {
            Encoding::Grpc => grpc::respond(answer),
            Encoding::Json => gateway::respond(answer).await,
        }
    }

    #[rustfmt::skip]
    fn dispatch<'a>(&'a self, path: &str, client: IpAddr, call: Call<'a>) -> BoxFuture<'a, Result<Answer>> {
        let node = &self.node;
        match path.strip_prefix("kv/").filter(|rest| rest.starts_with("lease/")).unwrap_or(path) {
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
            "/etcdserverpb.Maintenance/Status"     | "maintenance/status"     => call.public(|it| node.status(it)),
            "/etcdserverpb.Maintenance/Alarm"      | "maintenance/alarm"      => call.unary(|it| node.alarm(it)),
            "/etcdserverpb.Maintenance/Defragment" | "maintenance/defragment" => call.long(|it| node.defragment(it)),
            "/etcdserverpb.Maintenance/MoveLeader" | "maintenance/transfer-leadership" => {
                call.unary(|it| node.move_leader(it))
            }
            "/etcdserverpb.Cluster/MemberList" | "cluster/member/list" => {
                call.public(move |Empty {}| async move { Ok(node.members(client)) })
            }
            "/etcdserverpb.Auth/Authenticate" | "auth/authenticate" => call.public(move |login| async move {
                let token = self.user.as_ref().ok_or(Refusal::NoAuthentication)?.log_in(&login, client).await?;
                Ok(AuthenticateResponse { header: node.local_header(), token })
            }),
            "/etcdserverpb.Auth/AuthStatus" | "auth/status" => call.public(move |Empty {}| async move {
                Ok(AuthStatusResponse { header: node.local_header(), enabled: self.user.is_some() })
            }),
            "/slimcluster.Etcd/Import" => call.unary(|it| node.import(it)),
            _ => std::future::ready(Err(refusal(path))).boxed(),
        }
    }

    async fn page(&self, uri: &Uri) -> Response {
        let has = |parameter| uri.query().is_some_and(|query| query.split('&').any(|it| it == parameter));
        let health = match uri.path() {
            "/version" => {
                return gateway::json(StatusCode::OK, &json!({"etcdserver": VERSION, "etcdcluster": VERSION}));
            }
            "/health" => self.node.check_health(!has("serializable=true"), !has("exclude=NOSPACE")),
            "/readyz" => self.node.check_health(true, false),
            "/livez" => self.node.check_health(false, false),
            _ => return gateway::plain(StatusCode::NOT_FOUND),
        };
        match health.await {
            Ok(()) => gateway::json(StatusCode::OK, &json!({"health": "true", "reason": ""})),
            Err(why) => {
                gateway::json(StatusCode::SERVICE_UNAVAILABLE, &json!({"health": "false", "reason": why.message()}))
            }
        }
    }
}

fn refusal(path: &str) -> Status {
    let remedies = [
        ("auth", "there are no roles, and --etcd-user sets the only user"),
        ("member", "start a node to add it, and use `slimcluster remove` or `slimcluster voters`"),
        ("snapshot", "use `slimcluster backup`"),
        ("hash", "use `slimcluster log verify`"),
        ("downgrade", "replace one node at a time"),
    ];
    let unknown = format!("SlimCluster does not offer {path:.100}");
    match remedies.iter().find(|(word, _)| path.to_ascii_lowercase().contains(word)) {
        Some((_, remedy)) => Status::unimplemented(format!("{unknown}: {remedy}")),
        None if path.starts_with('/') => Status::unimplemented(unknown),
        None => Status::not_found(unknown),
    }
}

const WARN_EVERY: Duration = Duration::from_secs(10);
