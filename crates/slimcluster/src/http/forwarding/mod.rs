//! Brings a request to the leader, or to the owner of its key.
//!
//! * `to_leader` and `to_owner` are the tower layers. Each has a `locator`, which finds the node. That of the leader is
//!   in `leader_view`.
//! * `delegate` decides whether this node handles a request, and `forward` brings it to another node.
//!   `optional` keeps a request here that the leader cannot take.
//! * `proofs` finds out in the background whether a target works, and how to reach it.
//! * `origin` carries the address of the client, and `orphans` finishes handlers whose connection has gone.
//! * `outgoing` builds its head, `payload` and `download` carry the bodies, and `tunnel` carries a WebSocket.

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
pub(super) mod proofs;
pub(super) mod to_leader;
pub(super) mod to_owner;
mod tunnel;
