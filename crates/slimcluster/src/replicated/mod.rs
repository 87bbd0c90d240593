//! The handle of a replicated state machine, and everything that the application can do with it.
//!
//! * `attachment` has the steps that need no types. Machines on disk use them, too.
//! * `handle` submits one command; `encoding` turns a command into bytes.
//! * `submit_all` submits a list, and `submit_within` tries until a deadline.
//! * `read` reads the state, and `wait_for` waits until it meets a condition.
//! * `subscriber` follows the events of the machine, and `position` says how far.

mod attach;
mod attachment;
mod encoding;
mod handle;
mod listing;
mod position;
mod read;
mod submit_all;
mod submit_within;
mod subscriber;
mod wait_for;

pub(crate) use attachment::Attachment;
pub(crate) use encoding::{CommandCodec, checked_version};
pub use handle::Replicated;
pub(crate) use listing::{catalog_attachment, change_catalog};
pub use position::EventPosition;
pub(crate) use submit_within::Retries;
pub use subscriber::{Emitted, EventError, Subscriber};
pub use wait_for::Found;
