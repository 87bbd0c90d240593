//! HTTP for services on axum and tower: delegation to the leader or to the owner of a key, health checks, serving, and
//! errors as responses.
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
//! effect, TLS between nodes, and `CONNECT`, which includes WebSockets over HTTP/2.

// This folder only translates: it calls `Cluster` and the services, and builds no command and no request of the driver.
//
// * `to_leader` and `to_owner` are the tower layers that forward requests. Each has a `locator`, which finds the node;
//   that of the leader is in `leader_view`.
// * `delegate` decides what happens to a request, and `errand` brings it to another node. They use `client`
//   (connections), `outgoing` and `headers` (the head), `payload`, `download` and `body` (the bodies), and `tunnel`
//   (WebSockets).
// * `answers` and `errors` create responses, and `grpc` translates them.
// * `serve` has the order of a stop, and `server` speaks to the clients, with the limits of `http2`. `connections`
//   decides by their `turn` which clients lose their connection; `streams` limits long answers.
// * `ops` has the health checks and metrics, and `page` the page for people. `ops_port` gives them a port of their own.
// * `admin`, `actions` and `backup` have the routes for operators, and `api` those for services in other languages.
//   `access` decides who may use them, by the `tokens` of the node. `input` reads their requests.
// * `limit` is the tower layer with a rate limit.

mod access;
mod actions;
mod admin;
mod answers;
mod api;
mod backup;
mod body;
mod client;
mod connections;
mod delegate;
mod download;
mod errand;
mod errors;
mod grpc;
mod headers;
mod http2;
pub mod input;
mod leader_view;
mod limit;
mod locator;
mod ops;
mod ops_port;
mod outgoing;
mod page;
mod payload;
mod serve;
mod server;
mod streams;
#[cfg(test)]
mod tests;
mod to_leader;
mod to_owner;
mod tokens;
mod tunnel;
mod turn;

pub use limit::{LimitRequests, LimitRequestsService};
pub use to_leader::{DelegateToLeader, DelegateToLeaderService};
pub use to_owner::{DelegateToOwner, DelegateToOwnerService, path_param};
pub(crate) use tokens::Tokens;
