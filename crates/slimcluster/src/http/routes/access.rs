//! Authorization for the routes that show or change data.
//!
//! An address proves nothing, because a proxy on this host looks like a local client. So a request needs an API token
//! of the route's scope, and a node without a cluster key refuses. There are two exceptions:
//!
//! * The status and the metrics are open on the ops port.
//! * With `require_token(false)`, they are open on every port, and clients on this host need no token for `/v1`.
//!   Without a cluster key, they need none for `/admin` either.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use axum::routing::Route;
use axum::routing::future::RouteFuture;
use futures_util::future::Either;
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{Method, StatusCode};
use serde::Serialize;
use slimcluster_seal::Scope;
use tower::Service;
use tower::layer::layer_fn;

use super::database_tokens::DatabaseToken;
use super::local_clients::{header, is_direct, is_from_this_host};
use super::ops_port::OnOpsPort;
use crate::Cluster;
use crate::http::answers;
use crate::settings::variables::{KEY, OPS, REQUIRE_TOKEN};

/// A part of the path of each guarded route. The program may nest our routers under a prefix.
const GUARDED_PATHS: [&str; 21] = [
    "/admin/backup",
    "/admin/compact",
    "/admin/compare",
    "/admin/drain",
    "/admin/remove",
    "/admin/run",
    "/admin/slimcluster",
    "/admin/snapshot",
    "/admin/transfer",
    "/admin/voters",
    "/cluster",
    "/metrics",
    "/v1/kv",
    "/v1/leader",
    "/v1/locks",
    "/v1/members",
    "/v1/queues",
    "/v1/watch",
    "/v2/pipeline",
    "/v3/cursor",
    "/v3/pipeline",
];

/// A kind of route.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// The status and the metrics, which need the scope `monitor`.
    Monitors,
    /// `/v1`, where `GET` needs the scope `read`, and other methods need `admin`.
    Clients,
    /// `/admin`, which needs the scope `admin`. That includes the backup, because it has the secrets of the cluster.
    Operators,
    /// Like `Operators`, but an action that only reads needs the scope `read`.
    Actions,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Denial {
    /// The cluster has no key, so it has no token.
    NoKey,
    /// The same, and the node would trust a client on this host.
    NotLocal,
    NoToken(Scope),
    WrongToken,
    /// The token is limited to the SQL of this database.
    OnlyDatabase(String),
    NarrowToken {
        has: Scope,
        needs: Scope,
    },
}

/// The rights of a request, for the dashboard.
#[derive(Serialize)]
pub(super) struct Viewer {
    /// The scope of its token. `None` if it has no valid one.
    token: Option<&'static str>,
    /// The scope that counts for the routes under `/admin`.
    scope: &'static str,
    /// Without a cluster key, no token exists.
    has_key: bool,
}

impl Viewer {
    pub fn of(cluster: &Cluster, request: &Request) -> Self {
        let token = bearer(request).and_then(|given| cluster.tokens().scope_of(given));
        let is_operator = Access::Operators.check(cluster, request).is_ok();
        let scope = if is_operator { Scope::Admin } else { token.unwrap_or(Scope::Monitor) };
        Viewer { token: token.map(Scope::name), scope: scope.name(), has_key: !cluster.tokens().is_empty() }
    }
}

impl Cluster {
    /// Refuses and counts the requests that have no access.
    pub(super) fn guard<S: Clone + Send + Sync + 'static>(&self, routes: Router<S>, access: Access) -> Router<S> {
        let cluster = self.unowned();
        routes.route_layer(layer_fn(move |route| AuthorizedRoute { cluster: cluster.clone(), access, route }))
    }

    /// Whether the request brings an API token to a route of the library. Any node answers it, so it is never
    /// forwarded: the way to another node may be unencrypted.
    pub(in crate::http) fn is_authenticated_for_library(&self, request: &Request) -> bool {
        let path = request.uri().path();
        let is_within = |part: &&str| path.split(part).skip(1).any(|rest| rest.is_empty() || rest.starts_with('/'));
        let is_token = |given| self.tokens().scope_of(given).is_some() || DatabaseToken::read(self, given).is_some();
        bearer(request).is_some_and(is_token) && GUARDED_PATHS.iter().any(is_within)
    }
}

/// A route behind the check. `from_fn` of axum would allocate several times for each request.
#[derive(Clone)]
struct AuthorizedRoute {
    cluster: Cluster,
    access: Access,
    route: Route,
}

impl Service<Request> for AuthorizedRoute {
    type Response = Response;
    type Error = Infallible;
    type Future = Either<RouteFuture<Infallible>, Ready<Result<Response, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request>::poll_ready(&mut self.route, cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let Err(denial) = self.access.check(&self.cluster, &request) else {
            return Either::Left(self.route.call(request));
        };
        self.cluster.tokens().refusals.fetch_add(1, Ordering::Relaxed);
        Either::Right(ready(Ok(denial.into_response())))
    }
}

impl Access {
    pub fn check(self, cluster: &Cluster, request: &Request) -> Result<(), Denial> {
        let tokens = cluster.tokens();
        let trusts_this_host = cluster.shared().settings().requires_token == Some(false);
        let is_open = match self {
            Access::Monitors => trusts_this_host || request.extensions().get::<OnOpsPort>().is_some(),
            _ if tokens.is_empty() => trusts_this_host && is_from_this_host(request),
            Access::Clients => trusts_this_host && is_direct(request),
            Access::Operators | Access::Actions => false,
        };
        if is_open {
            return Ok(());
        }
        if tokens.is_empty() {
            return Err(if trusts_this_host { Denial::NotLocal } else { Denial::NoKey });
        }
        let needs = self.scope(cluster, request);
        let given = bearer(request).ok_or(Denial::NoToken(needs))?;
        let has = tokens.scope_of(given).ok_or_else(|| match DatabaseToken::read(cluster, given) {
            Some(token) => Denial::OnlyDatabase(token.database.to_owned()),
            None => Denial::WrongToken,
        })?;
        if has >= needs { Ok(()) } else { Err(Denial::NarrowToken { has, needs }) }
    }

    fn scope(self, cluster: &Cluster, request: &Request) -> Scope {
        let only_reads = match self {
            Access::Monitors => return Scope::Monitor,
            Access::Clients => matches!(*request.method(), Method::GET | Method::HEAD),
            Access::Operators => false,
            Access::Actions => {
                let mut segments = request.uri().path().rsplit('/');
                let (action, table) = (segments.next().unwrap_or_default(), segments.next().unwrap_or_default());
                cluster.is_read_only_action(table, action)
            }
        };
        if only_reads { Scope::Read } else { Scope::Admin }
    }
}

/// RFC 9110, 11.1 and 11.4: the case of the scheme does not count, and several spaces may follow it.
pub(super) fn bearer(request: &Request) -> Option<&str> {
    let (scheme, given) = header(request, &AUTHORIZATION)?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| given.trim())
}

impl Denial {
    /// The status, the value of `WWW-Authenticate` if a token would help, and the text.
    pub fn explain(self) -> (StatusCode, Option<String>, String) {
        let printed = |scope: Scope| match scope {
            Scope::Admin => "`slimcluster token` prints the token".to_owned(),
            _ => format!("`slimcluster token --scope {}` prints the token", scope.name()),
        };
        // RFC 6750, 3.1.
        let (status, error, text) = match self {
            Denial::NoKey => {
                let text = format!(
                    "this needs an API token, which is derived from the cluster key: set {KEY} to the output of \
                     `slimcluster key`. If no proxy runs on this host, {REQUIRE_TOKEN}=false lets its clients in"
                );
                return (StatusCode::FORBIDDEN, None, text);
            }
            Denial::NotLocal => {
                let text = format!(
                    "without a key, only clients on the host of this node may do this, by 127.0.0.1 or localhost: set \
                     {KEY}"
                );
                return (StatusCode::FORBIDDEN, None, text);
            }
            Denial::NoToken(needs) => {
                let mut text = format!("this needs the header `Authorization: Bearer TOKEN`; {}", printed(needs));
                if needs == Scope::Monitor {
                    text += &format!(". The port of {OPS} needs none for this");
                }
                (StatusCode::UNAUTHORIZED, "", text)
            }
            Denial::WrongToken => (
                StatusCode::UNAUTHORIZED,
                r#", error="invalid_token""#,
                format!("this token does not belong to the key of the cluster; {}", printed(Scope::Admin)),
            ),
            Denial::OnlyDatabase(name) => (
                StatusCode::FORBIDDEN,
                r#", error="insufficient_scope""#,
                format!("this token opens only the database {name}, at /sql/{name}/"),
            ),
            Denial::NarrowToken { has, needs } => (
                StatusCode::FORBIDDEN,
                r#", error="insufficient_scope""#,
                format!("this token has the scope {}, and this needs {}; {}", has.name(), needs.name(), printed(needs)),
            ),
        };
        (status, Some(format!(r#"Bearer realm="slimcluster"{error}"#)), text)
    }
}

impl IntoResponse for Denial {
    fn into_response(self) -> Response {
        let (status, challenge, text) = self.explain();
        (challenge.map(|challenge| [(WWW_AUTHENTICATE, challenge)]), answers::text(status, text)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn the_token_is_read_as_rfc_9110_says() {
        for (value, token) in
            [("Bearer t", Some("t")), ("bearer t", Some("t")), ("BEARER   t", Some("t")), ("Basic t", None)]
        {
            let request = Request::builder().header(AUTHORIZATION, value).body(Body::empty()).unwrap();
            assert_eq!(bearer(&request), token, "{value}");
        }
    }

    #[test]
    fn a_denial_has_the_challenge_of_rfc_6750() {
        for (denial, status, challenge) in [
            (Denial::NoToken(Scope::Read), 401, "\"slimcluster\""),
            (Denial::WrongToken, 401, "\"invalid_token\""),
            (Denial::NarrowToken { has: Scope::Read, needs: Scope::Admin }, 403, "\"insufficient_scope\""),
        ] {
            let answer = denial.into_response();
            let given = answer.headers()[WWW_AUTHENTICATE].to_str().unwrap();
            assert!(answer.status() == status && given.starts_with("Bearer ") && given.ends_with(challenge), "{given}");
        }
    }
}
