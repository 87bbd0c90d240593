//! The sockets of a node. Their tasks run on the thread of the event loop.
//!
//! * `network` is the one value that the event loop uses.
//! * `gate` seals and opens everything that passes the node port.
//! * `links` are the streams to peers; `datagrams` receives datagrams.
//! * `resolve` asks the discovery sources; `address` finds the address that this node advertises.

mod address;
mod datagrams;
mod gate;
mod links;
mod network;
mod resolve;

pub(super) use address::advertised;
pub(super) use gate::{Gate, key_name};
pub(super) use network::Network;
