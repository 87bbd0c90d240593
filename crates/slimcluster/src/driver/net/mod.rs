//! The sockets of a node. Their tasks run on the thread of the event loop.
//!
//! * `network` is the one value that the event loop uses.
//! * `encryption` encrypts and authenticates everything that passes the cluster port.
//! * `links` are the connections to peers; `datagrams` receives datagrams.
//! * `forwarded_streams` hands the connections for forwarded HTTP requests to the application's runtime.
//! * `resolve` asks the discovery sources for the addresses of peers.
//! * `address` determines the address that this node advertises. `address_guess` chooses among the addresses of the
//!   host, and `late_address` stops the node if the right one appears only later.
//! * `seed_check` refuses a bound or advertised address that cannot work with the seeds.
//! * `rehearsal` is the dry run of a start for `slimcluster doctor`, and `warnings` captures its warnings.

mod address;
mod address_guess;
mod datagrams;
mod encryption;
#[cfg(feature = "http")]
mod forwarded_streams;
mod late_address;
mod links;
mod network;
mod rehearsal;
mod resolve;
mod seed_check;
mod warnings;

pub(super) use address::advertised;
pub(super) use encryption::{Encryption, key_name};
#[cfg(feature = "http")]
pub(crate) use forwarded_streams::{Carrier, ForwardedStream, ForwardedStreams};
pub(super) use network::Network;
pub use rehearsal::rehearse;
pub(super) use seed_check::check_seeds;
