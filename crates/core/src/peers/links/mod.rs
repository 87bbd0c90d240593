//! The connections between nodes, called *links*: dialling, the handshake (*greeting*), and the limits.
//!
//! Each node dials every peer that it needs, sends on the links that it dialled, and receives on those that others
//! dialled. So two nodes never have to agree on which of two connections to keep. A link begins with `Hello`, answered
//! by `Welcome` or `Refused`. No other message counts before that.
//!
//! The *host* (the driver or the simulator) owns the sockets. A *lane* is one of the three send queues of a link. An
//! *echo* is a ping. Messages between applications travel in *pieces*, under flow control: at most a *window* of bytes
//! is under way, until a `Receipt` confirms them. `Receipt(0)` serves as a keepalive.
//!
//! Reading order: `table` (the links and their states), `address_book` (where and when to dial), `dialling`,
//! `greeting`, `frames` (what arrives), `limits` (which link is closed at a limit).
//!
//! In this code, `mutant!` marks a deliberate bug that the tests must detect. It is false, or does nothing, in a normal
//! build. `sometimes` only counts a rare case for the simulator.

mod address_book;
mod dialling;
mod frames;
mod greeting;
mod limits;
mod table;

pub(crate) use address_book::{ADDRESSES_MAX, Contact};
pub(crate) use frames::Sender;
pub(crate) use table::{LinkEvent, Links, WINDOW_BYTES};
