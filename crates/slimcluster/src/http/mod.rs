//! HTTP for services on axum and tower: request forwarding (*delegation*) to the leader or to the owner of a shard key,
//! health checks, serving, and errors as responses.
//!
//! # A delegated request
//!
//! ```text
//!  client ──► node A, a follower                          node B, the leader it knows
//!             layer: selected, not mine                    layer: slimcluster-to names me,
//!               └── POST /counter/increment ──────────────►       in this cluster, role and term?
//!                   slimcluster-to: CLUSTER/B/7              no ──► 421, no handler runs
//!                                                            yes ─► handler
//!             echo as expected? ◄── 200, slimcluster-from: B/7 ────┘
//!  client ◄── 200 (else 502)
//! ```
//!
//! Raft says which node leads. That node advertises its HTTP address, and gossip spreads it. There is only one hop: a
//! node that does not lead refuses the request, and the asking node looks for the leader again.
//!
//! With a cluster key, the request travels encrypted through the cluster port, if `Cluster::serve` runs the server
//! there.
//!
//! A request for the owner of a key goes the same way. The asked node accepts it only while it holds the key's shard.
//!
//! # What the status code says
//!
//! * 503 with `slimcluster-outcome: not-applied`: certainly not handled. The request was not sent, or the asked node
//!   refused it. A 503 without this header may come from a proxy, and promises nothing.
//! * 504 with `slimcluster-outcome: unknown`: perhaps handled. The connection broke, or the answer came too late.
//!
//! The errors of this crate become the same responses. For a call of gRPC, the layers answer `UNAVAILABLE` and
//! `UNKNOWN` instead, with the same header.
//!
//! # Deliberately absent
//!
//! Redirects (a client may be unable to reach the leader), a second hop, retries of requests that may have had an
//! effect, and `CONNECT`, which includes WebSockets over HTTP/2.

// This folder only translates: it calls `Cluster` and the services, and builds no command and no request of the driver.
//
// * `server` speaks to the clients, `forwarding` brings their requests to another node, and `routes` has our routes.
// * `limit` is the tower layer with a rate limit. `layer` has the plumbing of all layers.
//
// These parts share the other files:
//
// * `client` has the connections to other nodes, and `http2` the limits of HTTP/2 on both sides.
// * `sealed` encrypts the connections through the cluster port.
// * `headers`, `body` and `input` read requests. `answers` and `errors` create responses, and `grpc` translates them.

mod answers;
mod body;
mod client;
mod errors;
mod forwarding;
mod grpc;
mod headers;
mod http2;
pub(crate) mod input;
mod layer;
mod limit;
mod routes;
mod sealed;
mod server;
#[cfg(test)]
mod tests;

pub(crate) use forwarding::cancellation::Cancellations;
pub(crate) use forwarding::probes::Probes;
pub(crate) use forwarding::silence;
pub use forwarding::to_leader::{DelegateToLeader, DelegateToLeaderService};
pub use forwarding::to_owner::{DelegateToOwner, DelegateToOwnerService, path_param};
pub use limit::{LimitRequests, LimitRequestsService};
pub(crate) use routes::database_tokens;
pub(crate) use routes::{OpsPort, Tokens};
