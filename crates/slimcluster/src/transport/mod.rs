//! Transports carry bytes between nodes: datagrams for SWIM, streams for Raft, and a multicast group for discovery.
//!
//! [`IpTransport`] uses UDP and TCP on one port number; [`MemoryTransport`] connects nodes of one process. Transports
//! know neither frames nor messages. The driver frames the bytes, and the core interprets them.

pub(crate) mod address_wait;
mod contract;
pub(crate) mod interfaces;
pub(crate) mod ip;
mod memory;
mod multicast;
pub(crate) mod no_sigpipe;

pub use contract::{BindOptions, DatagramSocket, Endpoint, MulticastSocket, Stream, StreamListener, Transport};
pub use ip::{IpTransport, UdpEndpoint};
pub use memory::{MemoryNetwork, MemoryTransport};
pub(crate) use no_sigpipe::NoSigpipeStream;
