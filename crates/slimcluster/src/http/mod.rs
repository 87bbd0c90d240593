//! HTTP for services on axum and tower: delegation to the leader, health checks, serving, and errors as responses.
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
//! # What the status code says
//!
//! * 503 with `slimcluster-outcome: not-applied`: certainly not handled. The request was not sent, or the asked node
//!   refused it. A 503 without this header may come from a proxy, and promises nothing.
//! * 504 with `slimcluster-outcome: unknown`: perhaps handled. The connection broke, or the answer came too late.
//!
//! The errors of this crate become the same responses.
//!
//! # Deliberately absent
//!
//! Redirects (a client may be unable to reach the leader), a second hop, retries of requests that may have had an
//! effect, HTTP/2 and TLS between nodes, trailers, and WebSockets through a follower.

// This folder only translates: it calls `Cluster` and the services, and builds no command and no request of the driver.
//
// * `delegate` is the tower layer that forwards requests, and `cluster` makes it. It uses `leader_view` (who leads),
//   `client` (connections to the leader), `body` (streamed bodies) and `headers` (forwarded headers).
// * `answers` and `errors` create responses.
// * `serve` is the server; `connections` decides which clients lose their connection; `streams` limits long answers.
// * `ops` has the health checks, `metrics` the numbers for Prometheus, and `page` the page for people.
// * `admin` and `backup` have the routes for operators, and `api` those for services in other languages. `access`
//   decides who may use them, by the `tokens` of the node.
// * `limit` is the tower layer with a rate limit.

mod access;
mod admin;
mod answers;
mod api;
mod backup;
mod body;
mod client;
mod cluster;
mod connections;
mod delegate;
mod errors;
mod headers;
mod leader_view;
mod limit;
mod metrics;
mod ops;
mod page;
mod serve;
mod streams;
#[cfg(test)]
mod tests;
mod tokens;

pub use delegate::{DelegateToLeader, DelegateToLeaderService};
pub use limit::{LimitRequests, LimitRequestsService};
pub(crate) use tokens::Tokens;
