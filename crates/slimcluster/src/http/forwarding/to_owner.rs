//! The public tower layer that forwards an HTTP request to the node that owns its shard key, and the locator that finds
//! that node. `delegate.rs` has the mechanism.

use std::fmt;
use std::time::Duration;

use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{FromRequestParts, RawPathParams, Request};
use axum::response::Response;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{Extensions, HeaderValue, StatusCode};
use slimcluster_core::NodeId;
use slimcluster_core::io::LinkHealth;
use tokio::sync::watch;

use super::delegate::Delegate;
use super::leader_view::LeaderSource;
use super::locator::{HandlerContext, Location, Locator, Target, Verdict};
use crate::http::layer::service_of_layer;
use crate::http::{answers, headers};
use crate::{Shard, Shards};

impl Shards {
    /// Returns a tower layer that forwards a request to the node that owns its key. `key_of` takes the key from the
    /// request, for example with [`path_param`]. A request without a key stays on this node.
    ///
    /// The handler runs on a node that holds the shard of the key, and can extract that [`Shard`]. An orderly move of
    /// the shard waits up to 3 s for the handler. A stream that outlives the handler must end itself when the shard is
    /// [lost](crate::Hold::lost).
    ///
    /// ```
    /// # async fn example(cluster: slimcluster::Cluster) -> Result<(), slimcluster::BoxError> {
    /// use axum::{Router, extract::Path, routing::post};
    /// use slimcluster::{Shard, http::path_param};
    ///
    /// async fn order(Path(customer): Path<String>, shard: Shard) -> String {
    ///     format!("{customer} is served with the token {}", shard.fencing_token())
    /// }
    /// let customers = cluster.shards("customers", 256)?;
    /// let app: Router = Router::new()
    ///     .route("/customers/{id}/orders", post(order))
    ///     .route_layer(customers.delegate_to_owner(|request| path_param(request, "id")));
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "forward_to_owner")]
    pub fn delegate_to_owner(
        &self,
        key_of: impl Fn(&Request) -> Option<String> + Send + Sync + 'static,
    ) -> DelegateToOwner {
        // A layer must not keep the node running.
        DelegateToOwner(Delegate::new(
            Some(self.cluster().unowned()),
            Box::new(OwnerLocator(self.unowned())),
            Box::new(key_of),
            OWNER_WAIT,
        ))
    }
}

/// The value of `{name}` in the route of a request, percent-decoded exactly as axum's `Path` gives it to the handler.
/// So `/customers/%61` and `/customers/a` have the same owner.
///
/// Returns `None` if the route has no such parameter, or if a parameter is not UTF-8. Only a layer inside a router
/// knows the route: add it with `Router::layer` or `Router::route_layer`.
pub fn path_param(request: &Request, name: &str) -> Option<String> {
    // axum's extractor needs mutable `Parts`, so give it a copy of the extensions, which contain the parameters.
    let (mut parts, ()) = http::Request::new(()).into_parts();
    parts.extensions.clone_from(request.extensions());
    // The extractor never waits, so one poll is enough.
    let params = RawPathParams::from_request_parts(&mut parts, &()).now_or_never()?.ok()?;
    params.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_owned())
}

/// The shard of the request's key, behind [`Shards::delegate_to_owner`]. Without that layer, the answer is 500.
impl<S: Sync> FromRequestParts<S> for Shard {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        if let Some(shard) = parts.extensions.get::<Shard>() {
            return Ok(shard.clone());
        }
        // `path_param` finds no key in a path that is not UTF-8. That is the client's error; anything else is the
        // program's.
        Err(match RawPathParams::from_request_parts(parts, &()).await {
            Err(RawPathParamsRejection::InvalidUtf8InPathParam(error)) => {
                answers::refused(StatusCode::BAD_REQUEST, format_args!("not applied: {error}"))
            }
            _ => answers::refused(
                StatusCode::INTERNAL_SERVER_ERROR,
                "not applied: the handler extracts a Shard, but this request has none. Put the layer delegate_to_owner \
                 on this route, check that it finds a shard key, and that no outer layer forwards the request first",
            ),
        })
    }
}

/// A tower layer that sends a request to the owner of its key. See [`Shards::delegate_to_owner`].
///
/// It forwards and answers as [`DelegateToLeader`](crate::http::DelegateToLeader) does. Use the same layer on every
/// node. Its function must find the same key there, so the key must not depend on the address of the client.
///
/// A node that does not hold the shard rejects a forwarded request before any handler runs, and the forwarding node
/// looks up the owner again.
///
/// One router can have several of these layers, and a `delegate_to_leader` layer. If two layers select the same
/// request, the outer one decides where it runs. With `delegate_to_leader` outside, the handler runs on the leader,
/// and cannot extract a `Shard`.
#[derive(Clone)]
#[non_exhaustive]
pub struct DelegateToOwner(Delegate);

impl DelegateToOwner {
    /// How long a request waits for an owner that accepts it. Default: 10 s, which outlasts a move and a crash.
    #[must_use]
    pub fn owner_wait(mut self, wait: Duration) -> Self {
        self.0.wait = wait;
        self
    }

    /// How long the answer may take to begin. Each piece of a streamed body restarts this time. Default: 6 s.
    #[must_use]
    pub fn answer_timeout(mut self, timeout: Duration) -> Self {
        self.0.answer_timeout = timeout;
        self
    }
}

impl fmt::Debug for DelegateToOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DelegateToOwner")
            .field("owner_wait", &self.0.wait)
            .field("answer_timeout", &self.0.answer_timeout)
            .finish_non_exhaustive()
    }
}

service_of_layer!(DelegateToOwner.0 => #[non_exhaustive] DelegateToOwnerService);

/// Finds the owner of a key.
struct OwnerLocator(Shards);

impl OwnerLocator {
    /// Returns `None` unless this node holds the shard of `key`.
    fn context(&self, key: &str) -> Option<HandlerContext> {
        let shard = self.0.hold_of(key)?;
        // A graceful move of the shard waits for this guard, and so for the handler.
        let guard = Box::new(shard.work_guard());
        let mut extensions = Extensions::new();
        // Check again after taking the guard, because a move of the shard that began before does not wait for it.
        let is_held = shard.is_held();
        extensions.insert(shard);
        is_held.then(|| HandlerContext { extensions, guard: Some(guard) })
    }
}

impl Locator for OwnerLocator {
    fn role(&self) -> &'static str {
        "owner"
    }

    fn locate(&self, key: &str) -> Location {
        if let Some(context) = self.context(key) {
            return Location::Here(context);
        }
        if self.0.cluster().is_stopped() {
            return Location::NodeStopped;
        }
        let view = self.0.cluster().shared().view();
        let name = self.0.name();
        // This node counts as the owner a moment before it holds a shard, and while it gives one away.
        let owner = self.0.owner_of(key).filter(|owner| owner.node != view.own);
        let (Some(cluster), Some(owner)) = (view.status.uuid, owner) else {
            let waiting = view.status.waiting().map(|waiting| format!(": {waiting}")).unwrap_or_default();
            return Location::Unavailable(format!("the key's shard of {name:?} has no owner{waiting}"));
        };
        let member = view.peer(owner.node);
        let Some(authority) = member.and_then(|member| member.http.clone()) else {
            return Location::Unavailable(format!("the owner, {}, advertises no HTTP address", owner.node_name));
        };
        // The header values that name the owner: in the request (`addressee`), and in its response (`echo`).
        let (addressee, echo) = headers::of_owner(cluster, owner.node, name);
        Location::There(Target { node: owner.node, authority, addressee, echo })
    }

    fn check_forwarded(&self, addressee: &HeaderValue, key: Option<&str>) -> Verdict {
        // This layer does not select the request, so another layer of the router must have forwarded it.
        let Some(key) = key else { return Verdict::ForOtherLayer };
        let view = self.0.cluster().shared().view();
        let names = view.status.uuid.map(|cluster| headers::of_owner(cluster, view.own, self.0.name()));
        let Some((own, echo)) = names else { return Verdict::Refused };
        // The request must name this node, and this node must still hold the shard.
        if own == *addressee
            && let Some(context) = self.context(key)
        {
            Verdict::Accepted { context, echo }
        } else {
            Verdict::Refused
        }
    }

    fn is_outdated(&self, key: &str, target: &Target) -> bool {
        self.0.owner_of(key).is_some_and(|owner| owner.node != target.node)
    }

    fn link(&self, node: NodeId) -> LinkHealth {
        LeaderSource::link(self.0.cluster(), node)
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes()
    }

    fn stopping(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.0.cluster().stopping())
    }
}

/// An orderly move takes up to 3 s. After a crash, the shards have new owners within 9 s.
const OWNER_WAIT: Duration = Duration::from_secs(10);
