//! The sockets of a node. Their tasks run on the thread of the event loop.
//!
//! * `network` is the one value that the event loop uses.
//! * `gate` seals and opens everything that passes the node port.
//! * `links` are the streams to peers; `datagrams` receives datagrams.
//! * `side_door` hands the streams for forwarded requests to other threads.
//! * `resolve` asks the discovery sources; `address` finds the address that this node advertises.
//! * `guess` chooses among the addresses of the host; `late_address` notices that the choice came too early.
//! * `reach` finds addresses that cannot work with the seeds.
//! * `rehearsal` tries the sockets of a start without a node, and `warnings` collects its log.

mod address;
mod datagrams;
mod gate;
mod guess;
mod late_address;
mod links;
mod network;
mod reach;
mod rehearsal;
mod resolve;
#[cfg(feature = "http")]
mod side_door;
mod warnings;

pub(super) use address::advertised;
pub(super) use gate::{Gate, key_name};
pub(super) use network::Network;
pub(super) use reach::check_seeds;
pub use rehearsal::rehearse;
#[cfg(feature = "http")]
pub(crate) use side_door::{Carrier, SideDoor, SideStream};
