//! The handle of a replicated state machine, and everything that the application can do with it.
//!
//! * `handle` submits one command; `encoding` turns a command into bytes.
//! * `submit_all` submits a list, and `submit_within` tries until a deadline.
//! * `read` reads the state, and `wait_for` waits until it meets a condition.
//! * `subscriber` follows the events of the machine, and `position` says how far.

mod encoding;
mod handle;
mod position;
mod read;
mod submit_all;
mod submit_within;
mod subscriber;
mod wait_for;

pub(crate) use encoding::CommandCodec;
pub use handle::Replicated;
pub use position::EventPosition;
pub use subscriber::{Emitted, EventError, Subscriber};
pub use wait_for::Found;
