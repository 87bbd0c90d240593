//! Messages and requests between members.
//!
//! * `send` has the methods of the application, and checks the limits; `message` has their types.
//! * `on_loop` passes messages to the core and back, and pairs requests with their answers.
//! * `topics` is the state: the subscriptions with their unread messages, and the handlers.
//!
//! # The path of a message
//!
//! 1. The message goes from `messages/send.rs` to the core, where `peers/topics.rs` queues it for each recipient.
//! 2. `links/table.rs` takes pieces from a queue while the link's send window has room. The peer's receipts free the
//!    window again. This backpressure keeps messages from filling a link that Raft also needs.
//! 3. The peer reassembles the pieces, and reports any gaps. `messages/topics.rs` delivers the message to the
//!    subscriptions or, for a request, starts its handler.

mod message;
mod on_loop;
mod send;
mod topics;

pub use message::{Message, MessageError};
pub(super) use on_loop::MessagesOnLoop;
pub(crate) use on_loop::ask;
pub use send::Subscription;
pub(super) use topics::Topics;
