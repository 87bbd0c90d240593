//! Forwards an HTTP request to the leader, or to the node that owns its shard key. That node is the *target*.
//!
//! `to_leader` and `to_owner` are the tower layers. A request takes this path through either of them:
//!
//! 1. `forwarding/delegate.rs` asks the layer's locator (`forwarding/locator.rs`) which node must handle the request.
//!    The locators in `forwarding/leader_view.rs` and `forwarding/to_owner.rs` know that without a round trip. If the
//!    target is this node, the inner service handles the request.
//! 2. Otherwise `forwarding/forward.rs` streams the request to the target, provided that the target has responded to
//!    the background probes of `forwarding/probes.rs`. With a cluster key, the request goes encrypted through the node
//!    port (`net/forwarded_streams.rs`, `http/sealed.rs`). Otherwise it goes to the advertised HTTP address.
//!    `http/client.rs` keeps the connections.
//! 3. `forwarding/outgoing.rs` builds the request head, with the headers that `http/headers.rs` selects. The head names
//!    the cluster, the target, and the term or the set of shards. A wrong node rejects the request before any handler
//!    runs, and never forwards it. `forwarding/payload.rs` keeps the beginning of the body for the retry.
//! 4. `forwarding/download.rs` streams the response back, or `forwarding/tunnel.rs` carries a WebSocket.
//! 5. If no node accepts the request in time, the response is 503 with `not-applied`. If a node accepted it but does
//!    not respond, the response is 504, because the outcome is unknown. `http/answers.rs` builds these responses, and
//!    `http/grpc.rs` translates them for gRPC.
//!
//! `optional` keeps a request on this node if the leader cannot take it. `origin` carries the client's address.
//! `orphans` finishes handlers whose connection has gone, unless `cancellation` says that their client has left.
//! `silence` is for extensions that pass requests on by messages.

pub(super) mod cancellation;
pub(super) mod delegate;
mod download;
mod forward;
pub(super) mod leader_view;
mod locator;
mod optional;
mod origin;
mod orphans;
mod outgoing;
mod payload;
pub(super) mod probes;
pub(crate) mod silence;
pub(super) mod to_leader;
pub(super) mod to_owner;
mod tunnel;
