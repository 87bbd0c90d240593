//! The connections between nodes, called *links*: dialling, the handshake (*greeting*), and the limits.
//!
//! Each node dials every peer that it needs, sends on the links that it dialled, and receives on those that others
//! dialled. So two nodes never have to agree on which of two connections to keep. A link begins with `Hello`, answered
//! by `Welcome` or `Refused`. No other message counts before that.
//!
//! Reading order: `table` (the links and their states), `address_book` (where and when to dial), `dialling`,
//! `greeting`, `frames` (what arrives), `limits` (which link is closed at a limit).

mod address_book;
mod dialling;
mod frames;
mod greeting;
mod limits;
mod table;

pub(crate) use address_book::Contact;
pub(crate) use frames::Sender;
pub(crate) use table::{LinkEvent, Links, WINDOW_BYTES};
