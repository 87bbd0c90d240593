//! Messages and requests between members.
//!
//! * `send` has the methods of the application, and checks the limits; `message` has their types.
//! * `on_loop` passes messages to the core and back, and pairs requests with their answers.
//! * `topics` is the state: the subscriptions with their unread messages, and the handlers.

mod message;
mod on_loop;
mod send;
mod topics;

pub use message::{Message, MessageError};
pub(super) use on_loop::MessagesOnLoop;
pub use send::Subscription;
pub(super) use topics::Topics;
