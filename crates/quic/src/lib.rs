//! A transport for SlimCluster that needs only one UDP port. Its streams are QUIC, and share the port with SWIM.
//!
//! ```
//! use slimcluster::{Cluster, IpTransport};
//! use slimcluster_quic::QuicTransport;
//!
//! let transport = QuicTransport::new(IpTransport::port(60_001).bind("0.0.0.0"));
//! let builder = Cluster::builder("visits").transport(transport).key_file("/etc/visits/key");
//! ```
//!
//! All nodes of a cluster must use the same transport. They need no certificates: the key of the cluster authenticates
//! and encrypts their bytes before any transport gets them.
//!
//! A QUIC connection carries at most 256 KiB per round trip. With a round-trip time of 50 ms, its throughput is
//! therefore at most 5 MiB/s.
//!
//! When a node is killed, the other nodes' QUIC connections to it close only after 8 to 10 s, or when the node runs
//! again. This does not delay the election of a new leader.
//!
//! With QUIC, a node's check for silent connections cannot notice dropped TCP connections. Requests that are forwarded
//! as plain HTTP, such as those to an application's own HTTP server, still use TCP. If a firewall has silently dropped
//! such a connection, a request fails only after the forwarding layer's `answer_timeout`.
//!
//! The source is also the example of how to write a transport. Read it in this order:
//!
//! 1. `transport.rs` implements `Transport`, which binds the port.
//! 2. `socket.rs` implements `DatagramSocket`, and separates the datagrams of the node from QUIC packets.
//! 3. `listener.rs` implements `StreamListener`, which dials and accepts.
//! 4. `stream.rs` gives a QUIC connection the behaviour of a `Stream`.
//! 5. `settings.rs` and `tls.rs` configure QUIC. `environment.rs` selects a transport by a variable.

#![warn(missing_docs)]

mod environment;
mod listener;
mod settings;
mod socket;
mod stream;
mod tls;
mod transport;

pub use environment::{from_env, from_variables};
pub use transport::QuicTransport;
